//! Checks with fixed time limits that a small cluster with LAN settings has recovered from an attack or a fault.

use crate::health_checks;
use crate::node::Node;
use crate::process::Pid;
use crate::world::World;
use serf::model::{Status, Tags};
use std::time::Duration;

/// Maximum time for each step of the recovery.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// Interval at which [`wait_until`] evaluates its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Process at which the attacks on a single member are aimed. It crashes in [`check_recovery`].
pub(crate) const TARGET: Pid = 1;
/// Process that leaves in [`check_recovery`].
const LEAVING: Pid = 2;

/// Runs the simulation until a condition holds. Panics if this takes longer than `bound`.
#[track_caller]
pub(crate) fn wait_until(world: &mut World, bound: Duration, what: &str, holds: impl Fn(&World) -> bool) {
    let start = world.now;
    while !holds(world) {
        assert!(world.now.since(start) < bound, "not within {bound:?}: {what}");
        world.run_for(POLL_INTERVAL);
    }
    println!("after {:?}: {what}", world.now.since(start));
}

/// Checks that the tables agree without the help of an operator, that one member can leave and restart, and that
/// [`TARGET`] can crash, be removed with `force-leave` and restart. Then runs the health checks.
pub(crate) fn check_recovery(world: &mut World) {
    world.settle_within(RECOVERY_TIME);

    world.with_node(LEAVING, Node::leave);
    wait_until(world, RECOVERY_TIME, "the leave ends", |world| world.processes[LEAVING].node.is_none());
    wait_for_status(world, LEAVING, Status::Left);
    let remover = restart_and_join(world, LEAVING);

    world.crash(TARGET);
    wait_for_status(world, TARGET, Status::Failed);
    let name = world.processes[TARGET].name.clone();
    world.with_node(remover, |node, now, out| node.force_leave(&name, false, now, out));
    wait_for_status(world, TARGET, Status::Left);
    restart_and_join(world, TARGET);

    health_checks::check(world, RECOVERY_TIME);
    assert_eq!(world.tally.get("names lost"), 0);
}

/// Returns whether all running members list a process with this status.
pub(crate) fn all_list_as(world: &World, subject: Pid, status: Status) -> bool {
    let name = &world.processes[subject].name;
    let lists = |pid| world.node(pid).members().row(name).is_some_and(|row| row.status() == status);
    world.pick(|p| p.is_active()).into_iter().all(lists)
}

#[track_caller]
fn wait_for_status(world: &mut World, subject: Pid, status: Status) {
    let what = format!("all members list process {subject} as {status:?}");
    wait_until(world, RECOVERY_TIME, &what, |world| all_list_as(world, subject, status));
}

/// Starts a process again without a snapshot, and waits until all tables agree.
fn restart_and_join(world: &mut World, pid: Pid) -> Pid {
    let name = world.processes[pid].name.clone();
    let addr = world.processes[pid].addr;
    let again = world.start(&name, addr, Tags::default());
    world.join_somewhere(again);
    world.settle_within(RECOVERY_TIME);
    again
}
