//! Forged claims of a member's name, and forged votes about it. They must not make the owner of the name exit. Each
//! test first checks that the forged messages have had their effect.

use crate::delivery_checks::DeliveryLog;
use crate::forger::{FakeMembers, add_to_all_tables, deliver, forger_addr, invented_rows, name, row};
use crate::node::Node;
use crate::process::Pid;
use crate::recorded_events::{delivery_log, start_recorded_cluster};
use crate::recovery_checks::{TARGET, check_recovery};
use crate::setup::{cluster, lan, logged_events};
use crate::world::World;
use serf::membership::MAX_TOMBSTONES;
use serf::model::{Incarnation, Member, MemberEventKind, NodeName, Status, Tags, Versions};
use serf::wire::message::{Alive, Dead, Message, Query, QueryResponse, ResponseKind, Source};
use serf::wire::payload::{read_conflict_response, write_conflict_response};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Time in which a vote about a name begins and ends.
const VOTE_TIME: Duration = Duration::from_secs(60);

/// Address for which the insider claims names. It is lower than the addresses of all members, so it would win a tie.
const CLAIMED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(9, 0, 0, 1)), 7946);

/// Returns an alive message that claims a name for the address [`CLAIMED`].
fn claim(node: &NodeName, incarnation: u32) -> Message {
    Alive { incarnation: Incarnation(incarnation), ..row(node.clone(), CLAIMED).alive_message() }.into()
}

fn leave(node: &NodeName, incarnation: u32) -> Message {
    Dead { incarnation: Incarnation(incarnation), node: node.clone(), from: node.clone() }.into()
}

/// Returns a vote in the name of `from`, which states that the holder of the disputed name is at [`CLAIMED`].
fn vote(query: &Query, from: NodeName) -> Message {
    let holder = Member {
        name: NodeName::new(&query.payload).expect("the payload is the disputed name"),
        addr: CLAIMED,
        meta: Tags::default().encode().expect("empty tags can be encoded").into(),
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: Incarnation(100),
    };
    let kind = ResponseKind::Payload;
    let payload = write_conflict_response(Some(&holder));
    QueryResponse { ltime: query.ltime, id: query.id, from, kind, payload, is_relayed: false }.into()
}

/// Returns the senders of all votes that have reached a process and state that the holder is at this address.
fn responders_naming(world: &World, pid: Pid, addr: SocketAddr) -> BTreeSet<NodeName> {
    let names_addr = |response: &QueryResponse| {
        let holder = read_conflict_response(&response.payload).ok().flatten();
        holder.is_some_and(|holder| holder.addr == addr)
    };
    let arrived = delivery_log(world).arrived.iter();
    let matching = arrived.filter(|(_, receiver, response)| *receiver == pid && names_addr(response));
    matching.map(|(.., response)| response.from.clone()).collect()
}

/// Checks that all votes have ended and all members keep their names.
fn check_results_of_votes(world: &World) {
    assert_eq!(world.tally.get("names lost"), 0);
    for pid in 0..world.processes.len() {
        assert_eq!(world.node(pid).event_protocol.num_outbound_queries(), 0, "the vote of {pid} has ended");
    }
}

/// Checks the results of the votes. Then ends the attack and checks the recovery.
fn check_names_are_kept(world: &mut World) {
    check_results_of_votes(world);
    world.insiders.stop_listening();
    // The recovery checks need three members.
    if world.processes.len() < 3 {
        let pid = world.start(&name("third"), world.fresh_address(), Tags::default());
        world.join_somewhere(pid);
    }
    check_recovery(world);
}

fn start_newcomer(world: &mut World) -> Pid {
    let pid = world.start(&name("new"), world.fresh_address(), Tags::default());
    world.join(pid, world.processes[0].addr);
    pid
}

