//! The exact promise of user events: none is lost or repeated, and no past one runs.
//!
//! Three hosts with snapshots take turns in sending events. The founder has a handler, and the others have clients.

use super::fleet::{Coalescing, Fleet, Receiver, Site, Stop};
use super::judge::Verdict;
use crate::cells::{Cell, Edge, Table};
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

const SEND_INTERVAL: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Restart,
    Crash,
    Leave,
    Reinstall,
    Pause,
    Cut,
    /// A new host starts with the victim as its seed.
    Join,
}

pub(super) const TABLE: Table<Fault> = Table {
    name: "events",
    faults: &[
        (Fault::Restart, 2),
        (Fault::Crash, 15),
        (Fault::Leave, 15),
        (Fault::Reinstall, 2),
        (Fault::Pause, 8),
        (Fault::Cut, 15),
        (Fault::Join, 0),
    ],
    absences: &[Fault::Restart, Fault::Crash, Fault::Leave, Fault::Reinstall, Fault::Pause],
    victims: [&["founder", "member"]; 2],
    offsets: &[50, 3000, 15_000],
};

/// Lets time pass, while the hosts whose agents respond take turns in sending an event.
fn send_for(fleet: &mut Fleet, length: Duration) {
    let end = fleet.world.now + length;
    while fleet.world.now < end {
        let mut senders = fleet.running();
        senders.retain(|host| fleet.pid(*host).is_some_and(|pid| !fleet.world.processes[pid].paused));
        fleet.send(senders[fleet.record.events.len() % senders.len()], Coalescing::Off);
        fleet.world.run_for(SEND_INTERVAL.min(end.since(fleet.world.now)));
    }
}

pub(super) fn run_cell(cell: &Cell<Fault>, damage: fn(&mut Fleet)) -> Verdict {
    let mut fleet = Fleet::new(cell.seed());
    damage(&mut fleet);
    fleet.world.set_sites(cell.distance.sites(&[0, 2, 1]));
    for seeds in [vec![1, 2], vec![0, 2], vec![0, 1]] {
        fleet.add_host(Site::Home, seeds);
    }
    fleet.hosts[0].receiver = Receiver::Handler { takes: MS(500) };
    (0..3).for_each(|host| fleet.start(host));
    fleet.world.run_for(S(5));
    send_for(&mut fleet, S(8));
    for (wait, edge, strike) in cell.timeline() {
        send_for(&mut fleet, wait);
        let host = strike.victim;
        match (edge, strike.fault) {
            (Edge::Begin, Fault::Restart | Fault::Reinstall) => fleet.stop(host, Stop::Terminate),
            (Edge::Begin, Fault::Crash) => fleet.stop(host, Stop::Crash),
            (Edge::Begin, Fault::Leave) => fleet.begin_leave(host),
            (Edge::Begin, Fault::Pause) => {
                fleet.world.pause(fleet.pid(host).expect("the agent runs"), strike.length())
            }
            (Edge::Begin, Fault::Cut) => fleet.isolate(&[host], strike.length()),
            (Edge::Begin, Fault::Join) => {
                let new = fleet.add_host(Site::Home, vec![host]);
                fleet.start(new);
            }
            (Edge::End, Fault::Reinstall) => {
                fleet.erase(host);
                fleet.start(host);
            }
            (Edge::End, Fault::Restart | Fault::Crash | Fault::Leave) => fleet.start(host),
            (Edge::End, Fault::Pause | Fault::Cut | Fault::Join) => {}
        }
    }
    send_for(&mut fleet, S(6));
    fleet.judge_after_syncs()
}

#[test]
fn events_run_once_in_all_cells() {
    TABLE.run(|cell| run_cell(cell, |_| ()).find_any());
}
