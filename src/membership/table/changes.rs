//! Methods of the membership table that record changes in the change log and return them to its reader.

use super::Members;
use crate::membership::awareness::Awareness;
use crate::membership::change_log::{ChangeFlag, Changes, LoggedRow, TableState};
use crate::membership::contact::Contact;
use crate::model::NodeName;

impl Members {
    /// Starts the change log. Its first batch of changes contains all current members.
    pub fn enable_change_log(&mut self) -> ChangeFlag {
        let flag = self.change_log.insert(Box::default()).flag.clone();
        self.members().iter().for_each(|member| self.log_change(&member.name, None));
        flag
    }

    /// Returns the changes since the last call. Takes constant time.
    pub fn take_changes(&mut self) -> Changes {
        self.change_log.as_mut().map(|log| log.take_changes()).unwrap_or_default()
    }

    /// Returns a copy of a row for the change log, or `None` if the change log is disabled.
    pub(super) fn row_for_change_log(&self, name: &NodeName) -> Option<LoggedRow> {
        self.change_log.as_ref().and_then(|_| self.row(name)).map(LoggedRow::new)
    }

    /// Records that a row was added, changed or removed.
    pub(super) fn log_change(&mut self, name: &NodeName, before: Option<LoggedRow>) {
        let contact = self.contact();
        let is_unhealthy = self.awareness.score() >= Awareness::UNHEALTHY;
        // If this agent is cut off or unhealthy, it may have declared healthy members failed, so mark failures as
        // doubtful. After the network recovers, the health score takes a few seconds to return to normal. This gives
        // those members time to refute.
        let has_doubts = match self.num_active() {
            ..=1 => self.silence.is_some(),
            _ => is_unhealthy || contact != Contact::Connected,
        };
        let table = TableState { has_joined: self.has_joined, contact, has_doubts };
        let after = self.row_for_change_log(name);
        if let Some(log) = &mut self.change_log {
            log.record_change(name, before, after, table);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::membership::tests::{S, TestMember};

    fn changed(me: &mut TestMember) -> Vec<String> {
        let changes = me.members.take_changes().members;
        let status = |member: Option<crate::model::Member>| member.map_or("removed", |m| m.status.as_str());
        changes.into_iter().map(|(name, change)| format!("{name} {}", status(change.member))).collect()
    }

    #[test]
    fn only_changed_members_are_reported_and_each_of_them_once() {
        let mut me = TestMember::with(&["a", "b", "c"]);
        let flag = me.members.enable_change_log();
        assert_eq!(changed(&mut me), ["a alive", "b alive", "c alive", "me alive"]);
        me.members.update_probe_record(&crate::membership::tests::name("b"), |probes| probes.udp_ok += 1);
        assert!(!flag.is_raised(), "probes are no changes");
        me.suspect("a", 1, "b");
        me.alive("a", 2);
        me.dead("a", 2, "b");
        assert!(flag.is_raised());
        assert_eq!(changed(&mut me), ["a failed"]);
        assert!(!flag.is_raised());
    }

    #[test]
    fn members_that_come_and_go_while_nobody_reads_take_no_memory() {
        let mut me = TestMember::with(&["a", "b"]);
        me.members.enable_change_log();
        changed(&mut me);
        me.dead("a", 1, "b");
        me.add_and_remove(100, |number| number % 2 == 0);
        me.advance_table(S(25 * 3600));
        assert_eq!(changed(&mut me), ["a removed"]);
    }
}
