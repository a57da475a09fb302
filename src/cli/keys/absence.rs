//! Protects hosts that are absent during a change of keys. Such a host cannot return once the others encrypt with a key
//! that it lacks, or have removed the key with which it encrypts.

use crate::cli::console::Failure;
use crate::cli::format::OutputReader;
use crate::config::Flags;
use crate::config::options::{Flag, SettingKind, option};
use crate::model::{Status, Text};
use crate::rpc::record::{AgentInfo, KeyResponse, MemberInfo, RotateKeyCall};
use crate::rpc::{Client, ClientError, KeyAction};
use crate::wire::key_text::KeyText;
use std::collections::BTreeMap;

pub(super) const EXPECT: Flag<i64> = option(
    SettingKind::Number,
    "--expect",
    "Change nothing unless the cluster has at least this many members. With this flag, -use and -remove count \
     only live members, and go on without the absent ones.",
)
.into_flag();

/// Advice that is printed if members that are not running block a change.
pub(super) const ABSENCE_ADVICE: &str = "Start the agents that are not running. Remove a host that will not \
                                         return with 'serf force-leave -prune NAME'.";
/// Text that follows the member names in the warning about members that may have missed a key change.
const MISSED_CHANGE: &str = " may have missed this change, and can be locked out. Repeat it when 'serf members' lists \
                             all members as alive; see 'serf help security'";

/// Returns the value of `-expect`.
pub(super) fn read_expected(flags: &Flags) -> Result<Option<u64>, Failure> {
    match flags.number_value(&EXPECT) {
        Some(..=0) => Err(Failure::Misuse("-expect has to be greater than 0".into())),
        count => Ok(count.map(i64::unsigned_abs)),
    }
}

/// Returns some hosts that any member has reaped, unless `expected` makes them irrelevant. The agent's own list is not
/// enough, because it lacks the reaps from before its installation, and those during its absences.
pub(super) fn fetch_reaped_hosts(
    client: &mut Client,
    info: &AgentInfo,
    expected: Option<u64>,
) -> Result<Vec<Text>, ClientError> {
    // HashiCorp's agent reports no `has_lost_list`, and would close the connection after this request.
    if expected.is_some() || info.has_lost_list.is_none() || info.is_encrypted != Some(true) {
        return Ok(Vec::new());
    }
    // A response names only one host, so begin with the longer list of the local agent.
    let mut reaped: Vec<Text> = info.reaped_members().cloned().collect();
    let mut others = client.call(&RotateKeyCall::survey())?.reaped;
    others.retain(|name| !reaped.contains(name));
    reaped.extend(others);
    Ok(reaped)
}

/// Returns why `-use` or `-remove` must not begin. With `expected`, the operator accepts that hosts are absent. Without
/// that override, nobody could return to the key of a host that is locked out.
pub(super) fn find_lockout(
    info: &AgentInfo,
    members: &[MemberInfo],
    reaped: &[Text],
    expected: Option<u64>,
) -> Option<String> {
    let absent: Vec<&Text> =
        members.iter().filter(|it| it.status != Status::Alive.as_str()).map(|it| &it.name).collect();
    let alive = (members.len() - absent.len()) as u64;
    if let Some(expected) = expected {
        return (alive < expected).then(|| {
            format!("only {alive} of the {expected} expected members are alive. No key has changed.")
        });
    }
    if !absent.is_empty() {
        return Some(format!(
            "{} would miss this change, and could be locked out. No key has changed.\n{ABSENCE_ADVICE} To go on \
             without them, add -expect={alive}.",
            format_names(&absent)
        ));
    }
    if let Some(why) = describe_reaped_hosts(reaped) {
        return Some(format!("{why}. No key has changed.\nTo go on without them, add -expect={alive}."));
    }
    info.first_join().is_some_and(|join| join.is_pending()).then(|| {
        "this agent has not joined its cluster, and could lock itself out. No key has changed.\nTo change only its \
         own keys, add -expect=1."
            .into()
    })
}

