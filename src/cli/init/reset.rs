//! `serf init -reset`: takes this host out of its cluster for good.
//!
//! The command makes the agent leave, and deletes the stored files. It then either restarts the service as on a fresh
//! installation, or disables the service. `init.json` is deleted last, because it holds the paths of the other files. A
//! failed reset can therefore be repeated.
//!
//! The command reports only what it has verified, and restarts the agent only after checking that other hosts cannot
//! connect to it. It reads the configuration files, and asks the running agent for the service's command-line flags.
//! Paths that the agent reports are not trusted for deletion: by reporting a false path, the agent's user could make
//! root delete any file.
//!
//! | file | step |
//! | --- | --- |
//! | `judgement` | decides without I/O what the cluster loses, and whether the service may run afterwards |
//! | `retirement` | makes the agent leave, and stops the service |
//! | `deletion` | deletes the stored files, and checks that none is left |

mod deletion;
mod judgement;
mod retirement;

use super::boot;
use super::decision::InitRefusal;
use super::files::{add_nothing_changed_note, catch_signals, lock_host, remove_if_present};
use super::host::{
    AgentState, POLL_INTERVAL, PeerHistory, RunningAgent, ask_agent, default_files, has_key_variable,
    load_config, load_config_with_sources,
};
use super::restart::{SEE_LOG, START_TIMEOUT};
use super::settings::OWN_FILE;
use crate::agent::resolve_addr;
use crate::cli::console::{Console, Failure};
use crate::config::{AgentConfig, Flags, LoadedConfig, StoredFiles};
use crate::daemon::EVENT_VARIABLE;
use crate::daemon::findings::{Entrance, Ports, examine};
use crate::model::{Context, Problem, Text, problem};
use crate::system::service::{self, CONFIG_FOLDER};
use judgement::{Membership, find_opening_flags, find_opening_settings, has_key_outside_files, is_closed};
use retirement::Departure;
use std::env;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const NO_SERVICE: &str = "The service 'serf' is not set up on this host, so no agent has been started.";

/// Environment variable that tells the child process of [`run_detached`] to start a new session with `setsid`.
const DETACHED_VARIABLE: &str = "_serf_detached";

pub(super) fn run(console: &mut Console<'_>) -> Result<(), Failure> {
    // When called from a script of the agent, detach so that the reset survives the agent's shutdown. Do not detach on
    // a terminal, where a user is testing the script and must be able to answer the confirmation prompt.
    if env::var_os(EVENT_VARIABLE).is_some() && !io::stdin().is_terminal() {
        return run_detached();
    }
    if env::var_os(DETACHED_VARIABLE).is_some() {
        // `setsid` fails only for a process group leader, and the child of `run_detached` is never one.
        let _ = rustix::process::setsid();
    }
    if has_key_variable() {
        return Err(add_nothing_changed_note(Problem::new(InitRefusal::KeyInEnvironment)));
    }
    let state_folder = service::state_folder();
    let _lock = state_folder.exists().then(lock_host).transpose().map_err(add_nothing_changed_note)?;
    let loaded = load_config();
    let config = loaded.clone().or_else(|_| load_own_config()).map_err(add_nothing_changed_note)?;
    let state = AgentState::find(&config);
    if let AgentState::Silent(why) = &state {
        console
            .warn(format!("the running agent cannot be asked, so it can only be stopped: {why}").as_bytes());
    }
    let agent = state.answering();
    let membership = read_membership(&config, agent);
    let name = membership.name();
    for warning in membership.warnings() {
        console.warn(warning.as_bytes());
    }
    if io::stdin().is_terminal() && !ask_user(&name, console) {
        return Err(add_nothing_changed_note("Cancelled.".into()));
    }
    let namesake = retirement::find_namesake(&membership);
    // Survive SIGHUP and other signals. Leaving the cluster can move a floating IP address to another host, which may
    // disconnect the SSH session that runs this command.
    let is_interrupted = catch_signals().map_err(add_nothing_changed_note)?;

    let files = StoredFiles::from_config(&config);
    // Delete the keyring before the agent leaves. A supervisor restarts the agent as soon as it exits, and an agent
    // that still had the key would rejoin the cluster.
    deletion::delete_keyring(&files);
    let departure = retirement::retire(&membership, &state, namesake);
    let stopped = retirement::stop_service(&config);
    let running_jobs = retirement::find_running_jobs(&config);
    let deleted = stopped.and_then(|()| delete_files(files, &loaded, agent));
    let service = match &deleted {
        Ok(()) => start_closed_service(agent, &is_interrupted),
        Err(_) => Err("The reset is incomplete.".into()),
    };
    // Do not print anything until the service has been restarted or disabled. A failed write would abort the reset
    // halfway.
    let report = service.or_else(disable_service);

    for id in running_jobs {
        let warning = format!(
            "a script of 'serf run' (run {id}) was still running. It goes on until it ends or its timeout is over."
        );
        console.warn(warning.as_bytes());
    }
    if membership.has_cluster() {
        console.print_line(describe_departure(departure, &name))?;
    }
    if let Err(why) = deleted {
        let report = report.unwrap_or_else(|why| why.to_string());
        return Err(problem!("{why}\n{report}").into());
    }
    console.print_line(format!(
        "The keyring and the other stored files that the settings in {CONFIG_FOLDER} name have been deleted."
    ))?;
    console.print_line(report?)
}

