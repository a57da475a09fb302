//! The ceilings of incarnations and Lamport times in a real agent. The simulation (`clock_ceilings.rs`) tests the rules
//! that apply at the ceilings, but has no wall clock.

use super::cluster::Cluster;
use super::health;
use super::insider::{name, row};
use crate::harness::{Network, soon, wait_until};
use serf::model::{Ceilings, Incarnation, LamportTime, Moment, UserEvent};
use serf::wire::Dialect;
use serf::wire::message::{EventHistory, PeerRow, PushPull, Suspect};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Returns the ceilings that will apply after this time.
fn ceilings_in(time: Duration) -> Ceilings {
    Ceilings::new(SystemTime::UNIX_EPOCH.elapsed().expect("the wall clock is set") + time)
}

/// The agents have to accept the values at today's ceilings, and refuse the values at tomorrow's.
#[test]
fn agents_derive_their_ceilings_from_the_wall_clock() {
    let mut cluster = Cluster::start(Network::claim(), 3);
    let insider = cluster.insider();
    let agent = &cluster.agents[0];
    let ceilings = [Duration::ZERO, Duration::from_hours(24)].map(ceilings_in);

    let [highest, too_high] = ceilings.map(|ceilings| ceilings.max_accused_incarnation(Moment::ZERO));
    let accuse = |incarnation: Incarnation| {
        for to in cluster.addrs() {
            insider.send_message(
                to,
                Dialect::Native,
                Suspect { incarnation, node: name("n2"), from: name("n3") },
            );
        }
    };
    wait_until(soon(), "n2 has refuted the highest accusation that agents accept", || {
        [too_high, highest].into_iter().for_each(accuse);
        let row = insider.row_of("n2", agent.gossip());
        assert!(row.incarnation <= ceilings_in(Duration::ZERO).max_incarnation(Moment::ZERO), "{row:?}");
        if row.incarnation > highest { Ok(()) } else { Err(format!("{row:?}")) }
    });

    let times @ [latest, too_late] = ceilings.map(|ceilings| ceilings.max_lamport_time(Moment::ZERO));
    let event =
        |ltime| Arc::new(UserEvent { ltime, name: "e".into(), payload: vec![], coalesce: true, stamp: None });
    let intent = |status_ltime| PeerRow { status_ltime, ..row("n2", cluster.agents[1].gossip()) };
    let event_history = EventHistory { events: times.map(event).into(), ..EventHistory::default() };
    let state = PushPull { rows: times.map(intent).into(), event_history, ..PushPull::default() };
    insider.push_pull(agent.gossip(), Dialect::Native, state).expect("the agent responds");
    for clock in ["event_time", "member_time"] {
        wait_until(soon(), &format!("{clock} has reached its ceiling"), || {
            let time = LamportTime(agent.info("serf", clock)?.parse().expect("a Lamport time is a number"));
            assert!(time < too_late, "{clock} is {time}");
            if time > latest { Ok(()) } else { Err(format!("{time} of {latest}")) }
        });
    }
    health::check(&mut cluster);
}
