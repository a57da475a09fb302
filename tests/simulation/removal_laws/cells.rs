//! The exact promises of removals. Three hosts run, and a fourth has crashed. It is reaped during the longer faults.

use super::fleet::{Absence, Files, Fleet, Stop, TIMEOUT};
use super::{S, with_short_timeouts};
use crate::cells::{Cell, Edge, Table};
use crate::world::World;

const CRASHED_HOST: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Off,
    Freeze,
    Sleep,
    Cut,
    Mute,
    Reinstall,
    /// The agent restarts with the snapshot that it has written on a full disk.
    FullDisk,
    /// The victim leaves for good.
    Leave,
    /// The victim crashes for good.
    Crash,
    /// An operator on the victim prunes the fourth host.
    Prune,
}

const TABLE: Table<Fault> = Table {
    name: "removals",
    faults: &[
        (Fault::Off, 40),
        (Fault::Freeze, 40),
        (Fault::Sleep, 40),
        (Fault::Cut, 40),
        (Fault::Mute, 20),
        (Fault::Reinstall, 1),
        (Fault::FullDisk, 1),
        (Fault::Leave, 40),
        (Fault::Crash, 40),
        (Fault::Prune, 0),
    ],
    absences: &[
        Fault::Off,
        Fault::Freeze,
        Fault::Sleep,
        Fault::Reinstall,
        Fault::FullDisk,
        Fault::Leave,
        Fault::Crash,
    ],
    victims: [&["a"], &["a", "b"]],
    offsets: &[50, 3000, 30_000],
};

fn run_cell(cell: &Cell<Fault>) -> Result<(), String> {
    let mut world = World::new(cell.seed(), with_short_timeouts());
    world.set_sites(cell.distance.sites(&[0, 2, 1, 1]));
    let mut fleet = Fleet::in_world(world, CRASHED_HOST + 1, Files::New);
    fleet.retire(CRASHED_HOST, Stop::Crash);
    fleet.run_for(TIMEOUT - S(20));
    fleet.has_changing_tags = true;
    fleet.run_for(S(5));
    for (wait, edge, strike) in cell.timeline() {
        fleet.run_for(wait);
        let host = strike.victim;
        let length = strike.length();
        match strike.fault {
            _ if edge == Edge::End => {}
            Fault::Off => fleet.take_away(host, Absence::Off(Stop::Terminate), length),
            Fault::Freeze => fleet.take_away(host, Absence::Frozen, length),
            Fault::Sleep => fleet.take_away(host, Absence::Asleep, length),
            Fault::Cut => fleet.cut_off(&[host], length),
            Fault::Mute => fleet.mute(host, length),
            Fault::Reinstall | Fault::FullDisk => {
                fleet.next_files[host] =
                    if strike.fault == Fault::Reinstall { Files::New } else { Files::Minimum };
                fleet.take_away(host, Absence::Off(Stop::Terminate), length);
            }
            Fault::Leave => fleet.retire(host, Stop::Leave),
            Fault::Crash => fleet.retire(host, Stop::Crash),
            Fault::Prune => fleet.prune(host, CRASHED_HOST),
        }
    }
    fleet.has_changing_tags = false;
    fleet.settle();
    let verdict = fleet.find_breach();
    fleet.check_recovery();
    verdict
}

#[test]
fn removals_last_and_no_rotation_overlooks_a_host_in_all_cells() {
    TABLE.run(run_cell);
}