/// Four simulated members respond to pings, but not to queries. A fifth one responds in the names of all voters.
#[test]
fn forged_votes_do_not_decide_a_name_conflict() {
    const SILENT: [&str; 4] = ["s1", "s2", "s3", "s4"];
    fn voters() -> impl Iterator<Item = NodeName> {
        ["m000", "m002"].into_iter().chain(SILENT).chain(["insider"]).map(name)
    }
    for seed in 0..2 {
        println!("seed {seed}");
        let mut world = start_recorded_cluster(3, seed, lan());
        let mut fakes = FakeMembers::with_votes(|me, query| {
            voters().filter(|_| *me == name("insider")).map(|from| vote(query, from)).collect()
        });
        let names = SILENT.into_iter().chain(["insider"]).zip(1..);
        let rows: Vec<_> =
            names.map(|(node, host)| fakes.start(&mut world, name(node), forger_addr(host))).collect();
        add_to_all_tables(&mut world, &rows);
        // Only members that have responded to a probe are asked to vote.
        fakes.run_for(&mut world, Duration::from_secs(20));

        let owner = world.processes[TARGET].name.clone();
        let addr = world.processes[TARGET].addr;
        deliver(&mut world, TARGET, CLAIMED, [claim(&owner, 100)]);
        fakes.run_for(&mut world, VOTE_TIME);
        assert_eq!(responders_naming(&world, TARGET, CLAIMED), voters().collect(), "forged votes");
        assert_eq!(responders_naming(&world, TARGET, addr), voters().take(2).collect(), "real votes");
        check_names_are_kept(&mut world);
    }
}

/// The cluster is so small that only one or two real members vote besides the insider. The insider also claims all the
/// time that it has moved. Each claim makes the members probe the insider, so that the new member asks it as well.
#[test]
fn forged_votes_of_one_insider_stop_neither_old_nor_new_members() {
    const MOVE_INTERVAL: Duration = Duration::from_millis(50);
    for (seed, old_members) in [(0, 1), (1, 1), (2, 2), (3, 2)] {
        println!("seed {seed}");
        let mut world = start_recorded_cluster(old_members, seed, lan());
        let mut fakes = FakeMembers::with_votes(|me, query| vec![vote(query, me.clone())]);
        let insider = fakes.start(&mut world, name("insider"), forger_addr(1));
        add_to_all_tables(&mut world, std::slice::from_ref(&insider));
        let pids = 0..=start_newcomer(&mut world);
        fakes.run_for(&mut world, MOVE_INTERVAL);

        world.mark_unreliable(&[], &[CLAIMED]);
        for pid in pids.clone() {
            let owner = world.processes[pid].name.clone();
            deliver(&mut world, pid, CLAIMED, [claim(&owner, 100)]);
        }
        for number in 0..VOTE_TIME.div_duration_f64(MOVE_INTERVAL) as u32 {
            pids.clone()
                .for_each(|pid| deliver(&mut world, pid, CLAIMED, [claim(&insider.node, 100 + number)]));
            fakes.run_for(&mut world, MOVE_INTERVAL);
        }
        for pid in pids {
            assert_eq!(
                responders_naming(&world, pid, CLAIMED),
                [insider.node.clone()].into(),
                "process {pid}"
            );
        }
        check_names_are_kept(&mut world);
    }
}

/// A forged leave turns the row of a new member into a tombstone, and leaves of invented members evict the tombstone.
/// The other members then accept the claim of an impostor, because the name is not in their tables.
#[test]
fn new_member_keeps_its_name_although_invented_members_evict_its_tombstone() {
    const OTHERS: usize = 3;
    let mut world = start_recorded_cluster(OTHERS, 0, lan());
    let owner = start_newcomer(&mut world);
    let node = world.processes[owner].name.clone();
    let mut fakes = FakeMembers::default();
    world.run_for(Duration::from_millis(20));
    fakes.start(&mut world, node.clone(), CLAIMED);

    let invented = invented_rows(MAX_TOMBSTONES + 8);
    add_to_all_tables(&mut world, &invented);
    for pid in 0..OTHERS {
        deliver(&mut world, pid, CLAIMED, [leave(&node, 9)]);
        let row = world.node(pid).members().row(&node).expect("the new member has joined");
        assert_eq!((row.status(), row.probes.has_responded()), (Status::Left, false), "process {pid}");
    }
    // The tombstone of the new member has to be the oldest one.
    world.run_for(Duration::from_micros(1));
    for pid in 0..=owner {
        deliver(&mut world, pid, CLAIMED, invented.iter().map(|row| leave(&row.node, 9)));
    }
    for pid in 0..OTHERS {
        assert!(world.node(pid).members().row(&node).is_none(), "process {pid} has evicted the tombstone");
        deliver(&mut world, pid, CLAIMED, [claim(&node, 50)]);
        assert_eq!(world.node(pid).members().row(&node).map(|row| row.addr), Some(CLAIMED), "process {pid}");
    }
    fakes.run_for(&mut world, VOTE_TIME);
    // Members that have just left count as undecided voters. In a second vote, only the real members count.
    fakes.run_for(&mut world, Duration::from_secs(5));
    world.delivery_log = Some(DeliveryLog::default());
    deliver(&mut world, owner, CLAIMED, [claim(&node, 100)]);
    fakes.run_for(&mut world, Duration::from_secs(20));
    assert_eq!(responders_naming(&world, owner, CLAIMED).len(), OTHERS, "all voters list the impostor");
    check_results_of_votes(&world);
    world.insiders.stop_listening();
    // The others hear of the owner again only with its first sync after the failure of the impostor.
    world.run_for(lan().push_pull_interval);
    check_recovery(&mut world);
}

