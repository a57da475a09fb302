//! Abstraction over the member lists that are searched for problems: an RPC reply, or a copy of the agent's membership
//! table.

use crate::model::{LeaveKind, Member, Moment, Status};
use crate::rpc::record::MemberInfo;

pub(crate) trait MemberSource {
    fn for_each_member(&self, visit: &mut dyn FnMut(&MemberInfo));

    /// Calls `visit` with the name and value of every tag of every member that has not left, or is only shut down.
    fn for_each_present_tag(&self, visit: &mut dyn FnMut(&[u8], &[u8]));
}

impl MemberSource for &[MemberInfo] {
    fn for_each_member(&self, visit: &mut dyn FnMut(&MemberInfo)) {
        self.iter().for_each(visit);
    }

    fn for_each_present_tag(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for member in
            self.iter().filter(|member| member.status != Status::Left.as_str() || member.is_shut_down())
        {
            member.tags.iter().for_each(|(name, value)| visit(name.as_bytes(), value.as_bytes()));
        }
    }
}

/// Copy of the agent's membership table. Members are decoded one at a time, because decoded tags take many times more
/// memory than encoded tags.
pub(crate) struct TableCopy<'a> {
    /// Members, each with the time of its last status change.
    pub(crate) members: &'a [(Member, Moment)],
    pub(crate) now: Moment,
}

impl MemberSource for TableCopy<'_> {
    fn for_each_member(&self, visit: &mut dyn FnMut(&MemberInfo)) {
        for (member, since) in self.members {
            visit(&MemberInfo { status_age: Some(self.now.since(*since).as_secs()), ..member.into() });
        }
    }

    fn for_each_present_tag(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        let is_present =
            |it: &Member| it.status != Status::Left || it.versions.leave_kind() == LeaveKind::Temporary;
        for (member, _) in self.members.iter().filter(|(member, _)| is_present(member)) {
            member.meta.for_each_tag(visit);
        }
    }
}
