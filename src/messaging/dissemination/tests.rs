//! Tests of the dissemination rules in virtual time. Most of them examine the datagrams of a single member.

mod query_ages;
mod repair;

use super::tree::FANOUT;
use super::*;
use crate::membership::tests::{MS, TestMember, addr, alive, leave, name, suspect};
use crate::membership::{Config, Direction, Profile, REPAIR_RING, neighbours, ring_position};
use crate::model::{LamportTime, UserEvent, Versions};
use crate::wire::message::{Alive, BroadcastDigest, Digests, IHave, IWant, IdRequest};
use crate::wire::{Dialect, datagram, decode, encode};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// A member with its [`Disseminator`].
struct TestDisseminator {
    member: TestMember,
    disseminator: Disseminator,
    /// Lamport clocks for events and for queries.
    clocks: [LamportTime; 2],
}

/// The receiver of a datagram and the messages in it.
type Sent = (SocketAddr, Vec<Message>);

impl TestDisseminator {
    fn new(member: TestMember) -> TestDisseminator {
        TestDisseminator { member, disseminator: Disseminator::default(), clocks: [LamportTime(1); 2] }
    }

    /// Creates a member in a cluster with `n` others.
    fn with_many(n: usize) -> TestDisseminator {
        let mut disseminator = TestDisseminator::new(TestMember::with_many(n));
        disseminator.tick();
        disseminator
    }

    fn run_rule<T>(
        &mut self,
        rule: impl FnOnce(&mut Disseminator, &mut DisseminationContext) -> T,
    ) -> (T, Vec<Sent>) {
        let mut out = Vec::new();
        let TestMember { members, now, rng, .. } = &mut self.member;
        let clocks = self.clocks;
        let mut ctx = DisseminationContext { members, clocks, now: *now, rng, out: &mut out };
        let result = rule(&mut self.disseminator, &mut ctx);
        let budget = self.member.members.config().datagram_budget;
        assert!(out.iter().all(|sent| sent.bytes.len() <= budget), "a datagram exceeds the size limit");
        let sent = out.iter().map(|sent| (sent.to.addr, messages(&sent.bytes))).collect();
        (result, sent)
    }

    /// Broadcasts a message. Returns the datagrams that are sent immediately.
    fn broadcast(&mut self, message: Message, notify_id: Option<NotifyId>) -> Vec<Sent> {
        let (_, mut sent) =
            self.run_rule(|disseminator, ctx| disseminator.broadcast([(message, notify_id)], ctx));
        sent.extend(self.tick());
        sent
    }

    fn tick(&mut self) -> Vec<Sent> {
        self.run_rule(|disseminator, ctx| disseminator.tick(ctx)).1
    }

    fn read(&self, messages: Vec<Message>) -> ReceivedPacket {
        let mut packet = ReceivedPacket::default();
        for message in messages {
            self.disseminator.decode_into_packet(&encode(Dialect::Native, &message), &mut packet).unwrap();
        }
        packet
    }

    /// Handles a datagram from a member. Returns the messages for other components, and the datagrams that are sent
    /// immediately.
    fn receive(&mut self, from: &str, messages: Vec<Message>) -> (Vec<Message>, Vec<Sent>) {
        let packet = self.read(messages);
        self.run_rule(|disseminator, ctx| disseminator.handle_packet(addr(from), packet, ctx))
    }

    /// Runs all timers up to the time `until`. Returns the datagrams that are sent, with their times.
    fn run(&mut self, until: Duration) -> Vec<(Duration, Sent)> {
        let start = self.member.now;
        let mut all = Vec::new();
        for _ in 0..10_000 {
            let at = self.disseminator.next_deadline();
            if at > start + until {
                return all;
            }
            self.member.now = self.member.now.max(at);
            let now = self.member.now.since(start);
            all.extend(self.tick().into_iter().map(|sent| (now, sent)));
        }
        panic!("the timers never stop");
    }
}

fn messages(bytes: &[u8]) -> Vec<Message> {
    datagram::split_datagram(bytes).unwrap().into_iter().map(|part| decode(part).unwrap()).collect()
}

fn event(ltime: u64, payload: &str) -> Message {
    let name = "deploy".into();
    let payload = payload.into();
    UserEvent { ltime: LamportTime(ltime), name, payload, coalesce: false, stamp: None }.into()
}

fn id(message: &Message) -> BroadcastId {
    broadcast_id_of(&EncodedMessage::new(message.clone()))
}

fn forward(ring: u8, end: u64) -> Message {
    Forward { ring, end }.into()
}