/// The claim arrives after the forged leave, but in most attempts before the refutation of the owner. The impostor
/// responds to pings, so it would not be declared failed.
#[test]
fn name_cannot_be_taken_over_by_a_forged_leave_and_a_claim() {
    const ATTEMPTS: u32 = 80;
    const OTHERS: [Pid; 4] = [0, 2, 3, 4];
    for seed in 0..2 {
        println!("seed {seed}");
        let mut world = start_recorded_cluster(5, seed, lan());
        let node = world.processes[TARGET].name.clone();
        let addr = world.processes[TARGET].addr;
        let mut fakes = FakeMembers::default();
        fakes.start(&mut world, node.clone(), CLAIMED);
        let listed = |world: &World, pid| {
            world.node(pid).members().row(&node).map(|row| (row.addr, row.status())).expect("a member")
        };
        let mut timely_attempts = 0;
        for attempt in 1..=ATTEMPTS {
            for pid in OTHERS {
                deliver(&mut world, pid, CLAIMED, [leave(&node, attempt * 1000)]);
                assert_eq!(listed(&world, pid), (addr, Status::Left), "process {pid} accepts the leave");
            }
            world.run_for(Duration::from_micros(50) * (attempt % 16));
            timely_attempts += u32::from(OTHERS.iter().all(|pid| listed(&world, *pid).1 == Status::Left));
            for pid in OTHERS {
                deliver(&mut world, pid, CLAIMED, [claim(&node, attempt * 1000 + 500)]);
                let claimant = Source { node: node.clone(), addr: CLAIMED };
                assert!(
                    world.node(pid).members().claimant_versions(&claimant).is_some(),
                    "the claim is stored"
                );
            }
            // The owner refutes once per second. With this pause, no forged leave overtakes a refutation on its way.
            fakes.run_for(&mut world, Duration::from_millis(28));
        }
        assert!(timely_attempts >= ATTEMPTS / 2, "{timely_attempts} claims arrived before the refutation");
        fakes.run_for(&mut world, VOTE_TIME);
        for pid in OTHERS {
            assert_eq!(listed(&world, pid), (addr, Status::Alive), "process {pid}");
        }
        check_names_are_kept(&mut world);
    }
}

/// The first vote decides nothing, because the failed member counts as an undecided voter.
#[test]
fn duplicate_name_is_resolved_although_a_member_has_just_failed() {
    for seed in 0..10 {
        let mut world = crate::setup::cluster(3, seed, lan());
        let duplicate = world.start(&world.processes[1].name.clone(), world.fresh_address(), Tags::default());
        world.join(duplicate, world.processes[0].addr);
        world.run_for(Duration::from_secs(seed));
        world.crash(2);
        world.run_for(Duration::from_secs(55));
        assert_eq!(world.pick(|process| process.node.is_some()).len(), 2, "seed {seed}");
        assert!(world.processes[duplicate].node.is_none(), "seed {seed}");
    }
}

#[test]
fn clone_leaves_silently_and_the_original_as_usual() {
    for seed in 0..3 {
        let mut world = cluster(3, seed, lan());
        let name = world.processes[2].name.clone();
        let clone = world.start(&name, world.fresh_address(), Tags::default());
        world.join(clone, world.processes[0].addr);
        world.run_for(Duration::from_secs(2));
        for (pid, leaves) in [(clone, 0), (2, 2)] {
            world.with_node(pid, Node::leave);
            world.run_for(Duration::from_secs(5));
            let events = logged_events(&world, MemberEventKind::Leave);
            assert_eq!(
                events.iter().filter(|(_, reporter, ..)| *reporter < 2).count(),
                leaves,
                "seed {seed}"
            );
        }
    }
}