/// Returns why a step would succeed only on some members, and so cut the others off. That happens if a member was
/// absent during the previous step. `listing` is the reply to `list-keys`.
pub(super) fn find_missed_step(
    action: KeyAction,
    key: &str,
    listing: &KeyResponse,
    expected: Option<u64>,
) -> Option<String> {
    // A message of a member means that its list is missing or incomplete, so the counts prove nothing.
    let key = KeyText::parse(key).ok().filter(|_| listing.messages.is_empty())?;
    // With `-expect`, the operator accepts absent members. A member that does not respond counts as absent.
    let members = if expected.is_some() { listing.num_resp } else { listing.num_nodes };
    let count_if_partial = |counts: &Option<BTreeMap<String, i64>>| {
        counts.as_ref()?.get(key.as_str()).copied().filter(|count| (1..members).contains(count))
    };
    match action {
        KeyAction::Use => count_if_partial(&listing.keys).map(|count| {
            format!("only {count} of {members} members report this key. No key has changed. Repeat -install first.")
        }),
        KeyAction::Remove => count_if_partial(&listing.primary_keys).map(|count| {
            format!(
                "{count} of {members} members still encrypt with this key. No key has changed. Repeat -use with the \
                 new key first."
            )
        }),
        KeyAction::Install | KeyAction::List => None,
    }
}

/// Returns whether `listing`, the reply to `list-keys`, proves that no member that has responded has the key.
pub(super) fn is_unknown_to_all(key: &str, listing: &KeyResponse) -> bool {
    let Some((key, keys)) = KeyText::parse(key).ok().zip(listing.keys.as_ref()) else { return false };
    listing.messages.is_empty() && !keys.contains_key(key.as_str())
}

/// Returns why hosts that are off may be missing from the agent's list, or `None` if the list is complete.
pub(super) fn describe_unlisted_hosts(info: &AgentInfo, reaped: &[Text]) -> Option<String> {
    let lost_list = (info.has_lost_list == Some(true))
        .then(|| "this agent cannot tell whether its list of members has all stopped hosts".into());
    describe_reaped_hosts(reaped).or(lost_list)
}

fn describe_reaped_hosts(reaped: &[Text]) -> Option<String> {
    let reaped: Vec<&Text> = reaped.iter().collect();
    (!reaped.is_empty()).then(|| {
        format!(
            "hosts that have been absent for long are no longer listed, and can be locked out, such as {} (if a host \
             will not return, run 'serf force-leave -prune NAME')",
            format_names(&reaped)
        )
    })
}

fn format_names(names: &[&Text]) -> String {
    String::from_utf8_lossy_owned(OutputReader::Person.format_name_list(names))
}

/// Returns a warning that names the members that may have missed a key change because they were down.
///
/// `before` and `after` are the member lists from before and after the change. A member is named unless it is alive in
/// both, because it may have stopped or started during the change.
pub(super) fn describe_missed_members(
    before: &[MemberInfo],
    after: &[MemberInfo],
    report: &KeyResponse,
    reader: OutputReader,
) -> Option<Vec<u8>> {
    const NUM_LISTS: i64 = 2;
    let mut times_alive = BTreeMap::<Text, i64>::new();
    for member in before.iter().chain(after) {
        let earlier = times_alive.get(&member.name).copied().unwrap_or(0);
        times_alive.insert(member.name.clone(), earlier + i64::from(member.status == Status::Alive.as_str()));
    }
    let is_refused_by_agent = report.num_resp == 0;
    if is_refused_by_agent
        || usize::try_from(report.num_resp).is_ok_and(|responses| responses >= times_alive.len())
    {
        return None;
    }
    let missed: Vec<&Text> =
        times_alive.iter().filter(|(_, times)| **times < NUM_LISTS).map(|(name, _)| name).collect();
    let names = if missed.is_empty() { b"some members".to_vec() } else { reader.format_name_list(&missed) };
    Some([&names, MISSED_CHANGE.as_bytes()].concat())
}