fn have(message: &Message, wants_response: bool) -> Message {
    IHave { ids: vec![id(message)], wants_response }.into()
}

/// Returns the receivers of tree broadcasts, with the ring and the end of their ranges.
fn forwarded(sent: &[Sent]) -> Vec<(SocketAddr, u8, u64)> {
    let head = |(to, messages): &Sent| match messages.first() {
        Some(Message::Dissemination(DisseminationMessage::Forward(Forward { ring, end }))) => {
            Some((*to, *ring, *end))
        }
        _ => None,
    };
    sent.iter().filter_map(head).collect()
}

/// Returns the nearest neighbour of `me` on the repair ring in one direction.
fn neighbour(member: &TestMember, direction: Direction) -> String {
    let at = ring_position(&name("me"), REPAIR_RING);
    let ring = member.members.rings().repair_ring();
    neighbours(ring, at, direction).next().map(|(_, name)| name.to_string()).unwrap()
}

#[test]
fn small_cluster_is_reached_directly_and_large_one_by_ranges() {
    let mut few = TestDisseminator::with_many(MAX_DIRECT_RING_SIZE - 1);
    let sent = few.broadcast(event(1, "x"), None);
    let reached: BTreeSet<SocketAddr> = forwarded(&sent).iter().map(|(to, ..)| *to).collect();
    assert_eq!((sent.len(), reached.len()), (MAX_DIRECT_RING_SIZE - 1, MAX_DIRECT_RING_SIZE - 1));
    let mut many = TestDisseminator::with_many(99);
    let sent = forwarded(&many.broadcast(event(1, "x"), None));
    assert!((1..=FANOUT).contains(&sent.len()) && sent.iter().all(|(_, ring, _)| *ring == 0), "{sent:?}");
}

#[test]
fn broadcasts_in_quick_succession_share_datagrams() {
    let mut many = TestDisseminator::with_many(99);
    let at_once = forwarded(&many.broadcast(event(1, "0"), None)).len();
    let start = many.member.now;
    let mut later = Vec::new();
    for i in 1..30 {
        later.extend(many.run(MS(9)));
        many.member.now = start + MS(10 * i);
        later
            .extend(many.broadcast(event(1 + i, &i.to_string()), None).into_iter().map(|sent| (MS(0), sent)));
    }
    later.extend(many.run(MS(300)));
    let later = later.iter().filter(|(_, sent)| !forwarded(std::slice::from_ref(sent)).is_empty()).count();
    assert!((1..=FANOUT).contains(&at_once));
    // Within 290 ms, the rate limit allows three more tree broadcasts without delay, and then one every 50 ms.
    assert!((7 * at_once..=9 * at_once).contains(&later), "{later} after {at_once}");
}

/// If the broadcasts were announced earlier, the neighbours would request them and forward them one by one.
#[test]
fn broadcasts_are_announced_only_after_their_tree_broadcast_has_started() {
    let mut many = TestDisseminator::with_many(99);
    for i in 1..=5 {
        many.broadcast(event(i, &i.to_string()), None);
    }
    let sent = many.run(MS(49));
    let offered = sent.iter().flat_map(|(_, (_, messages))| messages).filter_map(|message| match message {
        Message::Dissemination(DisseminationMessage::IHave(have)) => Some(have.ids.len()),
        _ => None,
    });
    assert_eq!(offered.collect::<Vec<_>>(), [4, 4], "the fifth tree broadcast starts later");
}

#[test]
fn announcement_may_be_early_if_the_member_is_awake() {
    let mut many = TestDisseminator::with_many(99);
    many.broadcast(event(1, "x"), None);
    let wait = many.disseminator.next_deadline().since(many.member.now);
    assert!(many.tick().is_empty(), "the announcement is not due yet");
    many.member.now += wait - MS(9);
    assert_eq!(many.tick().len(), 2, "both neighbours");
}

#[test]
fn messages_of_one_datagram_are_forwarded_in_one_datagram() {
    let mut many = TestDisseminator::with_many(99);
    let end = ring_position(&name("me"), 0);
    let to_all = forward(0, end);
    let events = (0..5).map(|i| event(1, &i.to_string()));
    let (_, sent) = many.receive("m5", std::iter::once(to_all.clone()).chain(events).collect());
    assert!(forwarded(&sent).len() > 4 && sent.iter().all(|(_, messages)| messages.len() == 6), "{sent:?}");
    // Membership messages are forwarded once the table has accepted them.
    let (delivered, sent) = many.receive("m6", vec![to_all, alive("x1", 1).into(), alive("x2", 1).into()]);
    assert_eq!((delivered.len(), sent.len()), (2, 0));
    let ((), sent) = many.run_rule(|disseminator, ctx| {
        disseminator.broadcast(delivered.into_iter().map(|message| (message, None)), ctx)
    });
    assert!(forwarded(&sent).len() > 4 && sent.iter().all(|(_, messages)| messages.len() == 3), "{sent:?}");
}

