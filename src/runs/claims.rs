//! Reservations of this member's handlers. A rollout reserves its handler on each target, so that no other run of the
//! same handler can start meanwhile.

use crate::model::{JobId, JobOptions, Moment, Text};
use std::collections::VecDeque;
use std::time::Duration;

/// Lifetime of a reservation. The reservation expires unless the caller of the rollout renews it within this time.
pub const CLAIM_TIME: Duration = Duration::from_secs(10);
/// Maximum number of recorded reservations. At the limit, a new reservation evicts the oldest expired or released one.
const MAX_CLAIMS: usize = 256;

/// Resources that a run reserves on each of its targets.
#[derive(Clone, Debug)]
pub(crate) struct Needs {
    pub(crate) handler: Text,
    /// Health check whose tag the run sets to `drained`, in order to move traffic away from the target. Only one
    /// rollout at a time may drain a check, because two rollouts would take two batches out of service at once.
    pub(crate) drained: Option<Text>,
}

impl Needs {
    pub(crate) fn of_job(handler: &Text, options: &JobOptions) -> Needs {
        Needs { handler: handler.clone(), drained: options.drained_check().cloned() }
    }

    fn overlaps(&self, other: &Needs) -> bool {
        self.handler == other.handler || self.drained.is_some() && self.drained == other.drained
    }
}

/// Reservation of a handler for one rollout. The record is kept as a tombstone after the reservation has ended, so that
/// a delayed datagram cannot renew a released reservation.
#[derive(Debug)]
struct Claim {
    run: JobId,
    needs: Needs,
    caller: Text,
    until: Moment,
    is_released: bool,
    /// Set if another run has reserved or started the same handler since this reservation began. Contains the name of
    /// the member that started the other run.
    overtaken_by: Option<Text>,
}

#[derive(Debug, Default)]
pub(crate) struct Claims(VecDeque<Claim>);

impl Claims {
    /// Looks for another run that conflicts with `run`, and returns the name of the member that started it. Two runs
    /// conflict if they need the same handler or check. The other run counts while its reservation is active. It also
    /// counts if it has reserved or used the handler or check at any time since `run` reserved them.
    pub(crate) fn find_conflicting_caller(&self, run: JobId, needs: &Needs, now: Moment) -> Option<&Text> {
        self.0.iter().filter(|claim| claim.needs.overlaps(needs)).find_map(|claim| {
            if claim.run == run {
                claim.overtaken_by.as_ref()
            } else {
                (now < claim.until).then_some(&claim.caller)
            }
        })
    }

    pub(crate) fn is_released(&self, run: JobId) -> bool {
        self.0.iter().any(|claim| claim.run == run && claim.is_released)
    }

    /// Reserves a handler for `run`, or renews the reservation. A released reservation is not renewed. Returns false if
    /// the table of reservations is full.
    pub(crate) fn renew(&mut self, run: JobId, needs: &Needs, caller: Text, now: Moment) -> bool {
        self.mark_others_as_overtaken(run, needs, &caller);
        let Some(claim) = self.find_or_add(run, needs, caller, now) else { return false };
        if !claim.is_released {
            claim.until = now + CLAIM_TIME;
        }
        true
    }

    /// Permanently ends the reservation of a handler for this run. Returns false if there is no room to record the
    /// release.
    pub(crate) fn release(&mut self, run: JobId, needs: &Needs, caller: Text, now: Moment) -> bool {
        let Some(claim) = self.find_or_add(run, needs, caller, now) else { return false };
        claim.is_released = true;
        claim.until = Moment::ZERO;
        true
    }

    /// Returns the reservation for `run`. If the run has none, adds a reservation that is already expired. Returns
    /// `None` if the table is full of active reservations.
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

    /// Records that `run` has reserved or started a handler that other rollouts had reserved. This can happen because
    /// reservations expire.
    ///
    /// The other rollouts must then stop, for two reasons. `run` may have taken hosts out of service, and the hosts
    /// would end up with a mix of the changes from both runs.
    pub(crate) fn mark_others_as_overtaken(&mut self, run: JobId, needs: &Needs, caller: &Text) {
        for claim in self.0.iter_mut().filter(|claim| claim.run != run && claim.needs.overlaps(needs)) {
            claim.overtaken_by = Some(caller.clone());
        }
    }
}

/// Returns the reason why a run cannot start or continue.
pub(crate) fn describe_conflict(rival: &Text) -> String {
    format!("another run is in the way; it was started on '{rival:.128}'")
}
