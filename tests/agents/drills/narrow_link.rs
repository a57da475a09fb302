//! Two sites share a link whose rate is eight times their idle traffic. After an outage of the link, the cluster has to
//! calm down. `simulation/narrow_links` tries many more networks and outages.

use crate::harness::netns::Hosts;
use crate::harness::{Agent, wait_until, within};
use std::time::{Duration, Instant};

const MEMBERS: u8 = 20;
const LINK_KBIT: u64 = 128;
/// Time for which nobody may be reported as failed, and in which the link has to be less than half full.
const CALM_TIME: Duration = Duration::from_secs(15);

fn check_num_alive(agents: &[Agent], expected: u8) -> Result<(), String> {
    agents.iter().try_for_each(|agent| {
        let alive = agent.members()?.iter().filter(|member| member.status == "alive").count();
        if alive == usize::from(expected) {
            Ok(())
        } else {
            Err(format!("{} lists {alive} as alive", agent.name()))
        }
    })
}

/// Totals since the start of the cluster.
struct Sample {
    at: Instant,
    failure_reports: usize,
    bytes_on_link: u64,
}

impl Sample {
    fn take(hosts: &Hosts, agents: &[Agent]) -> Sample {
        let failure_reports = agents.iter().map(|agent| agent.log_count("EventMemberFailed")).sum();
        Sample { at: Instant::now(), failure_reports, bytes_on_link: hosts.bytes_on_limited_link() }
    }
}

#[test]
fn cluster_calms_down_after_an_outage() {
    let Some(hosts) = Hosts::claim(MEMBERS) else { return };
    let spec = |host| hosts.agent(&format!("member-{host}"), host).flag("-encrypt=pUqJrVyVRj5jsiYEkM/tFQ==");
    let mut agents = vec![spec(1).start()];
    agents.extend((2..=MEMBERS).map(|host| spec(host).join(hosts.gossip(1)).start()));
    wait_until(within(60), "the cluster has formed", || check_num_alive(&agents, MEMBERS));
    hosts.limit_link(LINK_KBIT);
    hosts.disconnect_switches();
    wait_until(within(90), "each site lists only its own members", || check_num_alive(&agents, MEMBERS / 2));
    hosts.reconnect_switches();

    let mut start = Sample::take(&hosts, &agents);
    wait_until(within(120 + 2 * CALM_TIME.as_secs()), "the cluster is calm", || {
        let time = start.at.elapsed();
        if time < CALM_TIME {
            return Err(format!("{} failures have been reported", start.failure_reports));
        }
        let before = std::mem::replace(&mut start, Sample::take(&hosts, &agents));
        let reports = start.failure_reports - before.failure_reports;
        let kbit = (start.bytes_on_link - before.bytes_on_link) * 8 / 1000 / time.as_secs();
        if reports > 0 || kbit >= LINK_KBIT / 2 {
            return Err(format!("{reports} failure reports in {time:.0?}, and {kbit} kbit/s"));
        }
        check_num_alive(&agents, MEMBERS)
    });
}
