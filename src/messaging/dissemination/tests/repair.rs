//! Tests of the repair: confirmations, retries and the comparison of digests.

use super::*;
use crate::membership::tests::{dead, suspect};
use crate::model::Tags;

#[test]
fn unconfirmed_broadcast_is_resent_to_more_and_more_neighbours() {
    let mut w = TestDisseminator::with_many(50);
    let next = neighbour(&w.member, Direction::Forward);
    let before = neighbour(&w.member, Direction::Backward);
    w.broadcast(event(1, "x"), None);
    let sent = w.run(MS(25));
    let offers: Vec<SocketAddr> = sent
        .iter()
        .filter(|(_, (_, m))| *m == [have(&event(1, "x"), false)])
        .map(|(_, (to, _))| *to)
        .collect();
    assert_eq!(BTreeSet::from_iter(offers), BTreeSet::from([addr(&next), addr(&before)]));
    w.receive(&before, vec![have(&event(1, "x"), false)]);
    let mut far = BTreeSet::new();
    for (at, (to, messages)) in w.run(Duration::from_secs(20)) {
        assert_eq!(messages, [have(&event(1, "x"), true), event(1, "x")], "after {at:?}");
        assert!(to != addr(&before) || at > MS(200), "sent again after the confirmation");
        far.insert(to);
    }
    assert!(far.contains(&addr(&next)) && far.len() >= 4, "{far:?}");
    assert_eq!(w.disseminator.next_deadline(), Moment::NEVER, "the retries do not end");
}

#[test]
fn each_kind_of_broadcast_gets_its_retries() {
    /// Function that changes the membership table, and returns the resulting broadcast.
    type Origin = fn(&mut TestMember) -> Message;
    fn alive_of(member: &TestMember, node: &str) -> Message {
        member.members.row(name(node)).unwrap().alive_message().into()
    }
    fn new_tags() -> Tags {
        Tags::from_pairs(["role=new"]).unwrap()
    }
    const OWN_TAGS: Origin = |m| {
        m.apply_rule(|members, now, effects| members.set_tags(new_tags(), now, effects).unwrap());
        alive_of(m, "me")
    };
    const OWN_REFUTATION: Origin = |m| {
        m.suspect("me", 5, "m1");
        alive_of(m, "me")
    };
    const TAGS: Origin = |m| {
        m.receive_message(Alive { meta: new_tags().encode().unwrap(), ..alive("m9", 6) }.into());
        alive_of(m, "m9")
    };
    const SAME_TAGS: Origin = |m| {
        m.alive("m9", 6);
        alive_of(m, "m9")
    };
    let refutation: Origin = |m| {
        m.suspect("m9", 5, "m1");
        SAME_TAGS(m)
    };
    let tags_of_suspect: Origin = |m| {
        m.suspect("m9", 5, "m1");
        TAGS(m)
    };
    let own_tags_after_refutation: Origin = |m| {
        OWN_REFUTATION(m);
        OWN_TAGS(m)
    };
    // Each pair describes a retry: the milliseconds since the announcement, and the total number of receivers on both
    // sides of the ring.
    let all = &[(50, 2), (100, 4), (200, 6), (400, 8), (800, 8), (1600, 8), (3200, 8)][..];
    let early = &all[..2];
    let early_and_late = &[(50, 2), (100, 4), (1600, 2), (3200, 2)][..];
    let none = &[][..];
    let table: [(&str, usize, Origin, Option<NotifyId>, _, _); 16] = [
        // case, members, message, waiting caller, retries, retries under a heavy load
        ("event", 50, |_| event(1, "x"), None, all, all),
        ("own leave", 50, |_| leave("me", 2).into(), Some(1), all, all),
        ("leave intent", 50, |_| leave("x", 2).into(), None, all, none),
        ("leave", 150, |_| dead("m9", 2, "m9").into(), None, all, none),
        ("failure", 50, |_| dead("m9", 2, "m1").into(), None, early, none),
        ("suspicion", 50, |_| suspect("m9", 2, "m1").into(), None, early, none),
        ("join", 50, |_| alive("x", 1).into(), None, early, none),
        ("tags", 50, TAGS, None, early, none),
        ("own tags", 50, OWN_TAGS, None, early_and_late, none),
        ("own tags in a large cluster", 150, OWN_TAGS, None, early_and_late, none),
        ("own tags after a refutation", 50, own_tags_after_refutation, None, early_and_late, none),
        ("own refutation", 50, OWN_REFUTATION, None, all, none),
        ("refutation", 50, refutation, None, all, none),
        ("refutation of an unknown accusation", 50, SAME_TAGS, None, all, none),
        ("tags of a suspect", 50, tags_of_suspect, None, all, none),
        ("refutation in a large cluster", 150, refutation, None, early, none),
    ];
    for (case, members, origin, notify_id, usual, under_heavy_load) in table {
        for (other_messages, expected) in [(0, usual), (1000, under_heavy_load)] {
            let mut w = TestDisseminator::with_many(members);
            (0..other_messages).for_each(|_| w.disseminator.load.record_message(members, w.member.now));
            let message = origin(&mut w.member);
            w.broadcast(message.clone(), notify_id);
            let sent = w.run(MS(20_000));
            let times_of = |wanted: &[Message]| -> Vec<Duration> {
                sent.iter().filter(|(_, (_, messages))| messages == wanted).map(|(at, _)| *at).collect()
            };
            let announced_at = times_of(&[have(&message, false)])[0];
            let retries: Vec<(u128, usize)> = times_of(&[have(&message, true), message])
                .chunk_by(|a, b| a == b)
                .map(|same| ((same[0] - announced_at).as_millis(), same.len()))
                .collect();
            assert_eq!(retries, expected, "{case}, after {other_messages} other messages");
        }
    }
}

