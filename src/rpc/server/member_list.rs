//! Member list in an RPC reply. The list is encoded piece by piece while the client reads it. All lists share one
//! memory limit.

use crate::model::{Member, Moment, Problem};
use crate::rpc::codec::{Field, write_list_head, write_map_head};
use crate::rpc::record::MemberInfo;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum total memory of all member lists being sent, in bytes: enough for two lists of 20,000 members. A single list
/// may exceed the limit if no other list exists. Names and tags are not counted, because they are shared with the
/// membership table.
pub(crate) const MAX_LIST_BYTES: usize = 3 << 20;

/// Shared counter of the memory that all member lists use, in bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListBudget(Arc<AtomicUsize>);

const TOO_MANY_LISTS: &str = "Too many lists of members are being read; try again";

/// Part of the memory budget, released on drop.
#[derive(Debug)]
struct BudgetReservation {
    budget: ListBudget,
    bytes: usize,
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Member list that is being sent to an RPC client. It is encoded piece by piece while the client reads it.
#[derive(Clone, Debug)]
pub(crate) struct MemberList {
    /// Members, each with the time of its last status change.
    members: Arc<Vec<(Member, Moment)>>,
    created: Moment,
    /// Number of members that have been encoded, or `None` if the header of the list has not been written yet.
    written: Option<usize>,
    _reservation: Arc<BudgetReservation>,
}

impl MemberList {
    /// Creates a list and reserves its memory in `budget`. Each member comes with the time of its last status change.
    pub(crate) fn new(
        mut members: Vec<(Member, Moment)>,
        now: Moment,
        budget: &ListBudget,
    ) -> Result<MemberList, Problem> {
        members.shrink_to_fit();
        let bytes = members.capacity() * size_of::<(Member, Moment)>();
        let reservation = Arc::new(BudgetReservation { budget: budget.clone(), bytes });
        // Add this list to the counter first, and check the limit afterwards. In the opposite order, two threads could
        // both pass the check, and together exceed the limit.
        let others = budget.0.fetch_add(bytes, Ordering::Relaxed);
        if others > 0 && others + bytes > MAX_LIST_BYTES {
            return Err(TOO_MANY_LISTS.into());
        }
        Ok(MemberList { members: Arc::new(members), created: now, written: None, _reservation: reservation })
    }

    /// Returns the next members, at most `max_count`, for callers that encode the list in a format other than
    /// MessagePack. Returns an empty slice at the end of the list.
    pub(crate) fn next_members(&mut self, max_count: usize) -> &[(Member, Moment)] {
        let start = self.written.unwrap_or(0);
        let end = start.saturating_add(max_count).min(self.members.len());
        self.written = Some(end);
        self.members.get(start..end).unwrap_or_default()
    }

    /// Appends the next part of the encoded `MembersReply`, until `out` has at least `min_bytes` bytes. Returns whether
    /// members remain to be encoded.
    pub(super) fn encode_next_part(&mut self, out: &mut Vec<u8>, min_bytes: usize) -> bool {
        let written = self.written.get_or_insert_with(|| {
            write_map_head(out, 1);
            "Members".to_string().write(out);
            write_list_head(out, self.members.len());
            0
        });
        while out.len() < min_bytes
            && let Some((member, since)) = self.members.get(*written)
        {
            let status_age = Some(self.created.since(*since).as_secs());
            MemberInfo { status_age, ..MemberInfo::from(member) }.write(out);
            *written += 1;
        }
        *written < self.members.len()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::model::{Incarnation, NodeName, Status, Tags, Versions};
    use crate::rpc::codec::encode;
    use crate::rpc::record::MembersReply;

    pub(crate) fn now() -> Moment {
        Moment::ZERO + std::time::Duration::from_secs(10)
    }

    /// Returns `count` members whose status last changed ten seconds before [`now`].
    pub(crate) fn members(count: usize) -> Vec<(Member, Moment)> {
        let meta = Tags::from_pairs(["role=web"]).unwrap().encode().unwrap();
        let member = |i| Member {
            name: NodeName::new(format!("member-{i}")).unwrap(),
            addr: "10.0.0.1:7946".parse().unwrap(),
            meta: meta.clone().into(),
            status: Status::Alive,
            versions: Versions::OURS,
            incarnation: Incarnation(1),
        };
        (0..count).map(|i| (member(i), Moment::ZERO)).collect()
    }

    #[test]
    fn list_encoded_in_parts_equals_complete_encoding() {
        for count in [0, 1, 15, 16, 300, 70_000] {
            let members = members(count);
            let info = |(member, _): &_| MemberInfo { status_age: Some(10), ..MemberInfo::from(member) };
            let whole = encode(&MembersReply { members: members.iter().map(info).collect() });
            for piece in [1, 1_000, usize::MAX] {
                let mut list = MemberList::new(members.clone(), now(), &ListBudget::default()).unwrap();
                let mut all = Vec::new();
                loop {
                    let mut out = Vec::new();
                    let more = list.encode_next_part(&mut out, piece);
                    assert!(out.len() < piece.saturating_add(400));
                    all.extend(out);
                    if !more {
                        break;
                    }
                }
                assert_eq!(all, whole, "{count} in pieces of {piece}");
            }
        }
    }

    #[test]
    fn memory_of_all_lists_is_limited_and_released() {
        let budget = ListBudget::default();
        let many = members(10_000);
        let mut lists = Vec::new();
        while let Ok(list) = MemberList::new(many.clone(), now(), &budget) {
            lists.push(list);
        }
        assert!((4..=5).contains(&lists.len()), "{}", lists.len());
        assert_eq!(MemberList::new(many.clone(), now(), &budget).unwrap_err(), TOO_MANY_LISTS);
        assert!(MemberList::new(members(10), now(), &budget).is_ok(), "a short list fits");
        drop(lists.pop());
        assert!(MemberList::new(many, now(), &budget).is_ok());
        drop(lists);
        let longest = MemberList::new(members(100_000), now(), &budget).unwrap();
        assert_eq!(
            MemberList::new(members(10), now(), &budget).unwrap_err(),
            TOO_MANY_LISTS,
            "a list above the limit is the only one"
        );
        drop(longest);
        assert_eq!(budget.0.load(Ordering::Relaxed), 0);
    }
}
