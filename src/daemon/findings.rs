//! Validates a configuration against this host. Every operation that validates (an `Entrance`, such as a reload or
//! `serf init`) calls [`examine`] to get a list of findings. [`Entrance::refuses`] decides which findings are errors
//! for that operation. The rest are warnings.
//!
//! | file | contents |
//! | --- | --- |
//! | `verdict` | the kinds of findings, and which of them are errors for each operation |
//! | `files` | the keyring, the tags file and the snapshot |
//! | `listeners` | addresses, interfaces and ports |
//! | `service_access` | what the user of the service may do, for commands that run as root |

mod files;
mod listeners;
mod service_access;
mod verdict;

use super::floating::{check_listeners, check_places};
use crate::agent::check_cluster_name;
use crate::config::{AgentConfig, ConfigSources};
use crate::model::compact::CollectSet;
use crate::model::{Problem, Text, problem};
use crate::tasks::floating::AddressConfig;
use crate::telemetry::check_syslog;
pub(crate) use listeners::Ports;
use service_access::check_service_access;
pub(crate) use service_access::{is_for_service, lowest_service_port};
use std::fmt;
use std::net::IpAddr;
pub(crate) use verdict::{Entrance, FindingKind, Findings, RunningConfig};

/// Validates a loaded configuration and returns the problems found. Does not modify files or send anything.
pub(crate) fn examine<'a>(
    config: &AgentConfig,
    sources: &ConfigSources,
    entrance: Entrance<'a>,
    ports: &Ports,
) -> Findings<'a> {
    let mut findings = Findings::new(entrance);
    if !entrance.has_rights_of_agent() {
        findings.add_error(FindingKind::NoAccess, check_service_access(config, sources));
    }
    findings.add_error(FindingKind::FloatingListener, check_listeners(config));
    findings.add_error(FindingKind::Invalid, check_cluster_name(config.discover.as_deref()));
    files::examine_files(config, &mut findings);
    if config.enable_syslog
        && let Err(why) = check_syslog()
    {
        let why = format!("'enable_syslog' is set, but no syslog daemon listens ({why})");
        findings.add(FindingKind::Obstacle, sources.locate_problem("enable_syslog", &why));
    }
    listeners::examine_listeners(config, sources, ports, &mut findings);
    examine_floating_addresses(config, sources, &mut findings);
    if let Some(running) = entrance.running_config() {
        findings.add_error(FindingKind::LossOfService, check_nothing_is_dropped(config, sources, running));
    }
    findings
}

fn examine_floating_addresses(config: &AgentConfig, sources: &ConfigSources, findings: &mut Findings<'_>) {
    let running = findings.entrance.running_config().map_or(&[][..], |running| &running.config.leader);
    for election in &config.leader {
        let Some(address) = election.address.as_deref() else { continue };
        let Err(why) = check_places(address).and_then(|()| check_is_unused(address, findings.entrance))
        else {
            continue;
        };
        // The addresses are unusable. If a reload has just changed them, the cause is probably a typo, so refuse the
        // reload. Accepting it would make this host drop the old, working addresses.
        let is_changed =
            running.iter().any(|old| old.name == election.name && old.address != election.address);
        let kind = if is_changed { FindingKind::LossOfService } else { FindingKind::Remark };
        let place = sources.place_of_election(&election.name).unwrap_or_default();
        findings.add(kind, problem!("{why} (in {place})"));
    }
}

/// Fails if a reload adds a floating address that is already the IP address of a running member. One such conflict
/// would disable the whole election: no candidate would take over any of its addresses.
fn check_is_unused(config: &AddressConfig, entrance: Entrance<'_>) -> Result<(), Problem> {
    let Some(running) = entrance.running_config() else { return Ok(()) };
    let known = list_duties(running.config);
    for ip in config.addresses.iter().map(|it| it.ip).filter(|ip| !known.contains(&Duty::Address(*ip))) {
        if let Some(name) = (running.find_member_at)(ip) {
            return Err(problem!(
                "the floating address {ip} belongs to the member '{name}'; choose an unused one"
            ));
        }
    }
    Ok(())
}

/// Rejects a reload if a new typo, such as an extra closing brace, has made the parser skip an important part of a
/// file. Text that was already skipped in the running configuration is not considered.
///
/// Newly skipped text is an error in two cases. In the first, the reload would remove an election, a check or a
/// floating address. In the second, the text comes after the end of the JSON object and contains a setting. That
/// setting could be `rpc_users`, and losing it could leave RPC open.
fn check_nothing_is_dropped(
    config: &AgentConfig,
    sources: &ConfigSources,
    running: RunningConfig<'_>,
) -> Result<(), Problem> {
    let known = running.ignored_texts.iter().map(|text| text.fingerprint).collect_set();
    let new_texts = || sources.ignored_texts().iter().filter(|text| !known.contains(&text.fingerprint));
    let kept = list_duties(config);
    let dropped = list_duties(running.config).into_iter().find(|duty| !kept.contains(duty));
    if let Some((text, duty)) = new_texts().next().zip(dropped) {
        return Err(problem!(
            "{}, and {duty} would be dropped. Look for a surplus brace or a repeated key",
            text.description
        ));
    }
    if let Some((text, key)) = new_texts().find_map(|text| Some((text, text.cut_off_setting?))) {
        return Err(problem!(
            "{}, but contains the setting '{key}'. Look for a surplus brace",
            text.description
        ));
    }
    Ok(())
}

/// An election, health check or floating address in the configuration. A reload must not remove any of these by
/// accident, because that would disrupt the service that depends on it.
#[derive(PartialEq)]
enum Duty<'a> {
    Election(&'a Text),
    Check(&'a Text),
    Address(IpAddr),
}

impl fmt::Display for Duty<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Duty::Election(name) => write!(f, "the election '{name}'"),
            Duty::Check(name) => write!(f, "the check '{name}'"),
            Duty::Address(ip) => write!(f, "the floating address {ip}"),
        }
    }
}

fn list_duties(config: &AgentConfig) -> Vec<Duty<'_>> {
    let mut duties = Vec::new();
    for election in &config.leader {
        duties.push(Duty::Election(&election.name));
        let addresses = election.address.iter().flat_map(|floating| &floating.addresses);
        duties.extend(addresses.map(|address| Duty::Address(address.ip)));
    }
    duties.extend(config.checks.iter().map(|check| Duty::Check(&check.name)));
    duties
}