#[test]
fn alive_message_is_forwarded_once_even_if_the_table_has_the_member_already() {
    let mut many = TestDisseminator::with_many(99);
    let to_all = forward(0, ring_position(&name("me"), 0));
    let (delivered, sent) = many.receive("m5", vec![to_all.clone(), alive("m7", 1).into()]);
    assert!(delivered.is_empty() && forwarded(&sent).len() > 4, "{delivered:?}, {sent:?}");
    let (_, sent) = many.receive("m6", vec![to_all, alive("m7", 1).into()]);
    assert!(sent.is_empty(), "forwarded twice");
}

#[test]
fn many_membership_messages_are_gossiped_and_announced_once() {
    let mut many = TestDisseminator::with_many(99);
    let count = |sent: &[(Duration, Sent)]| {
        sent.iter().map(|(_, sent)| forwarded(std::slice::from_ref(sent)).len()).sum::<usize>()
    };
    let start = many.member.now;
    // The limit of 5,000 messages per second is divided among a hundred members.
    let hundreds = (0..200).map(|i| (alive(&format!("x{i}"), 1).into(), None));
    let ((), sent) = many.run_rule(|disseminator, ctx| disseminator.broadcast(hundreds, ctx));
    let later = many.run(MS(4000));
    assert!(sent.is_empty() && count(&later) == 0, "{later:?}");
    assert_eq!(many.disseminator.take_gossip_broadcasts().len(), 200);
    // The messages are announced once to both neighbours.
    assert!(later.len() <= 4 && later.iter().all(|(_, (_, messages))| messages.len() == 1), "{later:?}");
    // Events still use tree broadcast under heavy load. Membership messages use it again after five seconds.
    many.member.now = start + MS(4800);
    assert!(forwarded(&many.broadcast(alive("early", 1).into(), None)).is_empty());
    assert!(!forwarded(&many.broadcast(event(1, "x"), None)).is_empty());
    many.member.now = start + MS(5000);
    assert!(!forwarded(&many.broadcast(alive("late", 1).into(), None)).is_empty());
    // Intents are gossiped as well while there are too many of them.
    many.disseminator.take_gossip_broadcasts();
    let hundreds = (0..200).map(|i| (leave(&format!("x{i}"), 2).into(), None));
    many.run_rule(|disseminator, ctx| disseminator.broadcast(hundreds, ctx));
    let gossiped = many.disseminator.take_gossip_broadcasts().len();
    assert!((140..160).contains(&gossiped), "{gossiped}");
}

/// Simulates a tree broadcast from `m0`. Returns how often each member receives it.
fn reached(n: usize, suspected: &[usize]) -> BTreeMap<String, usize> {
    let mut members = BTreeMap::new();
    let names: Vec<String> = (0..n).map(|i| format!("m{i}")).collect();
    let new_member = |who: &str| {
        let mut b = TestMember::named(who, Config::for_profile(Profile::Lan));
        names.iter().filter(|other| **other != who).for_each(|other| b.alive(other, 1));
        for i in suspected {
            b.receive(&names[0], vec![suspect(&names[*i], 1, &names[0]).into()]);
        }
        b.clear_effects();
        b
    };
    let mut times: BTreeMap<String, usize> = BTreeMap::new();
    let mut waiting = vec![(names[0].clone(), ring_position(&name(&names[0]), TREE_RING))];
    while let Some((who, end)) = waiting.pop() {
        let b = members.entry(who.clone()).or_insert_with(|| new_member(&who));
        for child in split_range(&b.members, end) {
            *times.entry(child.row.name.to_string()).or_default() += 1;
            waiting.push((child.row.name.to_string(), child.end));
        }
        assert!(times.len() <= n, "unknown members are reached");
    }
    times
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn tree_broadcast_reaches_each_member_exactly_once(n in 2usize..60, suspected in proptest::collection::vec(1usize..60, 0..4)) {
        let suspected: Vec<usize> = suspected.into_iter().filter(|i| *i < n).collect();
        let times = reached(n, &suspected);
        prop_assert_eq!(times.len(), n - 1, "{:?}", times);
        prop_assert!(times.values().all(|times| *times == 1), "{:?}", times);
    }

    #[test]
    fn number_of_datagrams_caused_by_any_input_is_limited(
        parts in proptest::collection::vec((any::<u8>(), any::<u64>()), 1..20),
        ids in proptest::collection::vec(any::<u64>(), 0..40),
        from in 0usize..60,
    ) {
        let mut w = TestDisseminator::with_many(50);
        let mut sent = 0;
        for (ring, end) in &parts {
            let (_, now) = w.receive(&format!("m{from}"), vec![forward(*ring, *end), event(2, "x")]);
            sent += forwarded(&now).len();
        }
        prop_assert!(sent <= FANOUT, "{} datagrams", sent);
        let asked = vec![
            IHave { ids: ids.clone(), wants_response: true }.into(),
            IWant { ids }.into(),
            IdRequest { max_ids: u32::MAX }.into(),
        ];
        let responses = w.receive(&format!("m{from}"), asked).1.len();
        prop_assert!(responses <= 6, "{} responses", responses);
    }
}

