//! Reservations of this member's handlers, which keep two rollouts from overlapping.

use crate::model::{JobId, Moment, Text};
use std::collections::VecDeque;
use std::time::Duration;

/// Time without a message from a caller after which its reservations end.
pub const CLAIM_TIME: Duration = Duration::from_secs(10);
/// Maximum number of recorded reservations. At the limit, a new one replaces the oldest that has ended.
const MAX_CLAIMS: usize = 256;

/// Resources that a run reserves on each of its targets.
#[derive(Clone, Debug)]
pub(super) struct Needs {
    pub(super) handler: Text,
    /// Check whose tag the run drains. Two rollouts that drain one check would take two batches out of its service.
    pub(super) drained: Option<Text>,
}

impl Needs {
    fn overlaps(&self, other: &Needs) -> bool {
        self.handler == other.handler || self.drained.is_some() && self.drained == other.drained
    }
}

/// Reservation of a handler for one rollout. It stays recorded after its end, so that a late datagram cannot renew it.
#[derive(Debug)]
struct Claim {
    run: JobId,
    needs: Needs,
    caller: Text,
    until: Moment,
    is_released: bool,
    /// Caller of another run that has reserved or run the handler since this reservation began.
    overtaken_by: Option<Text>,
}

#[derive(Debug, Default)]
pub(super) struct Claims(VecDeque<Claim>);

impl Claims {
    /// Returns the caller of another rollout that has reserved the handler, or has overtaken this one.
    pub(super) fn find_conflicting_caller(&self, run: JobId, needs: &Needs, now: Moment) -> Option<&Text> {
        self.0.iter().filter(|claim| claim.needs.overlaps(needs)).find_map(|claim| {
            if claim.run == run {
                claim.overtaken_by.as_ref()
            } else {
                (now < claim.until).then_some(&claim.caller)
            }
        })
    }

    pub(super) fn is_released(&self, run: JobId) -> bool {
        self.0.iter().any(|claim| claim.run == run && claim.is_released)
    }

    /// Reserves a handler, or renews the reservation unless it was released. Returns false if there is no room.
    pub(super) fn renew(&mut self, run: JobId, needs: &Needs, caller: Text, now: Moment) -> bool {
        self.mark_others_as_overtaken(run, needs, &caller);
        let Some(claim) = self.find_or_add(run, needs, caller, now) else { return false };
        if !claim.is_released {
            claim.until = now + CLAIM_TIME;
        }
        true
    }

    /// Permanently ends the reservation of a handler for this run. Returns false if there is no room to record the
    /// release.
    pub(super) fn release(&mut self, run: JobId, needs: &Needs, caller: Text, now: Moment) -> bool {
        let Some(claim) = self.find_or_add(run, needs, caller, now) else { return false };
        claim.is_released = true;
        claim.until = Moment::ZERO;
        true
    }

    /// Returns the reservation of a run, and adds an expired one if there is none. Returns `None` if there is no room.
    fn find_or_add(&mut self, run: JobId, needs: &Needs, caller: Text, now: Moment) -> Option<&mut Claim> {
        if let Some(at) = self.0.iter().position(|claim| claim.run == run) {
            return self.0.get_mut(at);
        }
        if self.0.len() >= MAX_CLAIMS {
            let oldest = self.0.iter().position(|claim| claim.until <= now)?;
            self.0.remove(oldest);
        }
        let needs = needs.clone();
        self.0.push_back(Claim { run, needs, caller, until: now, is_released: false, overtaken_by: None });
        self.0.back_mut()
    }

    /// Records that a run has reserved the handler or runs it. That is a run without batches, or a rollout after the
    /// earlier reservation has expired. The earlier rollout must not continue, because the other run may have taken
    /// hosts out, and the hosts would end up with a mix of both.
    pub(super) fn mark_others_as_overtaken(&mut self, run: JobId, needs: &Needs, caller: &Text) {
        for claim in self.0.iter_mut().filter(|claim| claim.run != run && claim.needs.overlaps(needs)) {
            claim.overtaken_by = Some(caller.clone());
        }
    }
}

/// Returns the reason why a rollout cannot start or continue.
pub(super) fn describe_conflict(rival: &Text) -> String {
    format!("another run is in the way; it was started on '{rival:.128}'")
}
