//! The first line of a report of `serf status -watch`. A phone or a chat shows only this line, so it names what has
//! changed since the last report that has reached the user.

use super::changes::collect_keys;
use super::report::Report;
use crate::model::{Text, shorten_list};
use crate::rpc::attention::{Concern, ConcernKey, ConcernKind};
use std::collections::BTreeSet;

/// Maximum number of members that a headline names in addition to the message of a concern.
const MAX_NAMES: usize = 3;

#[derive(Default)]
pub(super) struct Headlines {
    /// State of the cluster as the user knows it.
    delivered: ClusterState,
    /// State in the latest report, until that report has been delivered.
    pending: Option<ClusterState>,
    /// Whether a leader has changed since the last delivery.
    has_leader_changed: bool,
}

#[derive(Default)]
struct ClusterState {
    concerns: Vec<Concern>,
    running: Vec<Text>,
}

impl Headlines {
    pub(super) fn record_leader_change(&mut self) {
        self.has_leader_changed = true;
    }

    /// Returns the headline of the next report. If the previous report has not been delivered, the headline covers its
    /// changes too.
    pub(super) fn write(&mut self, report: &Report) -> String {
        let running = report.running_members().unwrap_or(&self.delivered.running).to_vec();
        let mut state = ClusterState { concerns: report.attention.clone(), running };
        // Without an agent, nothing is known about the other concerns. They are not new when the agent returns.
        if report.running_members().is_none() {
            let others = self.delivered.concerns.iter().filter(|it| it.kind != ConcernKind::NoAgent);
            state.concerns.extend(others.cloned());
        }
        let leader_change = if self.has_leader_changed { "A leader has changed. " } else { "" };
        let change = describe_change(&self.delivered, &state);
        self.pending = Some(state);
        format!("{}: {leader_change}{change}", report.name)
    }

    /// Records that the latest report has reached the user.
    pub(super) fn record_delivery(&mut self) {
        if let Some(state) = self.pending.take() {
            self.delivered = state;
            self.has_leader_changed = false;
        }
    }
}

/// Describes the most urgent concern that is new or has spread. If there is none, describes what has ended.
fn describe_change(before: &ClusterState, now: &ClusterState) -> String {
    let Some(most_urgent) = now.concerns.first() else { return "Nothing needs attention".into() };
    let known_keys = collect_keys(&before.concerns);
    let current_keys = collect_keys(&now.concerns);
    // The key of this concern contains the number of alive members, so it also changes when a member returns.
    let has_too_few =
        |state: &ClusterState| state.concerns.iter().any(|it| it.kind == ConcernKind::TooFewMembers);
    let has_shortage_eased =
        has_too_few(before) && has_too_few(now) && now.running.len() > before.running.len();
    let differs = |concern: &Concern, keys: &BTreeSet<ConcernKey>| {
        !(has_shortage_eased && concern.kind == ConcernKind::TooFewMembers)
            && concern.keys.iter().any(|key| !keys.contains(key))
    };
    let mut new = now.concerns.iter().filter(|concern| differs(concern, &known_keys));
    if let Some(first) = new.next() {
        let num_more = new.count();
        let others = describe_others(num_more, now.concerns.len() - 1 - num_more);
        return format!("{}{}{others}", describe_spread(first, &known_keys), first.message);
    }
    let ended = before.concerns.iter().find(|concern| differs(concern, &current_keys));
    let end = ended.map(|concern| describe_end(concern, &current_keys, &now.running)).unwrap_or_default();
    format!("{end}Still: {}{}", most_urgent.message, describe_others(now.concerns.len() - 1, 0))
}

/// Names the members to which a known concern has spread, because its message may name only others.
fn describe_spread(concern: &Concern, known_keys: &BTreeSet<ConcernKey>) -> String {
    let added = members_without_key(concern, known_keys);
    if added.is_empty() || added.len() == keys_of_state(concern).count() {
        return String::new();
    }
    format!("Now also {}: ", shorten_list(added.iter(), MAX_NAMES))
}

fn describe_end(concern: &Concern, current_keys: &BTreeSet<ConcernKey>, running: &[Text]) -> String {
    let Some(ConcernKey::Member { cause, .. }) = concern.keys.first() else {
        return format!("Resolved: {}. ", concern.message);
    };
    // The message would be wrong here: it has an old time, or names members that are still affected.
    let unaffected = members_without_key(concern, current_keys);
    // A concern also ends when its member leaves or is forgotten, which must not pass for a recovery.
    let mut running_names = BTreeSet::new();
    running_names.extend(running);
    let (recovered, gone): (Vec<&Text>, Vec<&Text>) =
        unaffected.into_iter().partition(|name| running_names.contains(name));
    let list = |state: &str, names: &[&Text]| match names {
        [] => String::new(),
        names => format!("No longer {state}: {}. ", shorten_list(names.iter(), MAX_NAMES)),
    };
    list(cause, &recovered) + &list("in the cluster", &gone)
}

/// Returns the keys for the state that the message describes. A check has further keys for not passing at all.
fn keys_of_state(concern: &Concern) -> impl Iterator<Item = &ConcernKey> {
    concern.keys.iter().filter(|key| key.cause() == concern.keys[0].cause())
}

/// Returns the members of a concern whose key is not among `keys`.
fn members_without_key<'a>(concern: &'a Concern, keys: &BTreeSet<ConcernKey>) -> Vec<&'a Text> {
    keys_of_state(concern).filter(|key| !keys.contains(key)).filter_map(ConcernKey::member).collect()
}

