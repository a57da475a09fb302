//! Tests of delta syncs between two members, with all messages encoded and decoded.

use super::*;
use crate::membership::tests::merge;
use crate::membership::{Config, Effects, Profile, SelfDescription};
use crate::model::{Incarnation, LamportTime, NodeName, Tags, UserEvent, Versions};
use crate::wire::Dialect;
use crate::wire::delta::{Hello, Ids, Rows};
use crate::wire::stream;
use std::assert_matches;
use std::time::Duration;

const INITIATOR: &str = "opener";
const RESPONDER: &str = "answerer";

/// One of the two members.
struct Side {
    table: Table,
    protocol: StreamProtocol,
    event_history: EventHistory,
    now: Moment,
    rng: Rng,
}

impl Side {
    fn new(member_name: &str, seed: u64) -> Side {
        Side::configured(member_name, seed, Config::for_profile(Profile::Lan))
    }

    fn configured(member_name: &str, seed: u64, config: Config) -> Side {
        let me = SelfDescription { name: name(member_name), addr: addr(member_name), tags: Tags::default() };
        let now = Moment::ZERO + Duration::from_secs(100);
        let mut rng = Rng::with_seed(seed);
        let members = Members::new(config, me, now, &mut Effects::default()).unwrap();
        let protocol = StreamProtocol::new(&members, UserEvents::for_new_agent(512, &mut rng), now, &mut rng);
        Side { table: Table::new(members), protocol, event_history: EventHistory::default(), now, rng }
    }

    fn merge(&mut self, rows: Vec<PeerRow>) {
        let now = self.now;
        let _ = self.table.apply_change(|members, effects| merge(members, &push_pull(rows), now, effects));
        self.check_if_small();
    }

    fn run(&mut self, input: impl FnOnce(&mut StreamProtocol, &mut StreamContext)) -> Vec<StreamEffect> {
        let mut output = StreamOutput::default();
        let mut effects = Vec::new();
        let Side { table, protocol, now, rng, .. } = self;
        let table = &mut &mut *table;
        let output_list = &mut output;
        let effect_list = &mut effects;
        let mut ctx = StreamContext { table, now: *now, rng, output: output_list, effects: effect_list };
        input(protocol, &mut ctx);
        for input in output.event_inputs {
            if let EventInput::RemoteEventHistory { theirs, .. } = input {
                self.event_history.events.extend(theirs.events);
            }
        }
        self.execute(effects)
    }

    /// Executes the effects that are local to this member, and returns the remaining effects of the sync.
    fn execute(&mut self, mut effects: Vec<StreamEffect>) -> Vec<StreamEffect> {
        let mut remaining = Vec::new();
        loop {
            for effect in std::mem::take(&mut effects) {
                match effect {
                    StreamEffect::StartSync(sync) => {
                        let members = &self.table.members;
                        let event_history = self.event_history.clone();
                        self.protocol.start_sync(sync, event_history, members, &mut self.rng, &mut effects);
                    }
                    other if is_departure_request(&other) => {}
                    other => remaining.push(other),
                }
            }
            self.check_if_small();
            if self.protocol.has_work() {
                self.protocol.process_sessions(&self.table.members, &mut self.rng, &mut effects);
            } else if effects.is_empty() {
                return remaining;
            }
        }
    }

    /// Checks the invariants of the table if it is small. Large tables are only checked at the end of a sync, because
    /// the check is slow.
    fn check_if_small(&self) {
        if self.table.members.num_active() <= 100 {
            self.table.members.check_invariants();
        }
    }

    fn is_idle(&self) -> bool {
        self.protocol.sessions.is_empty()
    }
}

/// Messages and bytes of a sync.
#[derive(Debug, Default)]
struct Cost {
    messages: usize,
    bytes: usize,
}

