//! Reservations of this member's handlers, which keep two rollouts of one handler from overlapping.

use crate::model::{JobId, Moment, Text};
use std::collections::VecDeque;
use std::time::Duration;

/// Time without a message from a caller after which its reservations end.
pub const CLAIM_TIME: Duration = Duration::from_secs(10);
/// Maximum number of recorded reservations. At the limit, a new one replaces the oldest that has ended.
const MAX_CLAIMS: usize = 256;

/// Reservation of a handler for one rollout. It stays recorded after its end, so that a late datagram cannot renew it.
#[derive(Debug)]
struct Claim {
    run: JobId,
    name: Text,
    caller: Text,
    until: Moment,
    is_released: bool,
    /// Caller of another rollout that has reserved or run the handler since this reservation expired.
    overtaken_by: Option<Text>,
}

#[derive(Debug, Default)]
pub(super) struct Claims(VecDeque<Claim>);

impl Claims {
    /// Returns the caller of another rollout that has reserved the handler, or has overtaken this one.
    pub(super) fn rival(&self, run: JobId, name: &Text, now: Moment) -> Option<&Text> {
        self.0.iter().filter(|claim| claim.name == *name).find_map(|claim| match claim.run == run {
            true => claim.overtaken_by.as_ref(),
            false => (now < claim.until).then_some(&claim.caller),
        })
    }

    pub(super) fn is_released(&self, run: JobId) -> bool {
        self.0.iter().any(|claim| claim.run == run && claim.is_released)
    }

    /// Reserves a handler or renews the reservation, or releases it for good. Returns false if there is no room.
    pub(super) fn update(
        &mut self,
        run: JobId,
        name: &Text,
        caller: Text,
        releases: bool,
        now: Moment,
    ) -> bool {
        if !releases {
            self.overtake_others(run, name, &caller);
        }
        if !self.0.iter().any(|claim| claim.run == run) {
            if self.0.len() >= MAX_CLAIMS {
                let Some(oldest) = self.0.iter().position(|claim| claim.until <= now) else { return false };
                self.0.remove(oldest);
            }
            let name = name.clone();
            self.0.push_back(Claim { run, name, caller, until: now, is_released: false, overtaken_by: None });
        }
        for claim in self.0.iter_mut().filter(|claim| claim.run == run) {
            claim.is_released |= releases;
            claim.until = if claim.is_released { Moment::ZERO } else { now + CLAIM_TIME };
        }
        true
    }

    /// Records that a rollout has reserved the handler or runs it. A caller that was cut off meanwhile must not
    /// continue its own rollout, because the other one may have taken hosts out, and the hosts would end up with a mix
    /// of both.
    pub(super) fn overtake_others(&mut self, run: JobId, name: &Text, caller: &Text) {
        for claim in self.0.iter_mut().filter(|claim| claim.run != run && claim.name == *name) {
            claim.overtaken_by = Some(caller.clone());
        }
    }
}

/// Returns the reason why a rollout cannot start or continue.
pub(super) fn describe_rival(name: &Text, rival: &Text) -> String {
    format!("another rollout of '{name:.64}' is in the way; it was started on '{rival:.128}'")
}
