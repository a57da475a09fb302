//! Suspicion of a member that may have failed, with Lifeguard's dynamic timeout (§IV-B).
//!
//! A suspicion starts with the maximum timeout. Each independent confirmation shortens the timeout towards the minimum:
//! the more members observe the failure, the less likely it is that the first accuser has the problem itself.

use crate::model::{Moment, NodeName};
use std::time::Duration;

/// Suspicion of one member, from the first accusation until the member refutes it or is declared failed.
#[derive(Clone, Debug)]
pub struct Suspicion {
    start: Moment,
    min: Duration,
    max: Duration,
    /// Number of confirmations that reduce the timeout to `min`.
    required_confirmations: u32,
    /// Number of other members that could confirm the suspicion, because they are not suspects themselves.
    pub(super) witnesses: u32,
    /// Names of the first accuser, and of up to `required_confirmations` members that confirmed the suspicion.
    accusers: Vec<NodeName>,
    /// Whether the timeout was already extended because this process stalled.
    was_extended: bool,
    /// Time at which this agent next sends a suspect message directly to the suspect. If this agent is not the accuser,
    /// it waits half the minimum timeout before the first message. The refutation usually arrives in that time.
    pub(super) next_notice_at: Moment,
    /// Time of the first TCP connection that the suspect's host refused.
    refused_since: Option<Moment>,
    /// Member that has already sent a dead message about the suspect. The message is applied when the suspicion times
    /// out.
    pub(super) dead_message_sender: Option<NodeName>,
}

impl Suspicion {
    /// Starts a suspicion. `from` names the first accuser. If no confirmations are required, the minimum timeout
    /// applies from the start.
    pub fn new(from: NodeName, required: u32, min: Duration, max: Duration, now: Moment) -> Self {
        Suspicion {
            start: now,
            min,
            max,
            required_confirmations: required,
            witnesses: u32::MAX,
            accusers: vec![from],
            was_extended: false,
            next_notice_at: now + min / 2,
            refused_since: None,
            dead_message_sender: None,
        }
    }

    /// Returns whether the suspect has had at least `time` to refute.
    pub fn has_lasted(&self, time: Duration, now: Moment) -> bool {
        now.since(self.start) >= time
    }

    /// Records a dead message about the suspect from the member `by`, and shortens the suspicion timeout to at most the
    /// given time.
    pub fn record_dead_message(&mut self, by: &NodeName, time: Duration) {
        self.min = self.min.min(time);
        self.max = self.min;
        self.dead_message_sender.get_or_insert_with(|| by.clone());
    }

    /// Adds a member that confirms the suspicion. Returns whether the confirmation counts and has to be broadcast. Each
    /// member counts once, and further confirmations are ignored when the suspicion has enough of them.
    pub fn confirm(&mut self, from: &NodeName) -> bool {
        if self.confirmations() >= self.required_confirmations || self.accusers.contains(from) {
            return false;
        }
        self.accusers.push(from.clone());
        true
    }

    /// Returns whether the required number of confirmations has been reached.
    pub fn is_confirmed(&self) -> bool {
        self.confirmations() >= self.attainable_confirmations()
    }

    /// Returns how many confirmations are needed to reach the minimum timeout. The number is capped at the number of
    /// members that are able to confirm.
    ///
    /// If no member is left to confirm, this agent may be the one that is cut off. It then still requires one
    /// confirmation, so that the maximum timeout applies. The exception is a refused connection, which proves that the
    /// network works.
    fn attainable_confirmations(&self) -> u32 {
        let least = if self.refused_since.is_none() { 1 } else { 0 };
        self.required_confirmations.min(self.witnesses.max(least))
    }

    /// Returns the number of independent confirmations, not counting the first accuser.
    pub fn confirmations(&self) -> u32 {
        self.accusers.len() as u32 - 1
    }

    /// Records that the suspect's host has been refusing TCP connections, and lowers the minimum timeout. Missing acks
    /// can be caused by packet loss, but a refusal shows that the process is gone. With enough confirmations, the
    /// member is then declared failed at `since + timeout` at the latest.
    pub fn record_refused_connection(&mut self, since: Moment, timeout: Duration) {
        self.refused_since.get_or_insert(since);
        self.min = self.min.min((since + timeout).since(self.start));
    }

    /// Returns the time of the first refused TCP connection, if there was one.
    pub fn refused_since(&self) -> Option<Moment> {
        self.refused_since
    }

    /// Returns the time at which the suspect is declared failed.
    pub fn deadline(&self) -> Moment {
        self.start
            + suspicion_timeout(self.confirmations(), self.attainable_confirmations(), self.min, self.max)
    }

    /// Returns the time of the next action: a notice to the suspect, or the end of the suspicion timeout.
    pub fn next_deadline(&self) -> Moment {
        self.deadline().min(self.next_notice_at)
    }

    /// Extends the timeout by `by`, the time for which this process was paused and could not receive a refutation. The
    /// first extension also adds `grace`, so that a refutation in flight can still arrive. Later ones do not, because
    /// the timeout would then never expire on a host that is paused again and again.
    pub fn extend_timeout(&mut self, by: Duration, grace: Duration) {
        self.start += if self.was_extended { by } else { by + grace };
        self.was_extended = true;
    }
}

/// Returns the suspicion timeout for a number of confirmations. It falls logarithmically from `max` to `min` as the
/// number approaches `required`, and is rounded down to milliseconds (memberlist's `remainingSuspicionTime`).
fn suspicion_timeout(confirmations: u32, required: u32, min: Duration, max: Duration) -> Duration {
    if required == 0 {
        return min;
    }
    let fraction = f64::from(confirmations + 1).ln() / f64::from(required + 1).ln();
    let seconds = max.as_secs_f64() - fraction * (max.as_secs_f64() - min.as_secs_f64());
    let millis = (seconds * 1000.0).floor().max(0.0) as u64;
    Duration::from_millis(millis).max(min)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn name(s: &str) -> NodeName {
        NodeName::new(s).unwrap()
    }

    #[test]
    fn each_confirmation_shortens_the_timeout() {
        let at = |n| suspicion_timeout(n, 3, S(2), S(30)).as_millis();
        assert_eq!([0, 1, 2, 3].map(at), [30_000, 16_000, 7_810, 2_000]);
        assert_eq!(suspicion_timeout(0, 0, S(2), S(30)), S(2));
        assert_eq!(suspicion_timeout(9, 3, S(2), S(30)), S(2));
    }

    #[test]
    fn each_accuser_counts_only_once() {
        let mut s = Suspicion::new(name("a"), 2, S(1), S(10), Moment::ZERO);
        assert_eq!(s.deadline(), Moment::ZERO + S(10));
        assert!(!s.confirm(&name("a")));
        assert!(s.confirm(&name("b")));
        assert!(!s.confirm(&name("b")));
        assert!(s.confirm(&name("c")));
        assert!(!s.confirm(&name("d")), "further confirmations are ignored");
        assert_eq!(s.deadline(), Moment::ZERO + S(1));
        s.extend_timeout(S(5), S(2));
        assert_eq!(s.deadline(), Moment::ZERO + S(8));
        s.extend_timeout(S(5), S(2));
        assert_eq!(s.deadline(), Moment::ZERO + S(13), "only the first extension includes the grace period");
    }
}