/// Executes a delta sync between two members. The stream fails after `breaks_after` messages.
fn delta_sync(initiator: &mut Side, responder: &mut Side, breaks_after: usize) -> Cost {
    let to = Target::for_member(addr(RESPONDER), &Versions::OURS);
    let sync = PendingSync::DeltaSync { node: name(RESPONDER), to, is_newcomer: false };
    let mut effects = initiator.execute(vec![StreamEffect::StartSync(sync)]);
    let mut cost = Cost::default();
    let mut is_initiators_turn = true;
    let mut session_id = None;
    loop {
        assert_eq!(effects.len(), 1, "{effects:?}");
        let (message, last) = match effects.remove(0) {
            StreamEffect::Connect { message, purpose: StreamPurpose::DeltaSync(id), .. } => {
                session_id = Some(id);
                (message, false)
            }
            StreamEffect::SendDelta { message, last, .. } => (StreamMessage::Delta(message), last),
            StreamEffect::EndSession(_) => break,
            other => panic!("{other:?}"),
        };
        let bytes = stream::encode(Dialect::Native, &message);
        cost.messages += 1;
        cost.bytes += bytes.len();
        if cost.messages > breaks_after {
            break;
        }
        assert!(cost.messages < 10_000, "the sync does not end");
        let message = stream::decode(&bytes).unwrap().unwrap();
        effects = if is_initiators_turn {
            responder.run(|e, ctx| e.handle_request(StreamId(7), addr(INITIATOR), message, ctx))
        } else {
            let purpose = StreamPurpose::DeltaSync(session_id.unwrap());
            initiator.run(|e, ctx| e.handle_response(purpose, addr(RESPONDER), message, ctx))
        };
        is_initiators_turn = !is_initiators_turn;
        if last {
            assert_matches!(effects[..], [StreamEffect::EndSession(_)]);
            break;
        }
    }
    responder.protocol.handle_stream_closed(StreamId(7));
    if cost.messages > breaks_after {
        let error = StreamFailure::Broken("cut".into());
        let purpose = StreamPurpose::DeltaSync(session_id.unwrap());
        initiator.run(|e, ctx| e.handle_stream_failure(purpose, addr(RESPONDER), &error, ctx));
    }
    assert!(initiator.is_idle() && responder.is_idle(), "both sessions are removed");
    cost
}

const NEVER: usize = usize::MAX;

/// Returns rows with different names and addresses, and with some tags.
fn rows(numbers: std::ops::Range<u32>) -> Vec<PeerRow> {
    let meta = Tags::from_pairs(["role=web", "zone=a"]).and_then(|tags| tags.encode()).unwrap();
    let row = |number: u32| {
        let [_, a, b, c] = number.to_be_bytes();
        PeerRow {
            node: NodeName::new(format!("host-{number:06}.example.net")).unwrap(),
            addr: SocketAddr::from(([10, a, b, c], 7946)),
            meta: meta.clone(),
            incarnation: Incarnation(1),
            state: PeerState::Alive,
            leaving: false,
            status_ltime: LamportTime(u64::from(number)),
            versions: Versions::OURS,
        }
    };
    numbers.map(row).collect()
}

/// Creates two members that have synchronized, with `others` other members in their tables.
fn pair(others: u32) -> (Side, Side) {
    let mut a = Side::new(INITIATOR, 1);
    let mut b = Side::new(RESPONDER, 2);
    a.merge(rows(0..others));
    b.merge(rows(0..others));
    delta_sync(&mut a, &mut b, NEVER);
    (a, b)
}

fn agree(a: &Side, b: &Side) -> bool {
    a.table.members.check_invariants();
    b.table.members.check_invariants();
    a.table.members.full_digest() == b.table.members.full_digest()
}

#[test]
fn sync_of_equal_tables_takes_few_bytes() {
    for others in [0, 10, 1_000, 10_000] {
        let (mut a, mut b) = pair(others);
        assert!(agree(&a, &b));
        let mut costs: Vec<Cost> = (0..40).map(|_| delta_sync(&mut a, &mut b, NEVER)).collect();
        costs.sort_by_key(|cost| cost.bytes);
        assert_eq!(costs[20].messages, 3);
        assert!(costs[20].bytes <= 400, "{others}: {:?}", costs[20]);
        // One in ten syncs compares the rows even if the digests are equal.
        let largest = &costs[39];
        assert!(largest.bytes > costs[20].bytes, "{largest:?}");
        assert!(largest.bytes < 400 + 4 * 256 + 100, "{largest:?}");
    }
}

