//! `serf init -reset`: takes this host out of its cluster for good.
//!
//! The command retires the agent, deletes the stored files, and then starts the service as after a new installation, or
//! disables it. Its own configuration file is deleted last, because that file names the others. So a call that has
//! failed can be repeated.
//!
//! | file | step |
//! | --- | --- |
//! | `judgement` | decides without I/O what the cluster loses, and whether the service may run afterwards |
//! | `retirement` | makes the agent leave, and stops the service |
//! | `deletion` | deletes the stored files |

mod deletion;
mod judgement;
mod retirement;

use super::decision::InitRefusal;
use super::files::{catch_signals, lock_host, remove_if_present, unchanged};
use super::host::{
    RunningAgent, ask_agent, default_files, has_key_variable, load_config, load_config_with_sources,
    read_former_peers,
};
use super::restart::{POLL_INTERVAL, SEE_LOG, START_TIMEOUT};
use super::settings::OWN_FILE;
use crate::agent::resolve_addr;
use crate::cli::console::{Console, Failure};
use crate::cli::service_access::check_service_can_read;
use crate::config::{AgentConfig, Flags, LoadedConfig, StoredFiles};
use crate::model::{Context, Problem, Text, problem};
use crate::system::service::{self, BootSwitch};
use judgement::{Membership, find_opening_settings, is_closed};
use retirement::Departure;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const NO_SERVICE: &str = "The service 'serf' is not set up on this host, so no agent has been started.";

pub(super) fn run(console: &mut Console<'_>) -> Result<(), Failure> {
    if has_key_variable() {
        return Err(unchanged(Problem::new(InitRefusal::KeyInEnvironment)));
    }
    let state_folder = service::state_folder();
    let _lock = state_folder.exists().then(lock_host).transpose().map_err(unchanged)?;
    let config = load_usable_config(console).map_err(unchanged)?;
    let agent = ask_agent(&config).ok();
    let membership = read_membership(&config, agent.as_ref());
    let name = membership.name();
    for warning in membership.warnings() {
        console.warn(warning.as_bytes());
    }
    if io::stdin().is_terminal() && !ask_user(&name, console) {
        return Err(unchanged("Cancelled.".into()));
    }
    // The handover of a floating address can end the session in which this command runs.
    let is_interrupted = catch_signals().map_err(unchanged)?;

    let files = StoredFiles::from_config(&config);
    // A supervisor restarts an agent that has left. With the key, that agent would join again.
    deletion::delete_keyring(&files);
    let departure = retirement::retire(&config, agent.as_ref());
    let stopped = retirement::stop_service(&config);
    let deleted = stopped.and_then(|()| delete_files(files));
    let service = match &deleted {
        Ok(()) => start_closed_service(&is_interrupted),
        Err(_) => Err("The reset is incomplete.".into()),
    };
    // No output precedes this step, because a closed pipe would end the command.
    let report = service.or_else(disable_service);

    if membership.has_cluster() {
        console.print_line(describe_departure(departure, &name))?;
    }
    if let Err(why) = deleted {
        let report = report.unwrap_or_else(|why| why.to_string());
        return Err(problem!("{why}\n{report}").into());
    }
    console.print_line(
        "This host no longer has a keyring, or anything else that 'serf init' and the agent have stored.",
    )?;
    console.print_line(report?)
}

/// Returns the configuration of the service. If that has an error, returns as much of it as `serf init` has set up.
fn load_usable_config(console: &mut Console<'_>) -> Result<AgentConfig, Problem> {
    load_config().or_else(|why| {
        console.warn(
            format!("{why}\nIf your own files name a keyring or a snapshot, check that it is gone.")
                .as_bytes(),
        );
        let load = |flags: Flags| AgentConfig::load(&flags, true).map(|(config, _warnings)| config);
        load(Flags::for_config_path(OWN_FILE)).or_else(|_| load(Flags::default()))
    })
}

fn read_membership<'a>(config: &'a AgentConfig, agent: Option<&'a RunningAgent>) -> Membership<'a> {
    let seeds = config.retry_join.iter().chain(&config.start_join);
    Membership {
        config,
        agent,
        seeds: seeds.filter_map(|seed| resolve_addr(seed, config.bind.port()).ok()).flatten().collect(),
        former_peers: read_former_peers(config),
        has_own_file: Path::new(OWN_FILE).exists(),
    }
}

fn ask_user(name: &Text, console: &mut Console<'_>) -> bool {
    console.print_error_line(format!(
        "Take '{name}' out of its cluster, and delete its key and all that its agent has stored? [y/N]"
    ));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok()
        && ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

fn delete_files(configured: StoredFiles) -> Result<(), Problem> {
    // An interrupted `serf init` leaves a keyring that no setting names.
    deletion::delete_all(&[configured, default_files(service::state_folder())])?;
    remove_if_present(Path::new(OWN_FILE)).context(format_args!("Error deleting {OWN_FILE}"))
}

/// Starts the service with the remaining files, if its agent is closed then. Returns a report, or the reason why the
/// service must not run.
fn start_closed_service(is_interrupted: &AtomicBool) -> Result<String, Problem> {
    let unusable = |why| problem!("The agent would not start. {why}");
    let LoadedConfig { config, sources, .. } = load_config_with_sources().map_err(unusable)?;
    check_service_can_read(&config, &sources)?;
    let findings = find_opening_settings(&config, &sources);
    if !findings.is_empty() {
        return Err(findings.join("\n").into());
    }
    let Some(restarted) = service::restart() else { return Ok(NO_SERVICE.into()) };
    restarted.map_err(|why| problem!("{why}\n{SEE_LOG}"))?;
    let start = Instant::now();
    loop {
        match ask_agent(&config) {
            Ok(agent) if is_closed(&agent) => {
                return Ok(
                    "The agent accepts connections only from this host, as after a new installation.".into()
                );
            }
            Ok(_) => return Err("The flags of the service give the agent an address, seeds or a key.".into()),
            Err(why) if start.elapsed() > START_TIMEOUT || is_interrupted.load(Relaxed) => {
                return Err(problem!("The agent has not started: {why}\n{SEE_LOG}"));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Stops the service, and keeps it from starting at boot. Returns a report that begins with `reason`.
fn disable_service(reason: Problem) -> Result<String, Problem> {
    let Some(stopped) = service::stop() else { return Ok(format!("{reason}\n{NO_SERVICE}")) };
    let switch = BootSwitch::detect();
    switch.disable().and(stopped).map_err(|why| {
        problem!("{reason}\nStop the service yourself, and keep it from starting at boot, because {why}.")
    })?;
    Ok(format!(
        "{reason}\nSo the service has been stopped and disabled. To use Serf on this host again, correct this, and run \
         '{}'.",
        switch.enable
    ))
}

fn describe_departure(departure: Departure, name: &Text) -> String {
    let finding = match departure {
        Departure::Announced => {
            "has left, and has asked the other members to forget it. If one still lists it in a minute"
        }
        Departure::Unannounced => {
            "could not ask the other members to forget it. To remove it from their lists"
        }
    };
    format!("'{name}' {finding}, run this on a member:\n\n    serf force-leave -prune {name}\n")
}
