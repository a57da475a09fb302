//! Tests of the groups into which the member events of a burst are combined.

use super::*;
use crate::model::{Incarnation, Member, Status, Tags, Versions};
use MemberEventKind::{Failed, Join, Leave, Reap, Update};
use fastrand::Rng;

/// Parses an event such as `join a@1` or `update a@1/passing`. The parts are the kind, the name, the port, and the
/// value of the tag `web`. A trailing `!` marks a departure that happened while the agent was down.
pub(in crate::messaging::coalesce) fn parse_event(text: &str) -> MemberEvent {
    let words: Vec<&str> = text.trim_end_matches('!').split([' ', '@', '/']).collect();
    let tags = Tags::from_pairs(words.get(3).map(|value| format!("web={value}")).as_deref()).unwrap();
    let member = Member {
        name: NodeName::new(words[1]).unwrap(),
        addr: SocketAddr::from(([10, 0, 0, 1], words[2].parse().unwrap())),
        meta: tags.encode().unwrap().into(),
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: if text.ends_with('!') { Incarnation::default() } else { Incarnation(1) },
    };
    MemberEvent::new(MemberEventKind::from_name(format!("member-{}", words[0]).as_bytes()).unwrap(), member)
}

/// Describes groups in the notation of [`parse_event`], as in `leave a@1 b@2, join c@3`.
pub(in crate::messaging::coalesce) fn describe(groups: &[MemberEvents]) -> String {
    let describe_member = |member: &Member| {
        let tag = member.meta.tags().value("web").map(|value| format!("/{value}")).unwrap_or_default();
        format!(" {}@{}{tag}", member.name, member.addr.port())
    };
    let describe_group = |group: &MemberEvents| {
        group.kind.as_str().replace("member-", "")
            + &String::from_iter(group.members.iter().map(describe_member))
    };
    groups.iter().map(describe_group).collect::<Vec<_>>().join(", ")
}

fn combine(events: impl IntoIterator<Item = MemberEvent>) -> Vec<MemberEvents> {
    let mut groups = MemberGroups::default();
    events.into_iter().for_each(|event| groups.add(event));
    groups.into_events()
}

#[test]
fn bursts_are_combined_by_the_rule() {
    for (burst, expected) in [
        // A member restarts, a member moves to a new address, and a new member takes over an old address.
        ("failed a@1, join a@1", "failed a@1, join a@1"),
        ("leave a@1, join a@2", "leave a@1, join a@2"),
        ("leave z@1, join a@1", "leave z@1, join a@1"),
        ("leave b@2, failed c@5, leave a@1, join b@4, join a@3", "failed c@5, leave a@1 b@2, join a@3 b@4"),
        // Only a departure that the agent missed while it was down (`!`) may move ahead of a join, and only if the join
        // has a different name and address.
        ("join a@1, leave b@2, join b@2", "join a@1, leave b@2, join b@2"),
        ("update a@1, leave b@2", "update a@1, leave b@2"),
        ("join a@1, leave b@2!, join c@3, failed d@4!", "failed d@4, leave b@2, join a@1 c@3"),
        ("join a@1, leave b@1!", "join a@1, leave b@1"),
        ("join a@1, failed a@1", "join a@1, failed a@1"),
        ("join a@1, failed b@1", "join a@1, failed b@1"),
        ("join a@1, leave a@1, join b@2", "join a@1, leave a@1, join b@2"),
        ("join a@1, leave a@1, update b@2", "join a@1, leave a@1, update b@2"),
        // A reap event does not replace the leave event before it.
        ("failed a@1, leave a@1, reap a@1, join a@2", "failed a@1, leave a@1, reap a@1, join a@2"),
        // Members that flap.
        ("join a@1, failed a@1, join a@1", "join a@1"),
        ("join a@1, failed a@1, join a@2", "join a@1, failed a@1, join a@2"),
        ("failed a@1, join a@2, update a@2/x, leave a@2, join a@2/y", "failed a@1, join a@2/y"),
        ("failed a@1, join a@1, failed a@1, join a@1, failed a@1", "failed a@1, join a@1, failed a@1"),
        // Tag updates are merged.
        ("update a@1/x, update a@1/y", "update a@1/y"),
        ("join a@1/x, update a@1/y, update a@1/z", "join a@1/z, update a@1/z"),
        ("update a@1/x, leave a@1/x", "update a@1/x, leave a@1/x"),
    ] {
        assert_eq!(describe(&combine(burst.split(", ").map(parse_event))), expected, "{burst}");
    }
}

#[test]
fn rolling_restart_takes_out_at_most_a_quarter_of_the_hosts_at_once_and_causes_few_runs() {
    for hosts in 1..100_usize {
        let restart = |host| ["leave", "join"].map(|kind| parse_event(&format!("{kind} m{host}@{host}")));
        let groups = combine((0..hosts).flat_map(restart));
        let kinds: Vec<_> = groups.iter().map(|group| group.kind).collect();
        assert_eq!(kinds, [Leave, Join].repeat(hosts.min(4)));
        assert!(groups.iter().all(|group| group.members.len() <= hosts.div_ceil(4)), "{}", describe(&groups));
    }
}

/// Returns a random burst in which five members join and depart on six ports. Also returns the members that are alive
/// before the burst.
fn random_burst(rng: &mut Rng) -> (Vec<MemberEvent>, BTreeMap<usize, u16>) {
    let before = BTreeMap::from([(0, 1), (1, 2), (2, 3)]);
    let mut alive = before.clone();
    let mut events = Vec::new();
    for version in 0..rng.usize(..40) {
        let number = rng.usize(..5);
        let mut add = |kind: MemberEventKind, port| {
            events.push(MemberEvent { kind, ..parse_event(&format!("join m{number}@{port}/{version}")) })
        };
        match (alive.get(&number).copied(), rng.u8(..4)) {
            (None, _) => {
                let free: Vec<u16> = (1..=6).filter(|port| alive.values().all(|it| it != port)).collect();
                let port = rng.choice(free).unwrap();
                alive.insert(number, port);
                add(Join, port);
            }
            (Some(port), 0) => add(Update, port),
            (Some(port), how) => {
                alive.remove(&number);
                [&[Leave][..], &[Failed], &[Failed, Leave, Reap]][usize::from(how) - 1]
                    .iter()
                    .for_each(|kind| add(*kind, port));
            }
        }
    }
    (events, before)
}

#[test]
fn pools_by_name_and_by_address_end_as_without_coalescing() {
    let keys: [fn(&Member) -> String; 2] =
        [|member| member.name.to_string(), |member| member.addr.to_string()];
    for (seed, key) in (0..2000).flat_map(|seed| keys.map(|key| (seed, key))) {
        let (events, before) = random_burst(&mut Rng::with_seed(seed));
        let initial = before.iter().map(|(number, port)| parse_event(&format!("join m{number}@{port}")));
        let final_pool = |events: Vec<MemberEvent>| {
            let mut pool = BTreeMap::new();
            for MemberEvent { kind, member, .. } in initial.clone().chain(events) {
                if kind.is_departure() {
                    pool.remove(&key(&member));
                } else {
                    pool.insert(key(&member), member);
                }
            }
            pool
        };
        let delivered = combine(events.clone()).into_iter().flat_map(|MemberEvents { kind, members }| {
            members.into_iter().map(move |member| MemberEvent::new(kind, member))
        });
        assert_eq!(final_pool(delivered.collect()), final_pool(events), "seed {seed}");
    }
}
