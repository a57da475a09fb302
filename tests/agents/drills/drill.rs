//! The course of a drill: start a setup, cause a trouble, wait, repair it, and see whether the cluster recovers.

use super::client::{Client, Traffic};
use super::concerns::{Concerns, MAX_NOTICE_TIME};
use super::setups::{Exposure, SETUPS, Setup};
use super::site::{CLIENT, Lan, Site};
use super::story::{Reasons, SHUTDOWN, check_lapse, check_move};
use super::troubles::{Kind, TROUBLES, Trouble};
use super::web;
use crate::harness::netns::AddressHolders;
use crate::harness::peers::{earlier_release, tool};
use crate::harness::{poll_until, serf, soon, wait_until};
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time for which the agents are left alone after each action. Their slowest reaction is the takeover by a restarted
/// host with a higher priority, after less than ten seconds.
const REACTION_TIME: Duration = Duration::from_secs(12);
/// Additional time for which the operator waits during an outage. An outage that outlasts this time counts as lasting.
const PATIENCE: Duration = Duration::from_secs(20);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(60);

/// Role that the server with the trouble has when the drill begins.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Victim {
    Leader,
    /// The standby that is next in line, by its name and by its priority.
    Standby,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outage {
    None,
    /// All outages have ended by themselves.
    Short,
    /// The client was still not served when the operator took the next step.
    Lasting,
}

impl Outage {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Outage::None => "none",
            Outage::Short => "short",
            Outage::Lasting => "lasting",
        }
    }
}

/// Result of a drill.
pub(super) struct Record {
    pub(super) outage: Outage,
    /// Total length of all outages.
    pub(super) outage_time: Duration,
    pub(super) longest_outage: Duration,
    pub(super) time_with_two_holders: Duration,
    /// Time from the repair until the cluster was whole, or what was still wrong after [`MAX_RECOVERY_TIME`].
    pub(super) recovery: Result<Duration, String>,
    /// Result of the assertions about `serf status`.
    pub(super) status: Result<(), String>,
    /// Result of the assertions about the history and the logs.
    pub(super) story: Result<(), String>,
    pub(super) logs: PathBuf,
}

impl Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "outage: {:<7} {:5.1} s   ", self.outage.as_str(), self.outage_time.as_secs_f64())?;
        write!(f, "longest: {:4.1} s   ", self.longest_outage.as_secs_f64())?;
        write!(f, "two holders: {:4.1} s   ", self.time_with_two_holders.as_secs_f64())?;
        match self.recovery {
            Ok(time) => write!(f, "recovery: {:4.1} s", time.as_secs_f64()),
            Err(_) => write!(f, "recovery: never"),
        }
    }
}

pub(super) struct Drill {
    pub(super) setup: &'static Setup,
    pub(super) trouble: &'static Trouble,
    pub(super) victim: Victim,
}

impl Drill {
    pub(super) fn all() -> Vec<Drill> {
        let mut drills = Vec::new();
        for setup in SETUPS {
            let applies = |trouble: &&Trouble| match trouble.kind {
                Kind::Service => setup.exposure == Exposure::ServiceTroubles,
                Kind::Stall => setup.exposure != Exposure::NetworkTroubles,
                _ if setup.exposure == Exposure::ServiceTroubles => matches!(trouble.name, "power" | "stop"),
                Kind::Host => setup.exposure != Exposure::NetworkTroubles,
                Kind::Upgrade => setup.exposure == Exposure::AllTroubles,
                Kind::Network | Kind::HiddenInNetwork => true,
            };
            for trouble in TROUBLES.iter().filter(applies) {
                drills.extend([Victim::Leader, Victim::Standby].map(|victim| Drill {
                    setup,
                    trouble,
                    victim,
                }));
            }
        }
        drills
    }

    pub(super) fn name(&self) -> String {
        let victim = match self.victim {
            Victim::Leader => "leader",
            Victim::Standby => "standby",
        };
        format!("{}/{}/{victim}", self.setup.name, self.trouble.name)
    }