#[test]
fn size_of_sync_is_proportional_to_the_differences() {
    for (differing, max_bytes) in [(1, 3_000), (10, 8_000), (100, 60_000), (1_000, 300_000)] {
        let (mut a, mut b) = pair(10_000);
        let mut changed = rows(0..10_000);
        for (side, half) in [(&mut a, 0), (&mut b, 1)] {
            let updates = changed.iter_mut().enumerate().filter(|(i, _)| i % (10_000 / differing) == 5);
            let updates = updates.filter(|(i, _)| i / (10_000 / differing) % 2 == half || differing == 1);
            let updates = updates.map(|(_, row)| PeerRow { incarnation: Incarnation(2), ..row.clone() });
            let updates = updates.collect();
            side.merge(updates);
            if differing == 1 {
                break;
            }
        }
        assert!(!agree(&a, &b));
        let cost = delta_sync(&mut a, &mut b, NEVER);
        assert!(agree(&a, &b), "{differing}");
        assert!(cost.bytes <= max_bytes, "{differing} differ: {cost:?}");
    }
}

#[test]
fn new_member_receives_all_rows_in_chunks_and_broadcasts_none() {
    let (_, mut b) = pair(5_000);
    let mut a = Side::new("newcomer", 3);
    a.table.broadcasts.take_all();
    let cost = delta_sync(&mut a, &mut b, NEVER);
    assert!(agree(&a, &b));
    assert_eq!(a.table.members.num_active(), 5_003);
    assert!(cost.messages > 40, "{cost:?}");
    assert!(a.table.broadcasts.is_empty());
    assert_eq!(b.table.members.num_active(), 5_003);
}

#[test]
fn merge_of_two_clusters_broadcasts_only_some_rows() {
    let mut a = Side::new(INITIATOR, 1);
    let mut b = Side::new(RESPONDER, 2);
    a.merge(rows(0..2_000));
    b.merge(rows(2_000..4_000));
    a.table.broadcasts.take_all();
    b.table.broadcasts.take_all();
    delta_sync(&mut a, &mut b, NEVER);
    assert!(agree(&a, &b));
    assert_eq!(a.table.members.num_active(), 4_002);
    for side in [&a, &b] {
        assert!((200..=256).contains(&side.table.broadcasts.len()), "{}", side.table.broadcasts.len());
    }
}

#[test]
fn interrupted_sync_keeps_all_received_rows() {
    let mut last = 0;
    for breaks_after in [0, 1, 2, 3, 5, 8, 13, 29] {
        let mut a = Side::new(INITIATOR, 1);
        let mut b = Side::new(RESPONDER, 2);
        a.merge(rows(0..1_000));
        b.merge(rows(700..3_000));
        delta_sync(&mut a, &mut b, breaks_after);
        let known = a.table.members.num_active() + b.table.members.num_active();
        assert!(known >= last, "after {breaks_after} messages");
        last = known;
        delta_sync(&mut a, &mut b, NEVER);
        assert!(agree(&a, &b));
        assert_eq!(a.table.members.num_active(), 3_002);
    }
    assert_eq!(last, 6_004);
}

/// For any two tables, a complete push/pull after the delta sync changes nothing.
#[test]
fn push_pull_after_delta_sync_changes_nothing() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let mut a = Side::new(INITIATOR, seed);
        let mut b = Side::new(RESPONDER, !seed);
        for side in [&mut a, &mut b] {
            for _ in 0..rng.usize(0..4) {
                let rows: Vec<PeerRow> = (0..rng.usize(0..30)).map(|_| any_row(&mut rng)).collect();
                side.merge(rows);
            }
        }
        if rng.bool() {
            b.now += Duration::from_secs(rng.u64(0..100));
            let now = b.now;
            let _ = b.table.apply_change(|members, effects| members.tick(now, effects));
        }
        let breaks_after = if rng.u8(0..4) == 0 { rng.usize(0..5) } else { NEVER };
        delta_sync(&mut a, &mut b, breaks_after);
        if breaks_after != NEVER {
            delta_sync(&mut a, &mut b, NEVER);
        }
        let before = (a.table.members.full_digest(), b.table.members.full_digest());
        b.merge(a.table.members.build_push_pull(false, EventHistory::default()).rows);
        a.merge(b.table.members.build_push_pull(false, EventHistory::default()).rows);
        let after = (a.table.members.full_digest(), b.table.members.full_digest());
        assert_eq!(before, after, "seed {seed}");
    }
}