/// Returns a warning if the agent's member list may be incomplete, so that a key change may not have reached the whole
/// cluster.
pub(super) fn describe_incomplete_list(info: &AgentInfo) -> Option<String> {
    if info.awaits_first_join() {
        Some("this agent has not joined its cluster, so only its own keys have changed".into())
    } else if info.has_seeds.is_none() && info.members.is_some_and(|members| members.all == 1) {
        // HashiCorp's agent does not report whether it has seeds. It is alone, but may belong to a cluster.
        Some("this agent knows no other member, so only its own keys have changed".into())
    } else {
        describe_unlisted_hosts(info, &Vec::from_iter(info.reaped_members().cloned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a member list from entries of the form `name=status`.
    fn list(text: &str) -> Vec<MemberInfo> {
        let members = text.split(' ').filter_map(|member| member.split_once('='));
        members
            .map(|(name, status)| MemberInfo {
                name: name.into(),
                status: status.into(),
                ..MemberInfo::default()
            })
            .collect()
    }

    #[test]
    fn change_that_can_lock_out_a_host_needs_the_number_of_live_members() {
        const JOINED: &str = "serf.has_joined=true";
        const JOINING: &str = "serf.has_joined=false";
        for (state, members, expected, refusal) in [
            (JOINED, "a=alive b=alive", None, None),
            (JOINED, "a=alive b=alive", Some(3), Some("only 2 of the 3")),
            (JOINED, "a=alive b=left c=failed d=leaving", None, Some("b, c, d would miss")),
            (JOINED, "a=alive b=alive c=left", None, Some("add -expect=2")),
            (JOINED, "a=alive b=alive c=left", Some(2), None),
            (JOINED, "a=alive b=alive c=left", Some(3), Some("only 2 of the 3")),
            ("serf.has_joined=true reaped.c=true", "a=alive b=alive", None, Some("such as c")),
            ("serf.has_joined=true reaped.c=true", "a=alive b=alive", Some(2), None),
            (JOINING, "a=alive", None, Some("has not joined")),
            (JOINING, "a=alive", Some(1), None),
            ("serf.has_joined=false serf.expects_peers=false", "a=alive", None, None),
        ] {
            let counts = "serf.members=1 serf.failed=0 serf.left=0";
            let info = AgentInfo::from_entries(&format!("{counts} serf.has_seeds=true {state}"));
            let reaped: Vec<Text> = info.reaped_members().cloned().collect();
            let found = find_lockout(&info, &list(members), &reaped, expected);
            assert_eq!(found.is_some(), refusal.is_some(), "{state} {members} {expected:?}: {found:?}");
            assert!(
                found.unwrap_or_default().contains(refusal.unwrap_or_default()),
                "{members} {expected:?}"
            );
        }
    }

    #[test]
    fn silent_member_blocks_a_step_only_without_expect() {
        const KEY: &str = "enjTwAFRe4IE71bOFhirzQ==";
        for (installed, num_resp, expected, is_refused) in
            [(3, 3, None, false), (2, 3, Some(2), true), (2, 2, None, true), (2, 2, Some(2), false)]
        {
            let keys = Some(BTreeMap::from([(KEY.to_string(), installed)]));
            let listing = KeyResponse { keys, num_resp, num_nodes: 3, ..KeyResponse::default() };
            let refusal = find_missed_step(KeyAction::Use, KEY, &listing, expected);
            assert_eq!(refusal.is_some(), is_refused, "{installed} of {num_resp}, {expected:?}");
        }
    }

    #[test]
    fn agent_that_is_alone_causes_a_warning_unless_it_reports_that_it_has_no_seeds() {
        for (entries, expected) in [
            ("serf.members=1 serf.has_seeds=true serf.has_joined=false", true),
            ("serf.members=1 serf.has_seeds=false serf.has_joined=false", false),
            ("serf.members=3 serf.has_seeds=false serf.has_lost_list=true", true),
            ("serf.members=3 serf.has_seeds=false reaped.web-3=true", true),
            ("serf.members=1", true),
            ("serf.members=2", false),
        ] {
            let info = AgentInfo::from_entries(&format!("serf.failed=0 serf.left=0 {entries}"));
            assert_eq!(describe_incomplete_list(&info).is_some(), expected, "{entries}");
        }
    }

    #[test]
    fn warning_names_the_members_that_were_not_alive_before_and_after_the_change() {
        for (before, after, num_resp, expected) in [
            ("a=alive b=alive", "a=alive b=alive", 2, None),
            ("a=alive b=left c=failed", "a=alive b=left c=failed", 1, Some("b, c")),
            ("a=alive b=left", "a=alive b=alive", 1, Some("b")),
            ("a=alive b=alive", "a=alive b=left", 1, Some("b")),
            ("a=alive", "a=alive b=alive", 1, Some("b")),
            ("a=alive b=leaving", "a=alive b=left", 2, None),
            ("a=alive b=alive", "a=alive b=alive", 1, Some("some members")),
        ] {
            let report = KeyResponse { num_resp, ..KeyResponse::default() };
            let warning =
                describe_missed_members(&list(before), &list(after), &report, OutputReader::Program);
            let expected = expected.map(|names| format!("{names}{MISSED_CHANGE}"));
            assert_eq!(warning.map(|text| String::from_utf8(text).unwrap()), expected, "{before}; {after}");
        }
    }
}