fn describe_others(num_more: usize, num_older: usize) -> String {
    match (num_more, num_older) {
        (0, 0) => String::new(),
        (_, 0) => format!(" (and {num_more} more)"),
        (0, _) => format!(" (and {num_older} older)"),
        _ => format!(" (and {num_more} more, and {num_older} older)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ClientError;
    use crate::rpc::attention::Expectation;
    use crate::rpc::record::{AgentInfo, MemberInfo};

    /// Returns the report of `me` about a cluster in which each character is a member: `.` is healthy, `f` has failed,
    /// `l` has left, `c` has a critical check and `w` a warning, and a digit counts failing instances. An empty text
    /// stands for an agent that is down.
    fn report(cluster: &str, min_running: usize) -> Report {
        if cluster.is_empty() {
            return Report::without_agent("me".into(), &ClientError::Closed);
        }
        let member = |(number, state): (usize, char)| {
            let (status, web) = match state {
                'f' => ("failed", "passing"),
                'l' => ("left", "passing"),
                'c' => ("alive", "critical"),
                'w' | '1' | '2' => ("alive", "warning"),
                _ => ("alive", "passing"),
            };
            let ports = match state {
                '1' => "80,!81,82",
                '2' => "80,!81,!82",
                _ => "80",
            };
            let tags = [("web".into(), web.into()), ("web_port".into(), ports.into())].into();
            MemberInfo {
                name: format!("m{number}").into(),
                status: status.into(),
                tags,
                ..MemberInfo::default()
            }
        };
        let members: Vec<_> = cluster.chars().enumerate().map(member).collect();
        let expectation = Expectation { min_running, ..Expectation::default() };
        Report::new(&members, &AgentInfo::from_entries("agent.name=me"), &expectation)
    }

    /// Delivers a report about each cluster, and returns the last headline.
    fn last_headline(clusters: &[&str], min_running: usize) -> String {
        let mut headlines = Headlines::default();
        let mut headline = String::new();
        for cluster in clusters {
            headline = headlines.write(&report(cluster, min_running));
            headlines.record_delivery();
        }
        headline
    }

    #[test]
    fn headline_names_what_has_changed() {
        for (before, now, expected) in [
            ("...", ".fc", "m1 has failed (and 1 more)"),
            (".f.", ".ff", "m2 has failed (and 1 older)"),
            (".f.", ".fw", "web has a warning on m2 (and 1 older)"),
            (".f..", ".fwc", "web is critical on m3 (and 1 more, and 1 older)"),
            (".f.", "..c", "web is critical on m2"),
            (".w.", ".c.", "web is critical on m1"),
            (".c.", ".cc", "Now also m2: web is critical on m1 and m2"),
            (".cccc.", ".ccccc", "Now also m5: web is critical on m1, m2, m3, and 2 more"),
            (".cccc.", ".ccc.c", "Now also m5: web is critical on m1, m2, m3, and 1 more"),
            (".fff.", ".ffff", "Now also m4: 4 members have failed: m1, m2, m3, and 1 more"),
            (".ffff.", "...fff", "m5 has failed (and 2 older)"),
            (".ff", "..f", "No longer failed: m1. Still: m2 has failed"),
            (".ffff", "..fff", "No longer failed: m1. Still: m2 has failed (and 2 more)"),
            (
                ".ccccc",
                ".cccc.",
                "No longer web=critical: m5. Still: web is critical on m1, m2, m3, and 1 more",
            ),
            (".ff", ".f", "No longer in the cluster: m2. Still: m1 has failed"),
            (".fc", ".fl", "No longer in the cluster: m2. Still: m1 has failed"),
            (".f1", ".f2", "web has a warning on m2 (ports 81, 82) (and 1 older)"),
            (".2", ".1", "Still: web has a warning on m1 (port 81)"),
            (".fc", "...", "Nothing needs attention"),
        ] {
            assert_eq!(last_headline(&[before, now], 0), format!("me: {expected}"), "{before} to {now}");
        }
    }

    #[test]
    fn shortage_of_members_is_new_only_if_it_has_grown() {
        for (before, now, expected) in [
            (".f.", ".fl", "Only 1 of 3 expected members is alive (and 1 older)"),
            (".ff", "..f", "No longer failed: m1. Still: m2 has failed (and 1 more)"),
            (".ll", "..l", "Still: Only 2 of 3 expected members are alive"),
            (".cl", ".c.", "Resolved: Only 2 of 3 expected members are alive. Still: web is critical on m1"),
        ] {
            assert_eq!(last_headline(&[before, now], 3), format!("me: {expected}"), "{before} to {now}");
        }
    }

    #[test]
    fn concerns_stay_known_while_the_agent_is_down() {
        assert!(last_headline(&[".f.", ""], 0).starts_with("me: The agent does not respond"));
        assert!(
            last_headline(&[".f.", "", ".f."], 0).starts_with("me: Resolved: The agent does not respond")
        );
        assert_eq!(last_headline(&[".f.", "", ".ff"], 0), "me: m2 has failed (and 1 older)");
    }

    #[test]
    fn changes_stay_new_until_they_are_delivered() {
        let mut headlines = Headlines::default();
        headlines.record_leader_change();
        headlines.write(&report(".f.", 0));
        assert_eq!(
            headlines.write(&report(".fc", 0)),
            "me: A leader has changed. m1 has failed (and 1 more)"
        );
        headlines.record_delivery();
        assert_eq!(
            headlines.write(&report(".f.", 0)),
            "me: No longer web=critical: m2. Still: m1 has failed"
        );
    }
}
