//! Tests of a leader with a floating address, on a simulated host.

use super::*;
use crate::election::{ArpAbility, ArpPlan};
use crate::model::{HardwareAddress, Network, NodeName};
use crate::tasks::floating::{AddressConfig, AddressStep, ArpSender, ArpStep, Arrivals, address_lifetime};

struct Host {
    bench: Bench,
    has_votes: bool,
    hardware: HardwareAddress,
    has_address: bool,
    /// Whether the kernel refuses all changes of the address, except its removal.
    is_refusing: bool,
    /// Whether a program on this host has a connection to the address.
    has_connection: bool,
}

impl Host {
    /// Returns a leader that has held the address long enough for its announcements to back off to one every 30
    /// seconds.
    fn settled_leader() -> Host {
        let addresses = vec![Network::parse("10.0.0.100/24").unwrap()];
        let election = ElectionConfig {
            start: Text::default(),
            stop: Text::default(),
            address: Some(Arc::new(AddressConfig { addresses, ..AddressConfig::default() })),
            ..election_with_scripts()
        };
        let mut bench = Bench::new(|config| config.elections.push(election));
        bench.election_result.lease = S(2);
        bench.election_result.arp_plan = Some(ArpPlan {
            leader: NodeName::new("me").ok(),
            leader_hardware: Default::default(),
            candidates: 3,
            rank: 0,
        });
        let mut host = Host {
            bench,
            has_votes: true,
            hardware: HardwareAddress([2; 6]),
            has_address: false,
            is_refusing: false,
            has_connection: false,
        };
        host.run(S(1));
        host.bench.election_result.term = 1;
        host.run(S(70));
        assert!(host.has_address);
        assert_eq!(host.run(S(5)), 0);
        host
    }

    /// Advances the clock by `time`, and returns the number of announcements that were sent.
    fn run(&mut self, time: Duration) -> usize {
        let end = self.bench.now + time;
        let mut announcements = 0;
        while self.bench.now < end {
            self.bench.now += MS(50);
            let Bench { scripts, election_result, now, .. } = &mut self.bench;
            election_result.lease_until = if self.has_votes { *now + S(2) } else { Moment::ZERO };
            election_result.held_until = *now + S(5);
            for action in scripts.tick(std::slice::from_ref(election_result), *now, &mut Rng::with_seed(1)) {
                match action {
                    Action::Address(task) => announcements += usize::from(self.change_address(&task)),
                    Action::Arp(task) => self.ask(&task),
                    _ => {}
                }
            }
        }
        announcements
    }

    /// Executes an address task on the simulated host. Returns whether the address was announced.
    fn change_address(&mut self, task: &AddressTask) -> bool {
        let now = self.bench.now;
        let (result, has_announced) = match task.step {
            AddressStep::Inspect => (AddressResult::Done, false),
            AddressStep::Remove => {
                self.has_address = false;
                (AddressResult::Done, false)
            }
            AddressStep::Disconnect => {
                self.has_connection &= self.has_address;
                (AddressResult::Done, false)
            }
            AddressStep::Hold { .. } if self.is_refusing => (AddressResult::Refused, false),
            AddressStep::Hold { gone_by, announces, .. } => {
                let was_missing = !std::mem::replace(&mut self.has_address, true);
                let lifetime = address_lifetime(gone_by, now);
                (AddressResult::Held { lifetime, was_missing }, announces || was_missing)
            }
        };
        self.bench.scripts.finish_address_step(task, result, now);
        has_announced
    }

    fn ask(&mut self, task: &ArpTask) {
        let result = match task.step {
            ArpStep::Request { .. } => ArpResult::Requested(ArpSender {
                ability: ArpAbility::Possible,
                hardware: self.hardware,
                own_hardware: vec![self.hardware],
                interfaces: vec![1],
                misplaced: None,
            }),
            ArpStep::Collect => ArpResult::Collected(Arrivals::default()),
        };
        self.bench.scripts.finish_arp_step(task, result, self.bench.now);
    }
}

/// If the address were announced only once and that packet were lost, clients would wait 30 seconds for the next one.
#[test]
fn address_that_another_program_has_removed_is_announced_repeatedly() {
    let mut host = Host::settled_leader();
    host.has_address = false;
    assert!(host.run(S(5)) >= 3 && host.has_address);
}

#[test]
fn new_hardware_address_is_announced_repeatedly() {
    let mut host = Host::settled_leader();
    host.hardware = HardwareAddress([4; 6]);
    assert!(host.run(S(5)) >= 3);
}

#[test]
fn leader_steps_down_at_once_if_the_kernel_refuses_the_address() {
    let mut host = Host::settled_leader();
    host.is_refusing = true;
    host.run(MS(500));
    let candidacy = host.bench.scripts.candidacies().remove(0);
    assert_eq!((candidacy.role, candidacy.finished_term), (crate::model::Role::Failed, 1));
}

#[test]
fn local_connection_is_closed_when_the_address_is_gone_for_good() {
    let survives = |change: fn(&mut Host)| {
        let mut host = Host::settled_leader();
        host.has_connection = true;
        change(&mut host);
        host.run(S(2));
        host.has_connection
    };
    assert!(!survives(|host| host.bench.reload(|config| config.maintenance = ["vip".into()].into())));
    assert!(!survives(|host| host.bench.reload(|config| config.is_stopping = true)));
    assert!(!survives(|host| host.bench.reload(|config| config.elections[0].address = None)));
    assert!(!survives(|host| {
        host.has_votes = false;
        host.bench.election_result.has_other_leader = true;
    }));
    assert!(survives(|host| {
        host.has_votes = false;
        host.run(S(2));
        assert!(!host.has_address);
        host.has_votes = true;
        host.bench.election_result.term += 1;
    }));
}