#[test]
fn steady_membership_messages_below_a_heavy_load_get_only_their_early_retries() {
    for members in [10, 500] {
        let mut w = TestDisseminator::with_many(members);
        let is_alive = |message: &&Message| matches!(message, Message::Membership(_));
        let mut resends = 0;
        for number in 0..100 {
            w.broadcast(alive(&format!("x{number}"), 1).into(), None);
            resends += w.run(MS(200)).iter().flat_map(|(_, (_, messages))| messages).filter(is_alive).count();
        }
        assert_eq!(resends, 100 * 6, "{members} members");
    }
}

#[test]
fn events_that_are_too_old_for_all_members_are_not_resent() {
    let x = event(1, "x");
    let mut w = TestDisseminator::with_many(50);
    w.receive("m1", vec![x.clone()]);
    w.clocks[0] = LamportTime(1 << 20);
    let sent = w.run(Duration::from_secs(20));
    let repairs = |(_, (_, messages)): &&(_, Sent)| {
        !matches!(messages[0], Message::Dissemination(DisseminationMessage::Forward(_)))
    };
    assert_eq!(sent.iter().filter(repairs).count(), 0, "{sent:?}");
    assert!(w.receive("m1", vec![IWant { ids: vec![id(&x)] }.into()]).1.is_empty());
}

#[test]
fn missing_broadcast_is_requested_and_resent() {
    let x = event(1, "x");
    let mut w = TestDisseminator::with_many(50);
    let (_, sent) = w.receive("m1", vec![have(&x, false)]);
    assert_eq!(sent, [(addr("m1"), vec![IWant { ids: vec![id(&x)] }.into()])]);
    assert!(w.receive("m2", vec![have(&x, false)]).1.is_empty(), "requested twice");
    let (delivered, sent) = w.receive("m1", vec![x.clone()]);
    assert_eq!((delivered, sent), (vec![x.clone()], vec![]), "a resent broadcast starts a tree broadcast");
    assert_eq!(w.tick().len(), 2, "not announced to both neighbours at once");
    let (_, sent) = w.receive("m3", vec![IWant { ids: vec![id(&x)] }.into()]);
    assert_eq!(sent, [(addr("m3"), vec![x.clone()])]);
    let (_, sent) = w.receive("m3", vec![have(&x, true)]);
    assert_eq!(sent, [(addr("m3"), vec![have(&x, false)])], "no response to a request for confirmation");
    let (_, sent) = w.receive("m3", vec![IdRequest { max_ids: 9 }.into()]);
    assert_eq!(sent, [(addr("m3"), vec![have(&x, false)])]);
    assert!(
        w.receive("nobody", vec![IdRequest { max_ids: 9 }.into()]).1.is_empty(),
        "unknown senders get no ids"
    );
}

