//! Tests of the repair: confirmations, retries and the comparison of digests.

use super::*;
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
fn membership_message_gets_few_retries_unless_it_is_a_leave() {
    let count_resends = |message: Message, notify_id| {
        let mut w = TestDisseminator::with_many(50);
        w.broadcast(message.clone(), notify_id);
        w.run(MS(20_000)).iter().filter(|(_, (_, messages))| messages.contains(&message)).count()
    };
    assert_eq!(count_resends(alive("x", 1).into(), None), 6);
    assert!(count_resends(leave("me", 2).into(), Some(1)) > 30);
    assert!(count_resends(leave("x", 2).into(), None) > 30);
    assert!(count_resends(event(1, "x"), None) > 30);
}

#[test]
fn refutation_keeps_its_retries_in_a_small_cluster() {
    type Step = fn(&mut TestMember);
    fn tagged(incarnation: u32) -> Alive {
        Alive { meta: new_tags().encode().unwrap(), ..alive("m9", incarnation) }
    }
    fn new_tags() -> Tags {
        Tags::from_pairs(["role=new"]).unwrap()
    }
    let accuse_me: Step = |m| m.suspect("me", 5, "m1");
    let accuse_other: Step = |m| m.suspect("m9", 5, "m1");
    let tag_me: Step =
        |m| m.apply_rule(|members, now, effects| members.set_tags(new_tags(), now, effects).unwrap());
    let tag_other: Step = |m| m.receive_message(tagged(6).into());
    let raise_other: Step = |m| m.alive("m9", 6);
    for (case, members, sender, steps, keeps_retries) in [
        ("own refutation", 50, "me", vec![accuse_me], true),
        ("own tags after a refutation", 50, "me", vec![accuse_me, tag_me], false),
        ("refutation", 50, "m9", vec![accuse_other, raise_other], true),
        ("refutation of an unknown accusation", 50, "m9", vec![raise_other], true),
        ("tags", 50, "m9", vec![tag_other], false),
        ("tags of a suspect", 50, "m9", vec![accuse_other, tag_other], true),
        ("refutation in a large cluster", 150, "m9", vec![accuse_other, raise_other], false),
    ] {
        let mut w = TestDisseminator::with_many(members);
        steps.iter().for_each(|step| step(&mut w.member));
        let message = Message::from(w.member.members.row(name(sender)).unwrap().alive_message());
        w.broadcast(message.clone(), None);
        let resends =
            w.run(MS(20_000)).iter().filter(|(_, (_, messages))| messages.contains(&message)).count();
        assert!(if keeps_retries { resends > 30 } else { resends == 6 }, "{case}: {resends}");
    }
}

#[test]
fn only_a_large_cluster_limits_the_retries_below_a_heavy_load() {
    // Without a limit, each of the 100 messages is resent six times.
    for (members, expected) in [(10, 590..=600), (500, 32..=2 * (32 + 20))] {
        let mut w = TestDisseminator::with_many(members);
        let is_alive = |message: &&Message| matches!(message, Message::Membership(_));
        let mut resends = 0;
        for number in 0..100 {
            w.broadcast(alive(&format!("x{number}"), 1).into(), None);
            resends += w.run(MS(200)).iter().flat_map(|(_, (_, messages))| messages).filter(is_alive).count();
        }
        assert!(expected.contains(&resends), "{members} members: {resends}");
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
    // The digest begins before this member joined, so the two cannot be compared here.
    let earlier = BroadcastDigest { from: LamportTime::ZERO, ..other };
    w.disseminator.store.raise_digest_floor([LamportTime(3); 2]);
    w.member.now += Duration::from_secs(1);
    assert!(w.receive("m1", received(earlier)).1.is_empty());
}