#[test]
fn broadcast_is_forwarded_and_delivered_once() {
    let mut w = TestDisseminator::with_many(50);
    let me = |ring| ring_position(&name("me"), ring);
    let (delivered, sent) = w.receive("m1", vec![forward(0, me(0)), event(3, "x")]);
    assert_eq!(delivered, [event(3, "x")]);
    assert!((2..=FANOUT).contains(&forwarded(&sent).len()));
    let (delivered, sent) = w.receive("m2", vec![forward(0, me(0)), event(3, "x")]);
    assert!(delivered.is_empty() && sent.is_empty(), "{sent:?}");
    // A copy on another ring is a duplicate too.
    let (delivered, sent) = w.receive("m3", vec![forward(1, me(1)), event(3, "x")]);
    assert!(delivered.is_empty() && sent.is_empty(), "{sent:?}");
    // Broadcasts that were first received too long ago are not forwarded.
    let mut w = TestDisseminator::with_many(50);
    w.receive("m1", vec![event(3, "x")]);
    w.member.now += FORWARD_WINDOW;
    let (_, sent) = w.receive("m2", vec![forward(0, me(0)), event(3, "x")]);
    assert!(forwarded(&sent).is_empty(), "{sent:?}");
}

#[test]
fn broadcasts_from_unknown_senders_and_implausible_ones_are_not_forwarded() {
    let mut w = TestDisseminator::with_many(50);
    let everyone = forward(0, ring_position(&name("me"), 0));
    let (delivered, sent) = w.receive("nobody", vec![everyone.clone(), event(3, "x")]);
    assert_eq!((delivered.len(), forwarded(&sent).len()), (1, 0));
    let (delivered, sent) = w.receive("m1", vec![everyone.clone(), event(u64::MAX, "x")]);
    assert_eq!((delivered.len(), sent.len()), (1, 0), "the event protocol has to report the reason");
    // Membership messages are forwarded only when the table accepts them.
    let leave: Message = leave("m9", 7).into();
    let (delivered, sent) = w.receive("m1", vec![everyone, leave.clone()]);
    assert_eq!((delivered.len(), sent.len()), (1, 0));
    let (_, sent) = w.run_rule(|disseminator, ctx| disseminator.broadcast([(leave, None)], ctx));
    assert!(forwarded(&sent).len() >= 2, "{sent:?}");
}

#[test]
fn members_without_tree_broadcast_get_two_copies_from_three_members() {
    let mut senders: BTreeMap<SocketAddr, BTreeMap<String, usize>> = BTreeMap::new();
    let names: Vec<String> = (0..20).map(|i| format!("m{i}")).collect();
    for me in &names {
        let mut member = TestMember::named(me, Config::for_profile(Profile::Lan));
        names.iter().filter(|other| *other != me).for_each(|other| member.alive(other, 1));
        for i in 0..6 {
            let old = format!("old{i}");
            member.receive(
                &old,
                vec![Alive { versions: Versions::WITHOUT_NATIVE_DIALECT, ..alive(&old, 1) }.into()],
            );
        }
        member.clear_effects();
        let mut w = TestDisseminator::new(member);
        let from = if me == "m0" { "m1" } else { "m0" };
        w.receive(from, vec![forward(0, ring_position(&name(me), 0).wrapping_add(1)), event(2, "x")]);
        for (_, (to, messages)) in w.run(MS(450)) {
            if (0..6).any(|i| to == addr(&format!("old{i}"))) {
                assert_eq!(messages, [event(2, "x")], "members without tree broadcast get other messages");
                *senders.entry(to).or_default().entry(me.clone()).or_default() += 1;
            }
        }
    }
    assert_eq!(senders.len(), 6);
    for (who, senders) in senders {
        assert_eq!(senders.values().copied().collect::<Vec<_>>(), [2, 2, 2], "{who}: {senders:?}");
    }
}

