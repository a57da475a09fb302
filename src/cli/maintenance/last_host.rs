//! Keeps `serf maintenance on` from taking a service away from its last working host.

use super::host::Host;
use crate::cli::connection::agent_query_error;
use crate::cli::console::Failure;
use crate::cli::leader::members_with_tag;
use crate::model::{Availability, CheckState, ResultTag, Status, Text};
use crate::rpc::Client;
use crate::rpc::record::MemberInfo;

/// Fails if a check passes only on this host, and another member with that check is out of service or down. A check
/// counts as passing here if any of its instances does.
pub(super) fn refuse_last_passing_host(client: &mut Client, host: &Host) -> Result<(), Failure> {
    for (check, result) in &host.checks {
        let Some(ResultTag::Check(state)) = *result else { continue };
        let mut others = members_with_tag(client, check).map_err(agent_query_error)?;
        let own = others.extract_if(.., |member| Some(&member.name) == host.name()).next();
        if state != CheckState::Passing && !own.is_some_and(|own| is_serving(&own, check)) {
            continue;
        }
        if let Some((absent, state)) = find_missing_substitute(check, &others) {
            return Err(Failure::Message(format!(
                "Nothing was changed, because '{check}' passes on no other member, and {absent} is {state}. See: serf \
                 status. To go on anyway, add -force."
            )));
        }
    }
    Ok(())
}

/// Returns a member that has the check but is out of service or down, and its state. Returns `None` if the check passes
/// on one of the members.
///
/// A running member whose check merely fails does not count, because some checks pass only on a primary.
fn find_missing_substitute<'a>(check: &Text, others: &'a [MemberInfo]) -> Option<(&'a Text, &'static str)> {
    let mut missing = None;
    for member in others {
        let result = member.tags.get(check).and_then(ResultTag::parse);
        let state = match result.filter(|result| ResultTag::OF_CHECKS.contains(result)) {
            Some(_) if is_down(member) => "down",
            _ if member.status != Status::Alive.as_str() => continue,
            Some(_) if is_serving(member, check) => return None,
            Some(ResultTag::Maintenance) => "in maintenance",
            Some(ResultTag::Drained) => "drained",
            _ => continue,
        };
        missing.get_or_insert((&member.name, state));
    }
    missing
}

fn is_serving(member: &MemberInfo, check: &Text) -> bool {
    member.availability(check) != Availability::OutOfService
}

/// Returns whether a member does not run, but is expected to return.
fn is_down(member: &MemberInfo) -> bool {
    member.status == Status::Failed.as_str() || member.is_shut_down()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_is_out_of_service_or_down_is_missed() {
        // Each member is its value of the check, and its status unless it is alive. `off` is a shutdown.
        for (members, expected) in [
            ("", None),
            ("passing", None),
            ("critical warning", None),
            ("maintenance passing", None),
            ("passing:left maintenance:left", None),
            ("blue:failed standby:failed", None),
            ("critical maintenance", Some("in maintenance")),
            ("drained passing:leaving", Some("drained")),
            ("passing:failed", Some("down")),
            ("passing:off", Some("down")),
        ] {
            let member = |word: &str| {
                let (value, status) = word.split_once(':').unwrap_or((word, "alive"));
                let tags = [("web".into(), value.into())].into();
                let (status, protocol_min) = if status == "off" { ("left", 2) } else { (status, 1) };
                MemberInfo { status: status.into(), protocol_min, tags, ..MemberInfo::default() }
            };
            let others: Vec<MemberInfo> = members.split_whitespace().map(member).collect();
            let state = find_missing_substitute(&"web".into(), &others).map(|(_, state)| state);
            assert_eq!(state, expected, "{members}");
        }
    }
}
