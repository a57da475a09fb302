//! Tests of the limits and digests of the store.

use super::*;
use crate::model::UserEvent;
use crate::wire::message::JoinIntent;

fn event(ltime: u64, payload: u32) -> Message {
    let payload = payload.to_le_bytes().into();
    UserEvent { ltime: LamportTime(ltime), name: "e".into(), payload, coalesce: false, stamp: None }.into()
}

#[test]
fn number_of_stored_ids_is_limited() {
    for per_time in [1, 1_000, 1_000_000] {
        let mut store = Store::default();
        for i in 0..100_000 {
            store.record_seen_id(i, &event(1 + i / per_time, 0), Moment::ZERO);
        }
        let seen = &store.seen[LamportKind::Events as usize];
        assert_eq!((seen.by_time.len(), seen.ids.len()), (MAX_SEEN, MAX_SEEN));
        assert!(seen.ids.capacity() < 2 * MAX_SEEN && seen.by_time.capacity() < 2 * MAX_SEEN);
        assert!(store.has_seen(99_999) && !store.has_seen(0));
        let is_plausible =
            |ltime| store.is_plausible(&event(ltime, 1), [LamportTime(1); 2], LamportTime(1 << 40));
        assert!(!is_plausible(1) && is_plausible(100_000), "duplicates must be detectable");
        assert!(store.settling.len() <= 2, "{}", store.settling.len());
    }
}

#[test]
fn memory_for_many_small_broadcasts_is_limited_and_released() {
    let mut store = Store::default();
    for i in 0..20_000 {
        let broadcast = EncodedMessage::new(event(1, i));
        store.insert(
            broadcast_id_of(&broadcast),
            StoredBroadcast::new(broadcast, ReceivedVia::OffTree, Moment::ZERO),
        );
    }
    assert!(store.bytes <= MAX_BYTES && store.len() > 3_000, "{} items", store.len());
    assert_eq!(store.next_deadline(), Moment::ZERO + MESSAGE_RETENTION + EXPIRY_DELAY);
    store.remove_expired(Moment::ZERO + MESSAGE_RETENTION);
    assert_eq!(store.next_deadline(), Moment::NEVER);
    assert_eq!((store.len(), store.bytes), (0, 0));
    assert!(store.items.capacity() < 16 * MIN_EXPIRY_BATCH, "{}", store.items.capacity());
    assert!(store.order.capacity() < 16 * MIN_EXPIRY_BATCH, "{}", store.order.capacity());
}

#[test]
fn new_intent_replaces_previous_one_of_the_same_member() {
    let mut store = Store::default();
    for ltime in 1..5_000 {
        let ltime = LamportTime(ltime);
        let node = NodeName::new("a").unwrap();
        let broadcast = EncodedMessage::new(JoinIntent { ltime, node }.into());
        let id = broadcast_id_of(&broadcast);
        store.insert(id, StoredBroadcast::new(broadcast, ReceivedVia::OffTree, Moment::ZERO));
        store.remove_superseded(id);
        assert!(
            store.len() == 1 && store.order.len() <= MIN_EXPIRY_BATCH + 4,
            "{} entries",
            store.order.len()
        );
    }
}

#[test]
fn digest_covers_ids_received_a_second_ago() {
    let at = |ms| Moment::from_start(Duration::from_millis(ms));
    let mut store = Store::default();
    for (ltime, ms) in [(5, 0), (6, 10), (7, 500)] {
        store.record_seen_id(ltime, &event(ltime, 0), at(ms));
    }
    for (ms, settled) in [(900, None), (1_000, Some(6)), (1_499, Some(6)), (1_500, Some(7))] {
        store.remove_expired(at(ms));
        assert_eq!(store.digest(LamportKind::Events).map(|digest| digest.to.0), settled, "{ms} ms");
    }
}
