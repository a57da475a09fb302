//! Member types of the public API.

use crate::model::{self, Status};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A member of the cluster at one point in time. Bytes of the name and the tags that are not UTF-8 are replaced by
/// U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Name, which is unique in the cluster.
    pub name: String,
    /// Address for gossip.
    pub addr: SocketAddr,
    /// Tags that the member has set.
    pub tags: BTreeMap<String, String>,
    /// Status of the member, as far as the local member knows.
    pub status: MemberStatus,
}

/// Status of a [`Member`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberStatus {
    /// The member is running.
    Alive,
    /// The member has announced that it will leave.
    Leaving,
    /// The member has left the cluster.
    Left,
    /// The member has stopped responding without leaving.
    Failed,
}

impl Member {
    pub(super) fn new(member: &model::Member) -> Member {
        let tags = member.meta.tags().0.into_iter();
        Member {
            name: member.name.to_lossy().into(),
            addr: member.addr,
            tags: tags.map(|(key, value)| (key.to_lossy().into(), value.to_lossy().into())).collect(),
            status: match member.status {
                Status::Alive => MemberStatus::Alive,
                Status::Leaving => MemberStatus::Leaving,
                Status::Left => MemberStatus::Left,
                Status::Failed => MemberStatus::Failed,
            },
        }
    }
}
