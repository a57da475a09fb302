//! Gauges for the membership table and the process, which are updated each time metrics are reported. The gauges for
//! health checks and for the problems that `serf status` reports (concerns) are updated only on a Prometheus scrape.

use crate::agent::Handle;
use crate::model::{ResultTag, Role};
use crate::rpc::attention::{Concern, ConcernKind};
use crate::rpc::record::AgentInfo;
use crate::telemetry::metric_types::LabelledValue;
use crate::telemetry::metrics;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Updates the gauges that are reported to every kind of metrics destination.
pub(super) fn update_gauges(handle: &Handle) {
    let (all, failed, left, score) = {
        let members = handle.members();
        (members.len(), members.num_failed(), members.num_left(), members.awareness().score())
    };
    metrics::ALIVE_MEMBERS.set(all.saturating_sub(failed + left));
    metrics::FAILED_MEMBERS.set(failed);
    metrics::LEFT_MEMBERS.set(left);
    metrics::HEALTH_SCORE.set(usize::try_from(score).unwrap_or(usize::MAX));
    update_election_gauges(handle);
    update_process_gauges();
}

fn update_election_gauges(handle: &Handle) {
    let mut roles = Vec::new();
    let mut voters = Vec::new();
    let mut reachable = Vec::new();
    let mut conflicts = Vec::new();
    let statuses = handle.elections().lock().statuses(handle.now());
    for status in statuses {
        let name = ("name", &*status.name.to_lossy());
        for role in Role::ALL {
            roles
                .push(LabelledValue::new(&[name, ("role", role.as_str())], usize::from(role == status.role)));
        }
        voters.push(LabelledValue::new(&[name], status.voters));
        conflicts.push(LabelledValue::new(&[name], usize::from(status.has_intruder)));
        reachable.push(LabelledValue::new(&[name], status.reachable));
    }
    metrics::ELECTION_ROLE.set(roles);
    metrics::ELECTION_VOTERS.set(voters);
    metrics::ELECTION_REACHABLE.set(reachable);
    metrics::ADDRESS_CONFLICT.set(conflicts);
}

/// Updates the gauges for this process's thread count and memory use. Both are 0 on systems without `/proc`.
pub(super) fn update_process_gauges() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<usize>().ok()
    };
    metrics::THREADS.set(field("Threads:").unwrap_or(0));
    metrics::RESIDENT_BYTES.set(field("VmRSS:").unwrap_or(0).saturating_mul(1024));
}

fn update_check_gauges(agent: &AgentInfo) {
    let mut states = Vec::new();
    for (name, _) in agent.checks() {
        for state in ResultTag::OF_CHECKS {
            let labels = [("name", &*name.to_lossy()), ("state", state.as_str())];
            states.push(LabelledValue::new(&labels, usize::from(agent.result_in_tag(name) == Some(state))));
        }
    }
    metrics::CHECK_STATE.set(states);
}

fn update_concern_gauges(concerns: &[Concern]) {
    let count = |kind: &ConcernKind| {
        let count = concerns.iter().filter(|concern| concern.kind == *kind).count();
        LabelledValue::new(&[("kind", kind.as_str())], count)
    };
    metrics::CONCERNS.set(ConcernKind::ALL.iter().filter(|kind| kind.has_metric()).map(count).collect());
}

/// Updates all gauges, including the gauges that only Prometheus receives.
pub(super) fn update_prometheus_gauges(handle: &Handle, agent: &AgentInfo, concerns: &[Concern]) {
    update_gauges(handle);
    update_check_gauges(agent);
    update_concern_gauges(concerns);
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    metrics::PROCESS_CPU.set(usize::try_from(cpu.as_millis()).unwrap_or(0));
    // The listing of `/proc/self/fd` includes the file descriptor that is used to read this directory.
    let files = std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1));
    metrics::PROCESS_FILES.set(files);
    let most = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |most| most as usize);
    metrics::PROCESS_MAX_FILES.set(most);
}