#[test]
fn sender_is_notified_when_both_neighbours_have_confirmed() {
    let mut w = TestDisseminator::with_many(50);
    let sides = [Direction::Forward, Direction::Backward].map(|side| neighbour(&w.member, side));
    let x: Message = leave("me", 9).into();
    let sent = w.broadcast(x.clone(), Some(7));
    for side in &sides {
        assert!(
            sent.contains(&(addr(side), vec![have(&x, true), x.clone()])),
            "{side} gets no immediate request for confirmation"
        );
        assert!(w.disseminator.take_finished().is_empty());
        w.receive(side, vec![have(&x, false)]);
    }
    assert_eq!(w.disseminator.take_finished(), [7]);
    let mut alone = TestDisseminator::new(TestMember::alone());
    alone.broadcast(x, Some(8));
    assert_eq!(alone.disseminator.take_finished(), [8]);
}

#[test]
fn sender_stops_waiting_for_a_silent_neighbour_only_if_another_member_has_confirmed() {
    for has_confirmer in [true, false] {
        let mut w = TestDisseminator::new(TestMember::with(&["silent", "other"]));
        let x: Message = leave("me", 9).into();
        w.broadcast(x.clone(), Some(7));
        if has_confirmer {
            w.receive("other", vec![have(&x, false)]);
        }
        w.run(MS(700));
        assert!(w.disseminator.take_finished().is_empty(), "a distant neighbour gets no time to confirm");
        w.run(MS(700));
        assert_eq!(w.disseminator.take_finished() == [7], has_confirmer);
    }
}

#[test]
fn replaced_and_outdated_membership_messages_are_not_resent() {
    let old: Message = alive("m9", 4).into();
    let new: Message = alive("m9", 5).into();
    let mut w = TestDisseminator::with_many(50);
    w.broadcast(old.clone(), None);
    w.broadcast(new.clone(), None);
    let request = |message: &Message| vec![IWant { ids: vec![id(message)] }.into()];
    assert!(w.receive("m1", request(&old)).1.is_empty());
    assert_eq!(w.receive("m1", request(&new)).1, [(addr("m1"), vec![new.clone()])]);
    w.member.now += Duration::from_secs(5);
    assert!(w.receive("m1", request(&new)).1.is_empty());
}

#[test]
fn different_digests_cause_a_comparison_of_ids_once_per_second() {
    let mut w = TestDisseminator::with_many(50);
    assert_eq!(w.disseminator.digests([LamportTime::ZERO; 2]).next(), None);
    w.broadcast(event(4, "x"), None);
    w.member.now += Duration::from_secs(1);
    w.tick();
    let digest = w.disseminator.digests([LamportTime::ZERO; 2]).find_map(|digests| digests.events).unwrap();
    assert_eq!((digest.to, digest.ids), (LamportTime(4), id(&event(4, "x"))));
    let other = BroadcastDigest { ids: 7, ..digest };
    let received = |digest| vec![Digests { events: Some(digest), queries: None }.into()];
    assert!(w.receive("m1", received(digest)).1.is_empty());
    let compares_ids = |w: &mut TestDisseminator| {
        let sent = w.receive("m1", received(other)).1;
        let asks = |m: &[Message]| matches!(m, [Message::Dissemination(DisseminationMessage::IdRequest(_))]);
        let offers =
            |m: &[Message]| *m == [IHave { ids: vec![id(&event(4, "x"))], wants_response: false }.into()];
        matches!(&sent[..], [(_, ask), (_, offer)] if asks(ask) && offers(offer))
    };
    assert!(compares_ids(&mut w));
    assert!(w.receive("m2", received(other)).1.is_empty(), "more than one comparison per second");
    w.member.now += Duration::from_secs(1);
    assert!(compares_ids(&mut w));
    // A digest that covers Lamport times from before this member joined is not compared.
    let earlier = BroadcastDigest { from: LamportTime::ZERO, ..other };
    w.disseminator.store.raise_digest_floor([LamportTime(3); 2]);
    w.member.now += Duration::from_secs(1);
    assert!(w.receive("m1", received(earlier)).1.is_empty());
}