fn any_row(rng: &mut Rng) -> PeerRow {
    let names = [INITIATOR, RESPONDER];
    let member_name = match rng.usize(0..14) {
        at @ 0..=1 => names[at].to_string(),
        at => format!("m{at}"),
    };
    let states = [PeerState::Alive, PeerState::Alive, PeerState::Suspect, PeerState::Dead, PeerState::Left];
    let tags = Tags::from_pairs([format!("v={}", rng.u8(0..2))]).and_then(|tags| tags.encode()).unwrap();
    PeerRow {
        meta: tags,
        leaving: rng.u8(0..5) == 0,
        status_ltime: LamportTime(rng.u64(0..5)),
        ..peer_row(&member_name, rng.u32(1..5), states[rng.usize(0..states.len())])
    }
}

#[test]
fn outdated_alive_row_is_corrected_by_the_tombstone() {
    let (mut a, mut b) = pair(50);
    let gone = rows(7..8).remove(0);
    b.merge(vec![PeerRow { state: PeerState::Left, ..gone.clone() }]);
    delta_sync(&mut a, &mut b, NEVER);
    assert!(!a.table.members.row(&gone.node).unwrap().is_active());
    assert!(agree(&a, &b));
}

#[test]
fn member_that_failed_here_and_left_there_counts_as_left() {
    let (mut a, mut b) = pair(50);
    let gone = rows(7..8).remove(0);
    for (side, state) in [(&mut a, "failed"), (&mut b, "left")] {
        let now = side.now;
        let from = if state == "left" { gone.node.clone() } else { name("x") };
        let dead = crate::wire::message::Dead { incarnation: Incarnation(1), node: gone.node.clone(), from };
        let _ = side.table.apply_change(|members, effects| members.mark_failed_or_left(&dead, now, effects));
    }
    assert!(agree(&a, &b), "the digests do not cover failed and left members");
    delta_sync(&mut a, &mut b, NEVER);
    assert_eq!(a.table.members.row(&gone.node).unwrap().status().as_str(), "left");
}

#[test]
fn events_are_sent_to_the_member_that_lacks_them() {
    let (mut a, mut b) = pair(5);
    let event = |ltime| UserEvent {
        ltime: LamportTime(ltime),
        name: "deploy".into(),
        payload: vec![1],
        coalesce: false,
        stamp: None,
    };
    a.event_history.events = vec![event(1).into()];
    b.event_history.events = vec![event(2).into()];
    delta_sync(&mut a, &mut b, NEVER);
    let times = |side: &Side| side.event_history.events.iter().map(|event| event.ltime.0).collect::<Vec<_>>();
    assert_eq!((times(&a), times(&b)), (vec![1, 2], vec![2, 1]));
}

/// The responder lists the initiator as left at an old address, and does not accept the new address yet. Without a
/// limit on corrections, the two members would keep correcting each other's row forever.
#[test]
fn rejected_address_change_does_not_cause_endless_corrections() {
    let mut a = Side::new(INITIATOR, 1);
    let mut b = Side::new(RESPONDER, 2);
    let former = PeerRow { node: name(INITIATOR), addr: addr("elsewhere"), ..rows(1..2).remove(0) };
    b.merge(vec![former.clone()]);
    b.merge(vec![PeerRow { state: PeerState::Left, ..former }]);
    let cost = delta_sync(&mut a, &mut b, NEVER);
    assert!(cost.messages < 10, "{cost:?}");
}

/// Any sequence of messages from a hostile member either continues or ends the sync, and all its memory is released.
#[test]
fn unexpected_messages_end_the_sync() {
    for seed in 0..150 {
        let mut rng = Rng::with_seed(seed);
        let (mut a, _) = pair(30);
        let mut ended = false;
        for _ in 0..20 {
            let message = match rng.u8(0..5) {
                0 => {
                    let mut effects = Vec::new();
                    let mut other = Side::new(RESPONDER, seed);
                    let to = Target::for_member(addr(INITIATOR), &Versions::OURS);
                    let members = &other.table.members;
                    let rng = &mut other.rng;
                    let sync = PendingSync::DeltaSync { node: name(INITIATOR), to, is_newcomer: false };
                    other.protocol.start_sync(sync, EventHistory::default(), members, rng, &mut effects);
                    let [StreamEffect::Connect { message, .. }] = &effects[..] else { panic!("{effects:?}") };
                    message.clone()
                }
                1 => StreamMessage::Delta(DeltaMessage::Ids(Ids {
                    buckets: vec![(rng.u8(..), vec![[rng.u8(..); 5]])],
                    rows: vec![any_row(&mut rng)],
                    event_history: None,
                })),
                2 | 3 => StreamMessage::Delta(DeltaMessage::Rows(Rows {
                    rows: vec![any_row(&mut rng)],
                    requested: vec![[rng.u8(..); 5]],
                    event_history: None,
                    last: rng.bool(),
                })),
                _ => StreamMessage::Delta(DeltaMessage::Done),
            };
            let effects = a.run(|e, ctx| e.handle_request(StreamId(3), addr(RESPONDER), message, ctx));
            assert!(effects.len() <= 2, "{effects:?}");
            ended |= effects.iter().any(|effect| matches!(effect, StreamEffect::EndSession(_)));
        }
        a.protocol.handle_stream_closed(StreamId(3));
        assert!(a.is_idle());
        assert!(ended, "seed {seed}");
    }
}

