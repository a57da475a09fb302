//! Abstraction over the member lists that are searched for problems: an RPC reply, or a copy of the agent's membership
//! table.

use crate::model::{LeaveKind, Member, Meta, Moment, Status, Text};
use crate::rpc::record::MemberInfo;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Member of either kind of list. It borrows its name and tags, because copying them would take longer than the search.
pub(crate) struct ListedMember<'a> {
    pub(super) name: &'a [u8],
    pub(super) ip: IpAddr,
    /// `None` if an agent has reported a status that this program does not know.
    pub(super) status: Option<Status>,
    /// See [`MemberInfo::is_shut_down`].
    pub(super) is_shut_down: bool,
    /// Seconds since the last change of the status, if the agent reports them.
    pub(super) status_age: Option<u64>,
    tags: ListedTags<'a>,
}

enum ListedTags<'a> {
    Decoded(&'a BTreeMap<Text, Text>),
    Encoded(&'a Meta),
}

impl ListedMember<'_> {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.status, Some(Status::Alive | Status::Leaving))
    }

    pub(super) fn has_left_for_good(&self) -> bool {
        self.status == Some(Status::Left) && !self.is_shut_down
    }

    /// Passes the name and the value of each tag to `visit`.
    pub(super) fn for_each_tag(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        match self.tags {
            ListedTags::Decoded(tags) => {
                tags.iter().for_each(|(name, value)| visit(name.as_bytes(), value.as_bytes()))
            }
            ListedTags::Encoded(meta) => meta.for_each_tag(visit),
        }
    }

    /// Returns the tags as a map. This is much slower than [`ListedMember::for_each_tag`].
    pub(super) fn tags(&self) -> Cow<'_, BTreeMap<Text, Text>> {
        match self.tags {
            ListedTags::Decoded(tags) => Cow::Borrowed(tags),
            ListedTags::Encoded(meta) => Cow::Owned(meta.tags().0),
        }
    }
}

pub(crate) trait MemberSource {
    fn for_each_member(&self, visit: &mut dyn FnMut(&ListedMember));
}

impl MemberSource for &[MemberInfo] {
    fn for_each_member(&self, visit: &mut dyn FnMut(&ListedMember)) {
        for member in *self {
            visit(&ListedMember {
                name: member.name.as_bytes(),
                ip: member.addr.0,
                status: Status::from_name(&member.status),
                is_shut_down: member.is_shut_down(),
                status_age: member.status_age,
                tags: ListedTags::Decoded(&member.tags),
            });
        }
    }
}

/// Copy of the agent's membership table.
pub(crate) struct TableCopy<'a> {
    /// Members, each with the time of its last status change.
    pub(crate) members: &'a [(Member, Moment)],
    pub(crate) now: Moment,
}

impl MemberSource for TableCopy<'_> {
    fn for_each_member(&self, visit: &mut dyn FnMut(&ListedMember)) {
        for (member, since) in self.members {
            visit(&ListedMember {
                name: member.name.as_bytes(),
                ip: member.addr.ip().to_canonical(),
                status: Some(member.status),
                is_shut_down: member.status == Status::Left
                    && member.versions.leave_kind() == LeaveKind::Temporary,
                status_age: Some(self.now.since(*since).as_secs()),
                tags: ListedTags::Encoded(&member.meta),
            });
        }
    }
}
