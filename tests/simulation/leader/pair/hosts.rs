//! The two simulated hosts of a pair. Unlike a [`Contest`], they may both have the address.

use crate::host::Host;
use crate::leader::contest::{Contest, MS, S, STEP, add_address, election};
use crate::setup::lan;
use crate::switch::PortState;
use serf::election::Voters;
use std::time::Duration;

pub(super) const BOTH: [usize; 2] = [0, 1];

/// Parts of a period in which the number of holders was not one.
#[derive(Debug, Default)]
pub(super) struct Times {
    pub vacant: Duration,
    pub two_holders: Duration,
}

pub(super) struct Pair {
    pub contest: Contest,
}

impl Pair {
    /// Creates two hosts that have each other as seeds, and have never joined. `prepare` adapts each of them.
    pub(super) fn switched_off(seed: u64, mut prepare: impl FnMut(&mut Host)) -> Pair {
        let mut contest = Contest::new(seed, lan());
        for (at, name) in ["a", "b"].into_iter().enumerate() {
            let mut config = election(None);
            config.rules.voters = Voters::Pair;
            add_address(&mut config, false);
            contest.add_host(name, Some(config), &mut prepare);
            contest.switch_off(at);
        }
        for at in BOTH {
            contest.world.hosts[at].seeds = vec![contest.world.hosts[1 - at].addr];
        }
        Pair { contest }
    }

    /// Creates a healthy pair with this leader.
    pub(super) fn settled(seed: u64, leader: usize) -> Pair {
        let mut pair = Pair::switched_off(seed, |_| ());
        for at in [leader, 1 - leader] {
            pair.contest.boot(at, true);
            let time = S(5) + MS(pair.contest.world.rng.u64(..1000));
            pair.run_for(time);
        }
        assert_eq!(pair.holders(), [leader]);
        pair
    }

    pub(super) fn block_gossip(&mut self) {
        self.contest.split(&[0], S(1000));
    }

    pub(super) fn set_ports(&mut self, state: PortState) {
        self.contest.world.hosts.iter_mut().for_each(|host| host.port.state = state);
    }

    /// Separates the hosts until both have the address, and announce it only rarely.
    pub(super) fn separate(&mut self) {
        self.block_gossip();
        self.set_ports(PortState::Dead);
        self.run_for(S(100));
        assert_eq!(self.holders(), BOTH);
    }

    /// Ends all faults of the network, and all pauses.
    pub(super) fn heal(&mut self) {
        self.contest.world.calm();
        self.set_ports(PortState::Working);
    }

    pub(super) fn holders(&self) -> Vec<usize> {
        self.contest.holders()
    }

    /// Returns the host that has the address, if it is the only one and has announced the address last.
    pub(super) fn sole_announcer(&self) -> Result<usize, String> {
        let announced = |at: usize| self.contest.world.hosts[at].announced;
        match self.holders()[..] {
            [holder] if announced(holder) > announced(1 - holder) => Ok(holder),
            [_] => Err("the holder has not announced the address last".into()),
            ref holders => Err(format!("{} hosts have the address", holders.len())),
        }
    }

    pub(super) fn run_for(&mut self, length: Duration) -> Times {
        let mut times = Times::default();
        for _ in 0..length.as_millis() / STEP.as_millis() {
            self.contest.world.run_for(STEP);
            match self.holders().len() {
                0 => times.vacant += STEP,
                1 => {}
                _ => times.two_holders += STEP,
            }
        }
        times
    }
}