/// Runs the reset in a detached process, for the case that one of the agent's scripts has called it. The reset stops
/// the agent, and the agent kills its scripts when it stops. Without detaching, the reset would be killed halfway.
///
/// systemd also kills the processes of `serf as-root` when the agent stops, so the reset moves to its own systemd
/// scope.
fn run_detached() -> Result<(), Failure> {
    let own_program = env::current_exe()
        .context("Error finding this program in /proc")
        .map_err(add_nothing_changed_note)?;
    let mut command = Command::new(&own_program);
    if Path::new("/run/systemd/system").exists() {
        command = Command::new("systemd-run");
        command.args(["--scope", "--quiet"]).arg(own_program);
    }
    let status =
        command.args(["init", "-reset"]).env_remove(EVENT_VARIABLE).env(DETACHED_VARIABLE, "1").status();
    let status =
        status.context("Error starting a process for the reset").map_err(add_nothing_changed_note)?;
    if status.success() { Ok(()) } else { Err(Failure::Status(1)) }
}

/// Loads only the configuration file that `serf init` wrote, falling back to the defaults. Used when the full
/// configuration cannot be loaded.
fn load_own_config() -> Result<AgentConfig, Problem> {
    let load = |flags: Flags| AgentConfig::load(&flags, true).map(|(config, _warnings)| config);
    load(Flags::for_config_path(OWN_FILE)).or_else(|_| load(Flags::default()))
}

fn read_membership<'a>(config: &'a AgentConfig, agent: Option<&'a RunningAgent>) -> Membership<'a> {
    let seeds = config.retry_join.iter().chain(&config.start_join);
    Membership {
        config,
        agent,
        seeds: seeds.filter_map(|seed| resolve_addr(seed, config.bind.port()).ok()).flatten().collect(),
        former_peers: PeerHistory::read(config).unwrap_or_default().former,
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

/// Deletes the agent's state files. Fails if a key or a state file may still be on this host. To find leftovers, it
/// uses both the configuration and the information that the agent reported before it was stopped.
fn delete_files(
    configured: StoredFiles,
    loaded: &Result<AgentConfig, Problem>,
    former_agent: Option<&RunningAgent>,
) -> Result<(), Problem> {
    // Also delete the default files, because an interrupted `serf init` can leave a keyring that no setting refers to.
    let deleted = deletion::delete_all(&[configured, default_files(service::state_folder())]);
    // Call `check_are_gone` even if the deletion failed, because it also saves the paths of leftover files to disk.
    // These paths came from the agent, which is stopped by now. A repeated reset could not find them any other way.
    let startup = former_agent.and_then(|agent| agent.info.startup());
    let checked = deletion::check_are_gone(&startup.map(|startup| startup.files).unwrap_or_default());
    deleted?;
    let config = loaded.as_ref().map_err(|why| {
        problem!("{why}\nSo the key may still be on this host. Correct the error, and repeat this command.")
    })?;
    if former_agent.is_some_and(|agent| has_key_outside_files(config, agent)) {
        return Err(problem!(
            "The key of the agent is not in {CONFIG_FOLDER}, so it may still be on this host. Remove it from the flags \
             and the variables of the service, and repeat this command."
        ));
    }
    checked?;
    remove_if_present(Path::new(OWN_FILE)).context(format_args!("Error deleting {OWN_FILE}"))
}

/// Restarts the service after the reset, provided that the remaining configuration lets only this host connect to the
/// agent. Returns a message for the user, or an error that explains why the service must stay stopped.
fn start_closed_service(
    former_agent: Option<&RunningAgent>,
    is_interrupted: &AtomicBool,
) -> Result<String, Problem> {
    let unusable = |why| problem!("The agent would not start. {why}");
    let LoadedConfig { config, sources, .. } = load_config_with_sources().map_err(unusable)?;
    examine(&config, &sources, Entrance::Init, &Ports::default()).check_is_accepted()?;
    let mut findings = find_opening_settings(&config, &sources);
    findings.extend(find_opening_flags(former_agent.and_then(|agent| agent.info.startup())));
    if !findings.is_empty() {
        return Err(findings.join("\n").into());
    }
    let Some(restarted) = service::restart() else { return Ok(NO_SERVICE.into()) };
    restarted.map_err(|why| problem!("{why}\n{SEE_LOG}"))?;
    let start = Instant::now();
    loop {
        match ask_agent(&config) {
            Ok(agent) if is_closed(&agent) => {
                boot::enable_after_reset()?;
                return Ok(
                    "The agent accepts connections only from this host, as after a new installation.".into()
                );
            }
            // The restarted agent should be local-only, but has an external address, seeds or a key. Someone may have
            // edited the service's command-line flags since the previous agent started.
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
    let advice = boot::disable().and_then(|advice| stopped.map(|()| advice)).map_err(|why| {
        problem!("{reason}\nStop the service yourself, and keep it from starting at boot, because {why}.")
    })?;
    Ok(format!("{reason}\nSo the service has been stopped and disabled. {advice}"))
}

fn describe_departure(departure: Departure, name: &Text) -> String {
    let finding = match departure {
        Departure::Announced => {
            "has left, and has asked the other members to forget it. If one still lists it in a minute"
        }
        Departure::Unannounced => {
            "could not ask the other members to forget it. To remove it from their lists"
        }
        Departure::NotRunning => "was not running. If the other members still list it",
        Departure::NameOfOther(addr) => {
            return format!(
                "The name '{name}' belongs to the member at {addr}. It stays in the cluster, so do not prune it."
            );
        }
    };
    format!("'{name}' {finding}, run this on a member:\n\n    serf force-leave -prune {name}\n")
}