    /// Runs the drill. Returns `None` if this machine lacks a program or a permission for it.
    pub(super) fn run(&self) -> Option<Record> {
        let Drill { setup, trouble, victim } = self;
        tool("ping").and(tool("nft")).and(tool("curl")).and(tool("busybox")).and(tool("strace"))?;
        let has_service = setup.exposure == Exposure::ServiceTroubles;
        if has_service {
            web::require_programs()?;
        }
        let program = if trouble.kind == Kind::Upgrade { earlier_release()? } else { serf() };
        let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills").join(self.name());
        let site = Site::build(setup.servers, setup.lan, &program, logs)?;
        let observer = Observer::start(&site, if has_service { Traffic::Requests } else { Traffic::Pings });
        (setup.start)(&site);
        let leader = observer.wait_until_settled();
        let victim = match victim {
            Victim::Leader => leader,
            Victim::Standby => site.servers().find(|host| *host != leader)?,
        };

        let before = Concerns::await_healthy(&site);
        let check_status = || match trouble.signs {
            [] => Ok(()),
            // A known limit: no server can see this trouble, and `before` has the warning about that.
            _ if site.lan == Lan::Filtered && trouble.name == "vlan" => Ok(()),
            // A known limit: a standby notices its stuck thread only when the election has work for it.
            _ if victim != leader && trouble.name == "stuck" => Ok(()),
            signs => before.await_new(&site, victim, signs, MAX_NOTICE_TIME),
        };

        let mut story = Ok(());
        let mut last_holder = leader;
        let mut check_story = |reasons: Reasons| {
            if let Some(holder) = observer.holder().filter(|holder| *holder != last_holder && story.is_ok()) {
                story = check_move(&site, last_holder, holder, &reasons);
                last_holder = holder;
            }
        };

        let start = Instant::now();
        site.log(&format!("n{leader} leads; n{victim} gets the trouble '{}'", trouble.name));
        let num_changes = observer.holders.changes().len();
        (trouble.cause)(&site, victim);
        let mut is_lasting = !observer.await_reactions();
        let mut status = check_status();
        if trouble.name == "stall" && observer.holders.changes().len() > num_changes {
            status = check_lapse(&site, victim);
        }
        check_story(Reasons::for_trouble(trouble));
        if trouble.kind == Kind::HiddenInNetwork {
            // An operator restarts the agent of the first leader, and then the agent of its successor.
            is_lasting |= !observer.restart(leader);
            check_story(Reasons::for_repair(trouble).or(SHUTDOWN));
            if let Some(successor) = observer.holder().filter(|host| *host != leader) {
                is_lasting |= !observer.restart(successor);
                check_story(Reasons::for_repair(trouble).or(SHUTDOWN));
            }
            status = status.and_then(|()| check_status());
        }
        site.log("the trouble is repaired");
        (trouble.repair)(&site, victim);
        let recovery = observer.await_recovery();
        check_story(Reasons::for_repair(trouble));
        let status = status.and_then(|()| before.await_same(&site, MAX_RECOVERY_TIME));

        let outages = observer.client.outages_since(start);
        let outage_time = outages.iter().sum();
        let outage = match outage_time {
            _ if is_lasting => Outage::Lasting,
            Duration::ZERO => Outage::None,
            _ => Outage::Short,
        };
        let time_with_two_holders = observer.time_with_two_holders();
        let recovery = recovery.and_then(|time| observer.stop_holder().map(|()| time));
        Some(Record {
            outage,
            outage_time,
            longest_outage: outages.into_iter().max().unwrap_or_default(),
            time_with_two_holders,
            recovery,
            status,
            story,
            logs: site.logs().into(),
        })
    }
}

/// Watches a site from the outside.
struct Observer<'a> {
    site: &'a Site,
    client: Client,
    /// For each server, a client on that host that keeps a connection open. Empty without a real service.
    applications: Vec<Client>,
    holders: AddressHolders,
    /// Routes of each server before its agent has started.
    routes: Vec<String>,
}

