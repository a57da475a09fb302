//! The delay between the announcement of a drain and the start of its script.
//!
//! **A notice that another member's handlers are still busy with the drain restarts the delay.** Notices add at most
//! [`MAX_EXTRA_DELAY`] in total, so that a hanging handler cannot block all rollouts of the cluster.
//!
//! **The delay also lasts until this host has handed over its elections.** If that takes too long, the script does not
//! run, because clients still use the floating address here.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Maximum total time by which notices delay a script.
pub(in crate::tasks) const MAX_EXTRA_DELAY: Duration = Duration::from_mins(1);

/// Minimum delay after a notice. With a very short drain, a single lost notice would otherwise start the script.
const MIN_DELAY_AFTER_NOTICE: Duration = Duration::from_secs(2);

/// Time by which the delay is extended whenever it would end during a handover.
const HANDOVER_STEP: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(in crate::tasks) struct DrainDelay {
    /// Length of the delay without notices, which is the value of `-drain`.
    time: Duration,
    /// Current end of the delay. Notices move it only when it has come, so that the caller of the run is not sent a new
    /// deadline for each notice of each member.
    end: Moment,
    latest_end: Moment,
    /// Time at which the job stops waiting for a handover.
    handover_deadline: Moment,
    /// Sender of the latest notice, and the end that this notice asks for.
    notice: Option<(NodeName, Moment)>,
}

impl DrainDelay {
    /// Begins a delay of `time`, to which notices may add `spare_time`, and a handover `handover_time`.
    pub(super) fn begin(
        time: Duration,
        spare_time: Duration,
        handover_time: Duration,
        now: Moment,
    ) -> DrainDelay {
        let end = now + time;
        let latest_end = end + spare_time.min(MAX_EXTRA_DELAY);
        DrainDelay { time, end, latest_end, handover_deadline: end + handover_time, notice: None }
    }

    pub(in crate::tasks) fn end(&self) -> Moment {
        self.end
    }

    pub(super) fn record_notice(&mut self, sender: &NodeName, now: Moment) {
        self.notice = Some((sender.clone(), now + self.time.max(MIN_DELAY_AFTER_NOTICE)));
    }

    /// Returns the member whose handlers need a later end than the current one.
    pub(in crate::tasks) fn busy_member(&self) -> Option<&NodeName> {
        self.notice.as_ref().filter(|(_, wanted_end)| *wanted_end > self.end).map(|(sender, _)| sender)
    }

    /// Returns whether [`DrainDelay::extend`] would move the end.
    pub(in crate::tasks) fn is_extensible(&self) -> bool {
        self.busy_member().is_some() && self.end < self.latest_end
    }

    pub(in crate::tasks) fn may_await_handover(&self, now: Moment) -> bool {
        now < self.handover_deadline
    }

    /// Moves the end a little beyond `now`.
    pub(in crate::tasks) fn await_handover(&mut self, now: Moment) {
        self.end = now + HANDOVER_STEP;
        self.latest_end = self.latest_end.max(self.end);
    }

    /// Moves the end as far as the latest notice asks, within the limit.
    pub(in crate::tasks) fn extend(&mut self) {
        if let Some((_, wanted_end)) = self.notice {
            self.end = wanted_end.clamp(self.end, self.latest_end);
        }
    }
}