#[test]
fn broadcasts_are_gossiped_if_few_members_support_tree_broadcast() {
    let mut w = TestDisseminator::new(TestMember::without_tree_broadcast(5));
    assert!(w.broadcast(event(1, "x"), Some(3)).is_empty());
    let queued: Vec<_> = w
        .disseminator
        .take_gossip_broadcasts()
        .into_iter()
        .map(|(broadcast, notify_id)| (broadcast.message().clone(), notify_id))
        .collect();
    assert_eq!(queued, [(event(1, "x"), Some(3))]);
    let (delivered, sent) = w.receive("m1", vec![event(2, "y")]);
    assert_eq!((delivered.len(), sent.len(), w.disseminator.take_gossip_broadcasts().len()), (1, 0, 1));
}

#[test]
fn responses_to_id_requests_are_rate_limited() {
    let mut w = TestDisseminator::with_many(10);
    w.broadcast(event(2, "x"), None);
    let mut responses = || {
        let ask = || Message::from(IdRequest { max_ids: u32::MAX });
        (0..1000).filter(|_| !w.receive("m1", vec![ask()]).1.is_empty()).count()
    };
    let count = responses();
    assert!((100..200).contains(&count), "{count}");
}

/// A forged message or a cluster merge can raise a member's Lamport clock far ahead. Unless the other members adopt
/// that clock, the member rejects all their messages as too old.
#[test]
fn clock_that_is_far_ahead_is_announced_and_adopted() {
    let mut w = TestDisseminator::with_many(50);
    let far = [LamportTime(40_000), LamportTime(3)];
    let digests = w.disseminator.digests(far).next().unwrap();
    assert_eq!(digests.events, Some(BroadcastDigest { from: far[0], ..BroadcastDigest::default() }));
    assert_eq!(digests.queries, None);
    assert!(w.receive("m1", vec![digests.into()]).1.is_empty());
    let ahead = w.disseminator.take_clocks_ahead().expect("the announced clock is far ahead");
    assert_eq!([ahead.event_ltime, ahead.query_ltime], [far[0], LamportTime::ZERO]);
    let received = BroadcastDigest { from: LamportTime(1), to: LamportTime(40_000), ids: 7 };
    w.receive("m1", vec![Digests { events: Some(received), queries: None }.into()]);
    assert_eq!(
        w.disseminator.take_clocks_ahead().map(|ahead| ahead.event_ltime),
        Some(received.to.next()),
        "the clock follows from the digest"
    );
    assert_eq!(
        w.disseminator.digests([LamportTime(500); 2]).next(),
        None,
        "a clock that is slightly ahead is announced"
    );
    // The regular digest is sent as well.
    w.broadcast(event(4, "x"), None);
    w.member.now += Duration::from_secs(1);
    w.tick();
    assert_eq!(
        w.disseminator.digests(far).map(|digests| digests.events.unwrap().to.0).collect::<Vec<_>>(),
        [4, 0]
    );
}

/// A stopping agent announces protocol versions without tree broadcast, and so no longer appears on its own copy of the
/// rings.
#[test]
fn stopping_agent_still_announces_broadcasts_to_its_neighbours() {
    for others in 0..=3 {
        let mut sender = TestDisseminator::with_many(others);
        sender.run_rule(|disseminator, ctx| disseminator.broadcast([(event(1, "pending"), None)], ctx));
        let TestMember { members, now, rng, .. } = &mut sender.member;
        members.announce_shutdown(*now, rng, &mut Default::default());
        let message = event(2, "last");
        let mut sent = sender.broadcast(message.clone(), None);
        sent.extend(sender.run(Duration::from_secs(5)).into_iter().map(|(_, sent)| sent));
        let is_announcement = |sent: &Message| matches!(sent, Message::Dissemination(DisseminationMessage::IHave(have)) if have.ids.contains(&id(&message)));
        let announced = sent.iter().filter(|(_, messages)| messages.iter().any(is_announcement));
        let receivers: BTreeSet<SocketAddr> = announced.map(|(to, _)| *to).collect();
        assert!(receivers.len() >= others.min(2), "{others} other members: {sent:?}");
    }
}