impl Observer<'_> {
    fn start(site: &Site, traffic: Traffic) -> Observer<'_> {
        let address = site.lan.floating_address();
        let hosts = site.servers().filter(|_| traffic == Traffic::Requests);
        Observer {
            site,
            holders: site.hosts.watch_address(address),
            client: Client::start(&site.hosts, CLIENT, address, traffic),
            applications: hosts
                .map(|host| Client::start(&site.hosts, host, address, Traffic::OpenConnection))
                .collect(),
            routes: site.servers().map(|host| read_routes(site, host)).collect(),
        }
    }

    /// Returns the server that has the floating address, if exactly one has it.
    fn holder(&self) -> Option<u8> {
        self.holders.history().pop().filter(|holders| holders.len() == 1)?.pop_first()
    }

    fn time_with_two_holders(&self) -> Duration {
        let changes = self.holders.changes();
        let ends = changes.iter().skip(1).map(|(at, _)| *at).chain([Instant::now()]);
        let periods = changes.iter().zip(ends).filter(|((_, holders), _)| holders.len() > 1);
        // The beginning and the end of an overlap can arrive in one read, and the overlap must still count.
        periods.map(|((start, _), end)| (end - *start).max(Duration::from_millis(1))).sum()
    }

    /// Waits until the cluster is whole and the address has come to rest. Returns its holder.
    fn wait_until_settled(&self) -> u8 {
        wait_until(soon(), &format!("the setup works (logs: {})", self.site.logs().display()), || {
            let rests = self.holders.changes().last().is_some_and(|(at, _)| at.elapsed() >= REACTION_TIME);
            if rests { self.check_is_whole() } else { Err("the address has not come to rest".into()) }
        })
    }

    /// Leaves the agents alone for a while. Returns whether the client is served afterwards.
    fn await_reactions(&self) -> bool {
        sleep(REACTION_TIME);
        let is_served = poll_until(PATIENCE, || self.client.is_served());
        self.site.log(&format!("holder: {:?}, the client is served: {is_served}", self.holder()));
        is_served
    }

    /// Restarts the agent of a server. Returns whether the client is served afterwards.
    fn restart(&self, host: u8) -> bool {
        self.site.log(&format!("the agent of n{host} restarts"));
        self.site.service(host, "restart");
        self.await_reactions()
    }

    /// Returns the time until the cluster is whole. The cluster also has to be whole after its further reactions.
    fn await_recovery(&self) -> Result<Duration, String> {
        let start = Instant::now();
        let await_whole = || loop {
            match self.check_is_whole() {
                Err(_) if start.elapsed() < MAX_RECOVERY_TIME => sleep(Duration::from_millis(500)),
                result => return result.map(|_| start.elapsed()),
            }
        };
        let time = await_whole()?;
        sleep(REACTION_TIME);
        await_whole().and(Ok(time))
    }

    /// Checks that one server has the floating address and serves all clients, that the others have no additional route,
    /// and that all list each other as alive at their addresses. Returns the holder.
    fn check_is_whole(&self) -> Result<u8, String> {
        let holder = self.holder().ok_or("no server has the address, or several have it")?;
        if !self.client.is_served() {
            return Err(format!("the client does not reach the address on n{holder}"));
        }
        if let Some((host, _)) = self.site.servers().zip(&self.applications).find(|(_, it)| !it.is_served()) {
            return Err(format!("the application on n{host} gets no replies from n{holder}"));
        }
        for host in self.site.servers() {
            let members = self.site.server(host).try_run("serf members -status=alive")?;
            let is_listed = |member| members.contains(&format!(" {} ", self.site.hosts.gossip(member)));
            if !self.site.servers().all(is_listed) {
                return Err(format!("n{host} lists these members as alive:\n{members}"));
            }
        }
        self.site.servers().filter(|host| *host != holder).try_for_each(|host| self.check_routes(host))?;
        Ok(holder)
    }

    /// Stops the agent that has the floating address, and checks that it leaves no route behind.
    fn stop_holder(&self) -> Result<(), String> {
        let Some(holder) = self.holder() else { return Ok(()) };
        self.site.log(&format!("the agent of n{holder} stops"));
        self.site.service(holder, "stop");
        self.check_routes(holder)
    }

    fn check_routes(&self, host: u8) -> Result<(), String> {
        let routes = read_routes(self.site, host);
        let is_unchanged = routes == self.routes[usize::from(host) - 1];
        if is_unchanged {
            Ok(())
        } else {
            Err(format!("n{host} has other routes than at the start:\n{routes}"))
        }
    }
}

/// Returns the routes of a server through the interface of the floating address.
fn read_routes(site: &Site, host: u8) -> String {
    site.run(
        host,
        &format!("ip {} route show dev {} | sed 's/linkdown *//'", site.lan.family(), site.lan.interface()),
    )
}