/// Returns the first message of a member with an empty table.
fn hello_with_empty_table() -> Hello {
    Hello {
        node: name("unknown"),
        full_digest: 1,
        digest: 1,
        force_compare: true,
        ltime: LamportTime(1),
        event_ltime: LamportTime(1),
        query_ltime: LamportTime(1),
        events_hash: 1,
        failed_hashes: Vec::new(),
        cluster: None,
    }
}

#[test]
fn lock_is_released_while_the_rows_of_a_message_are_merged() {
    let Side { mut table, mut protocol, now, mut rng, .. } = Side::new(RESPONDER, 2);
    let mut table = ContendedTable(&mut table, Vec::new());
    let mut effects = Vec::new();
    let ids = Ids { buckets: Vec::new(), rows: rows(0..1500), event_history: None };
    for message in [DeltaMessage::Hello(hello_with_empty_table()), DeltaMessage::Ids(ids)] {
        let message = StreamMessage::Delta(message);
        let output = &mut StreamOutput::default();
        let mut ctx = StreamContext { table: &mut table, now, rng: &mut rng, output, effects: &mut effects };
        protocol.handle_request(StreamId(1), addr("unknown"), message, &mut ctx);
        for effect in std::mem::take(&mut effects) {
            if let StreamEffect::StartSync(sync) = effect {
                protocol.start_sync(sync, EventHistory::default(), &table.members, &mut rng, &mut effects);
            }
        }
        while protocol.has_work() {
            protocol.process_sessions(&table.members, &mut rng, &mut effects);
        }
    }
    assert_eq!(table.1.len(), 2);
}

#[test]
fn memory_of_inbound_syncs_is_limited() {
    let mut side = Side::new(RESPONDER, 2);
    side.merge(rows(0..20_000));
    let mut ended = 0;
    for i in 0..60 {
        let hello = hello_with_empty_table();
        // The other member lacks all rows.
        let ids = Ids {
            buckets: (0..=255).map(|b| (b, Vec::new())).collect(),
            rows: Vec::new(),
            event_history: None,
        };
        for message in [DeltaMessage::Hello(hello), DeltaMessage::Ids(ids)] {
            let message = StreamMessage::Delta(message);
            let mut effects = Vec::new();
            let Side { table, protocol, now, rng, .. } = &mut side;
            let table = &mut &mut *table;
            let output = &mut StreamOutput::default();
            let mut ctx = StreamContext { table, now: *now, rng, output, effects: &mut effects };
            protocol.handle_request(StreamId(i), addr("unknown"), message, &mut ctx);
            for effect in std::mem::take(&mut effects) {
                match effect {
                    StreamEffect::StartSync(sync) => {
                        protocol.start_sync(sync, EventHistory::default(), &table.members, rng, &mut effects);
                    }
                    other => effects.push(other),
                }
            }
            while protocol.has_work() {
                protocol.process_sessions(&table.members, rng, &mut effects);
            }
            ended += effects.iter().filter(|effect| matches!(effect, StreamEffect::EndSession(_))).count();
        }
        let held: usize = side.protocol.sessions.values().map(DeltaSession::buffered_bytes).sum();
        assert!(held <= MAX_SESSION_BYTES, "{held}");
    }
    assert!(side.protocol.is_overloaded(), "the agent postpones further syncs");
    assert_eq!(side.protocol.sessions.len() + ended, 60);
    assert!((1..60).contains(&ended), "{ended}");
}
