//! Tables in which invented members far outnumber the real ones. Queries and failure detection have to work among the
//! real members, and the cluster has to recover without the help of an operator.

use crate::delivery_checks::{DeliveredEvent, DeliveryLog};
use crate::forger::{add_to_all_tables, deliver, forger_addr, invented_rows, name, row};
use crate::process::QueryBehaviour;
use crate::recorded_events::delivery_log;
use crate::recovery_checks::{all_list_as, check_recovery, wait_until};
use crate::setup::{cluster, lan};
use crate::world::World;
use serf::messaging::{QueryParams, QueryProgress};
use serf::model::{Incarnation, Status, Versions};
use serf::wire::message::{Dead, PeerRow, Ping, Source};
use std::net::SocketAddr;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

/// Number of real members.
const N: usize = 4;
/// Number of invented members with which a run includes the recovery. Members need 20 simulated minutes to declare
/// 2,000 invented members failed, which takes too much processor time.
const FEW: usize = 200;
/// Seed and number of invented members of each run.
const RUNS: [(u64, usize); 2] = [(0, 2_000), (1, FEW)];
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// Checks that all real members acknowledge the first query of each member and respond to it, while most invented
/// members are still listed as alive.
fn check_queries(world: &mut World, invented: usize) {
    (0..N).for_each(|pid| world.set_query_behaviour(pid, QueryBehaviour::Responds(Duration::ZERO)));
    world.delivery_log = Some(DeliveryLog::default());
    for pid in 0..N {
        let name = "health".into();
        let timeout = Some(QUERY_TIMEOUT);
        world.start_query(
            pid,
            QueryParams { name, request_ack: true, relay_factor: 3, timeout, ..QueryParams::default() },
        );
    }
    world.run_for(QUERY_TIMEOUT);
    for pid in 0..N {
        assert!(world.node(pid).members().num_active() > invented / 2, "process {pid}");
        let progress = delivery_log(world).delivered.iter().filter(|(_, receiver, delivered)| {
            use QueryProgress::{Ack, Response};
            *receiver == pid && matches!(delivered, DeliveredEvent::Progress(_, Ack { .. } | Response { .. }))
        });
        assert_eq!(progress.count(), 2 * N, "acks and responses to process {pid}");
    }
}

/// Waits until the members have declared all invented members failed, and checks the recovery.
fn check_recovery_from_invented_members(world: &mut World) {
    wait_until(world, S(240), "all invented members have failed", |world| {
        let running = world.pick(|p| p.is_active());
        running.iter().all(|pid| world.node(*pid).members().num_active() == running.len())
    });
    check_recovery(world);
}

/// The insider sends no more messages once it has added the invented members.
#[test]
fn queries_and_crash_detection_work_among_2_000_invented_members() {
    for (seed, invented) in RUNS {
        println!("seed {seed}");
        let mut world = cluster(N, seed, lan());
        add_to_all_tables(&mut world, &invented_rows(invented));
        check_queries(&mut world, invented);
        world.crash(N - 1);
        wait_until(&mut world, S(60), "the crash is detected", |world| {
            all_list_as(world, N - 1, Status::Failed)
        });
        assert!(world.node(0).members().num_active() > invented / 3);
        if invented == FEW {
            check_recovery_from_invented_members(&mut world);
        }
    }
}

/// The invented members are at ports of one host, which accepts all messages. Each of them sends a single ping and
/// never responds.
#[test]
fn queries_reach_members_despite_silent_members_that_have_pinged_once() {
    const PORTS: u16 = 200;
    for seed in 0..2 {
        println!("seed {seed}");
        let mut world = cluster(N, seed, lan());
        let addr = |number| SocketAddr::new(forger_addr(1).ip(), 10_000 + number);
        let rows: Vec<_> =
            (0..PORTS).map(|number| row(name(&format!("silent-{number}")), addr(number))).collect();
        rows.iter().for_each(|row| world.insiders.listen(row.addr));
        add_to_all_tables(&mut world, &rows);
        for (pid, row) in (0..N).flat_map(|pid| rows.iter().map(move |row| (pid, row))) {
            let source = Source { node: row.node.clone(), addr: row.addr };
            let ping = Ping { seq_no: 1, node: world.processes[pid].name.clone(), source };
            deliver(&mut world, pid, row.addr, [ping.into()]);
            assert!(world.node(pid).members().row(&row.node).is_some_and(|row| row.probes.has_pinged));
        }
        check_queries(&mut world, rows.len());
        assert!((0..N).all(|pid| all_list_as(&world, pid, Status::Alive)));
        // The recovery takes most of the processor time of this test.
        if seed == 0 {
            check_recovery_from_invented_members(&mut world);
        }
    }
}

/// In addition, the insider declares each member failed once. The member refutes this, and stays alive at its address.
#[test]
fn invented_members_at_the_addresses_of_members_do_not_replace_them() {
    const PER_MEMBER: usize = 20;
    const ACCUSED: Incarnation = Incarnation(9);
    for (seed, invented) in RUNS {
        println!("seed {seed}");
        let mut world = cluster(N, seed, lan());
        // A version that belongs to a native agent without tree broadcast.
        let versions = Versions { protocol_max: 64, ..Versions::OURS };
        let mut rows = invented_rows(invented);
        for process in &world.processes {
            let node = |number| name(&format!("!{}-{number}", process.name));
            rows.extend(
                (0..PER_MEMBER).map(|number| PeerRow { versions, ..row(node(number), process.addr) }),
            );
        }
        add_to_all_tables(&mut world, &rows);
        let names: Vec<_> = world.processes.iter().map(|process| process.name.clone()).collect();
        world.mark_unreliable(&names, &[]);
        for pid in 0..N {
            let dead = |node| Dead { incarnation: ACCUSED, node, from: names[0].clone() };
            deliver(&mut world, pid, forger_addr(1), names.iter().map(|node| dead(node.clone()).into()));
            assert!(world.node(pid).members().local_row().incarnation > ACCUSED, "process {pid} refutes");
        }
        check_queries(&mut world, rows.len());
        assert!((0..N).all(|pid| all_list_as(&world, pid, Status::Alive)));
        if invented == FEW {
            check_recovery_from_invented_members(&mut world);
        }
    }
}
