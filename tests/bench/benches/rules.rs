//! Measures the protocol rules for one message, with tables of different sizes. Operations on one member must not take
//! longer in larger tables; if they do, they visit all rows, which is a fault.

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use fastrand::Rng;
use serf::membership::{Config, Direction, Effects, Members, Profile, REPAIR_RING, SelfDescription};
use serf::membership::{neighbours, ring_position};
use serf::messaging::Gossip;
use serf::model::{Incarnation, LamportTime, Moment, NodeName, Tags, UserEvent, Versions};
use serf::wire::message::{Alive, Message, PeerRow, PeerState, PushPull, Suspect};
use serf::wire::seal::{self, Key};
use serf::wire::{Dialect, EncodedMessage, decode, encode};
use std::hint::black_box;
use std::net::SocketAddr;
use std::time::Duration;

/// Sizes of the membership table.
const ROWS: [u32; 4] = [100, 1_000, 10_000, 100_000];
const NOW: Moment = Moment::ZERO;

fn name(number: u32) -> NodeName {
    NodeName::new(format!("host-{number:06}.example.net")).expect("a short name")
}

fn meta() -> Vec<u8> {
    Tags::from_pairs(["role=web", "zone=a"]).and_then(|tags| tags.encode()).expect("small tags")
}

fn addr(number: u32) -> SocketAddr {
    let [_, a, b, c] = number.to_be_bytes();
    SocketAddr::from(([10, a, b, c], 7946))
}

fn alive(number: u32, incarnation: u32) -> Alive {
    let versions = Versions::OURS;
    Alive {
        incarnation: Incarnation(incarnation),
        node: name(number),
        addr: addr(number),
        meta: meta(),
        versions,
    }
}

fn state(rows: u32) -> PushPull {
    let row = |number| PeerRow {
        node: name(number),
        addr: addr(number),
        meta: meta(),
        incarnation: Incarnation(1),
        state: PeerState::Alive,
        leaving: false,
        status_ltime: LamportTime(1),
        versions: Versions::OURS,
    };
    PushPull {
        join: false,
        ltime: LamportTime(1),
        rows: (1..rows).map(row).collect(),
        intents: Vec::new(),
        event_history: Default::default(),
        skipped: Default::default(),
    }
}

/// Merges the rows of a push/pull into a table.
fn merge(members: &mut Members, theirs: &PushPull, effects: &mut Effects) {
    let mut budget = members.rebroadcast_budget(false);
    theirs.rows.iter().for_each(|row| members.merge_row(row, &mut budget, NOW, effects));
}

/// Returns a table with this number of rows, including the one of the local member.
fn table(rows: u32) -> Members {
    let me = SelfDescription { name: name(0), addr: addr(0), tags: Tags::default() };
    let mut effects = Effects::default();
    let config = Config::for_profile(Profile::Lan);
    let mut members = Members::new(config, me, NOW, &mut effects).expect("no tags");
    merge(&mut members, &state(rows), &mut effects);
    members
}

fn event(number: u64) -> Message {
    let name = "deploy".into();
    let payload = vec![7; 64];
    UserEvent { ltime: LamportTime(number), name, payload, coalesce: false, stamp: None }.into()
}

fn codecs(c: &mut Criterion) {
    let mut group = c.benchmark_group("codec");
    for (what, message) in [("alive", alive(7, 3).into()), ("event", event(9))] {
        for dialect in [Dialect::Native, Dialect::Hashicorp] {
            let bytes = encode(dialect, &message);
            group.throughput(Throughput::Bytes(bytes.len() as u64));
            group.bench_function(format!("encode/{what}/{dialect:?}"), |b| {
                b.iter(|| encode(dialect, black_box(&message)));
            });
            group.bench_function(format!("decode/{what}/{dialect:?}"), |b| {
                b.iter(|| decode(black_box(&bytes)))
            });
        }
    }
}

fn sealing(c: &mut Criterion) {
    let key = Key::new(&[7; 32]).expect("32 bytes");
    let plain = vec![3; 1_400];
    let mut sealed = Vec::new();
    key.encrypt(b"", &plain, &mut sealed).expect("the kernel has entropy");
    let mut group = c.benchmark_group("datagram of 1,400 bytes");
    group.throughput(Throughput::Bytes(plain.len() as u64));
    group.bench_function("seal", |b| {
        b.iter_batched_ref(Vec::new, |out| key.encrypt(b"", black_box(&plain), out), BatchSize::SmallInput);
    });
    group.bench_function("open", |b| {
        b.iter_batched_ref(
            || sealed.clone(),
            |sealed| seal::decrypt_in_place([&key], b"", sealed).expect("it was sealed with this key"),
            BatchSize::SmallInput,
        );
    });
}

