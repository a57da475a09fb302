//! Gives a concern a key for each member and each instance that it is about.
//!
//! The summary of a cluster keeps only the first few names of a group, so that it needs little memory in an agent. An
//! alert has to tell whether any other member has joined or left the group.

use crate::model::{Instances, ResultTag, Status, Text};
use crate::rpc::attention::{Concern, ConcernKey, ConcernKind, Expectation, is_running};
use crate::rpc::record::MemberInfo;

/// Replaces each [`ConcernKey::MoreMembers`] with the keys of the members for which it stands, and adds a key
/// for each failing instance.
pub(super) fn complete_keys(concern: &mut Concern, members: &[MemberInfo], expectation: &Expectation) {
    let is_placeholder = |key: &mut ConcernKey| matches!(key, ConcernKey::MoreMembers(_));
    let placeholders: Vec<_> = concern.keys.extract_if(.., is_placeholder).collect();
    for cause in placeholders.iter().map(ConcernKey::cause) {
        concern.keys.retain(|key| key.cause() != cause);
        for member in members {
            if is_affected(member, concern, expectation) {
                concern.keys.push(ConcernKey::Member { cause: cause.into(), name: member.name.clone() });
            }
        }
    }
    if let ConcernKind::CriticalCheck | ConcernKind::WarningCheck = concern.kind
        && let Some((check, _)) = concern.tag.as_ref().and_then(|tag| tag.rsplit_once('='))
    {
        let check = Text::from(check);
        for member in members {
            if is_affected(member, concern, expectation) {
                let ports = Instances::from_tags(&member.tags, &check).failing_ports();
                let key = |port| ConcernKey::Member {
                    cause: format!("{check} fails at {port}"),
                    name: member.name.clone(),
                };
                concern.keys.extend(ports.into_iter().map(key));
            }
        }
    }
}

fn is_affected(member: &MemberInfo, concern: &Concern, expectation: &Expectation) -> bool {
    if let Some((tag, value)) = concern.tag.as_ref().and_then(|tag| tag.rsplit_once('=')) {
        let result = member.tags.get(&Text::from(tag)).and_then(ResultTag::parse);
        return is_running(member) && result.is_some_and(|result| result.as_str() == value);
    }
    let is_absent = if concern.kind == ConcernKind::FailedMember {
        member.status == Status::Failed.as_str()
    } else {
        member.is_shut_down() && member.status_age.unwrap_or(0) >= expectation.allowed_shutdown.as_secs()
    };
    is_absent && expectation.selector.matches(&member.tags)
}