fn tables(c: &mut Criterion) {
    let mut group = c.benchmark_group("table");
    for rows in ROWS {
        let mut members = table(rows);
        let mut rng = Rng::with_seed(2);
        let mut effects = Effects::default();
        let mut incarnation = 1;
        let id = |what: &str| BenchmarkId::new(what, rows);
        group.bench_function(id("alive message with a new incarnation"), |b| {
            b.iter(|| {
                incarnation += 1;
                effects = Effects::default();
                members.handle_alive(&alive(rows / 2, incarnation), NOW, &mut effects);
            });
        });
        group.bench_function(id("alive message without changes"), |b| {
            let known = alive(rows / 3, 1);
            b.iter(|| members.handle_alive(black_box(&known), NOW, &mut effects));
        });
        group.bench_function(id("three random members"), |b| {
            b.iter(|| members.random_rows(3, &mut rng, |row| row.is_alive()).len());
        });
        group.bench_function(id("four neighbours"), |b| {
            let at = ring_position(members.local_name(), REPAIR_RING);
            let ring = members.rings().repair_ring();
            b.iter(|| neighbours(ring, black_box(at), Direction::Forward).take(4).count());
        });
        group.bench_function(id("counts and digest"), |b| {
            b.iter(|| (members.num_active(), members.num_failed(), members.num_left(), members.digest()));
        });
        group.bench_function(id("copy of all rows"), |b| b.iter(|| members.members().len()));
        group.bench_function(id("queue an event"), |b| {
            let mut gossip = Gossip::default();
            let message = EncodedMessage::new(event(1));
            b.iter(|| gossip.push(black_box(&message).clone(), None, &members, NOW));
        });
        group.sample_size(10);
        let theirs = state(rows);
        group.bench_function(id("merge a push/pull without changes"), |b| {
            b.iter(|| merge(&mut members, black_box(&theirs), &mut effects));
        });
    }
}

/// Returns a table in which a tenth of the members is suspected.
fn with_suspects(rows: u32) -> Members {
    let mut members = table(rows);
    let mut effects = Effects::default();
    for number in (1..rows).step_by(10) {
        let suspect = Suspect { incarnation: Incarnation(1), node: name(number), from: name(0) };
        members.handle_suspect(&suspect, NOW, &mut effects);
    }
    members
}

/// Measures a tenth of the members at once: as suspects, when they are declared failed, and when their tombstones are
/// removed.
fn tenths(c: &mut Criterion) {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut group = c.benchmark_group("a tenth of the members");
    group.sample_size(10);
    let mut effects = Effects::default();
    let failed_at = NOW + Duration::from_secs(600);
    for rows in ROWS {
        let id = |what: &str| BenchmarkId::new(what, rows);
        let mut suspects = with_suspects(rows);
        suspects.extend_suspicions(DAY);
        group.bench_function(id("suspected: tick and next deadline"), |b| {
            b.iter(|| {
                suspects.tick(NOW, &mut effects);
                suspects.next_deadline()
            });
        });
        let mut until_done = |members: &mut Members, now: Moment| {
            while members.next_deadline() <= now {
                effects = Effects::default();
                members.tick(now, &mut effects);
            }
        };
        group.bench_function(id("declared failed: all ticks"), |b| {
            b.iter_batched_ref(|| with_suspects(rows), |m| until_done(m, failed_at), BatchSize::PerIteration);
        });
        group.bench_function(id("removed: all ticks"), |b| {
            let with_failed = || {
                let mut members = with_suspects(rows);
                let mut effects = Effects::default();
                while members.next_deadline() <= failed_at {
                    members.tick(failed_at, &mut effects);
                }
                members
            };
            b.iter_batched_ref(with_failed, |m| until_done(m, failed_at + DAY), BatchSize::PerIteration);
        });
        let one_tick = |members: &mut Members, now: Moment| {
            let mut effects = Effects::default();
            members.tick(now, &mut effects);
        };
        group.bench_function(id("declared failed: the first tick"), |b| {
            b.iter_batched_ref(|| with_suspects(rows), |m| one_tick(m, failed_at), BatchSize::PerIteration);
        });
    }
}

fn queues(c: &mut Criterion) {
    let mut group = c.benchmark_group("queue");
    let members = table(100);
    for queued in [10_u64, 100, 1_000, 10_000] {
        group.bench_function(BenchmarkId::new("add an event, and a gossip tick", queued), |b| {
            let mut gossip = Gossip::default();
            let mut rng = Rng::with_seed(3);
            let mut now = NOW;
            let mut number = queued;
            for number in 0..queued {
                gossip.push(EncodedMessage::new(event(number)), None, &members, now);
            }
            b.iter(|| {
                number += 1;
                now += Duration::from_millis(200);
                gossip.push(EncodedMessage::new(event(number)), None, &members, now);
                gossip.tick(&members, now, &mut rng)
            });
        });
    }
}

criterion_group!(rules, codecs, sealing, tables, tenths, queues);
criterion_main!(rules);
