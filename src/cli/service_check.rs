//! The check before the service is started or restarted. It is not a command for users: the scripts of the services and
//! the installers run it, and so do some commands (`system/restart_check.rs`).
//!
//! ```text
//! serf --check-service
//! serf --check-service start|supervised-start PID USER[:GROUP] CAPABILITIES agent FLAG…
//! ```
//!
//! The first form takes the flags, the user and the working folder from the running agent. The second one is for a script
//! that starts the agent itself: `PID` is the agent that it would stop, and an empty `USER` is the caller. The process
//! becomes the agent's user, because root can read more files than that user, but follows fewer links.
//!
//! The exit status is [`REFUSAL_STATUS`] if the agent would not start, and the last line of standard error is then the
//! cause. Callers go on after any other status, so that a check that cannot run prevents nothing.

use super::console::Console;
use crate::agent::find_snapshot_holder;
use crate::config::options::AGENT;
use crate::config::{AgentConfig, LoadFailure, LoadedConfig, Parsed, parse_arguments, sanitize_message};
use crate::daemon::copy_to_syslog;
use crate::daemon::findings::{Entrance, FindingKind, Findings, Ports, examine};
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::privileges::{
    Capability, ProcessRights, become_user, has_file_capabilities, lowest_own_port,
};
use crate::system::process::Process;
use crate::system::restart_check::REFUSAL_STATUS;
use crate::system::service;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::ExitCode;

/// Start of an agent that is to be checked.
struct PlannedStart {
    entrance: Entrance<'static>,
    flags: Vec<OsString>,
    ports: Ports,
}

enum CheckError {
    Refused(Problem),
    /// Whether the agent would start is unknown.
    Unchecked(Problem),
}

pub(super) fn run(arguments: &[OsString]) -> ExitCode {
    let mut out = std::io::stdout();
    let mut err = std::io::stderr();
    let console = &mut Console::for_std_streams(&mut out, &mut err);
    let start = if arguments.is_empty() { imitate_running_agent() } else { imitate_script(arguments) };
    match start.map_err(CheckError::Unchecked).and_then(|start| check(start, console)) {
        Ok(()) => {}
        Err(CheckError::Unchecked(why)) => {
            console.warn(format!("the configuration has not been checked: {why}").as_bytes());
        }
        Err(CheckError::Refused(why)) => {
            console.report_error(&why.to_string());
            return ExitCode::from(REFUSAL_STATUS);
        }
    }
    ExitCode::SUCCESS
}

fn check(start: PlannedStart, console: &mut Console<'_>) -> Result<(), CheckError> {
    let PlannedStart { entrance, flags, ports } = start;
    let Parsed::Run(flags) = parse_arguments(&AGENT, flags)
        .context("Error in the flags of the service")
        .map_err(CheckError::Refused)?
    else {
        return Err(CheckError::Unchecked("the flags of the service start no agent".into()));
    };
    let (findings, syslog) = match AgentConfig::load_with_sources(&flags, true) {
        Ok(LoadedConfig { config, warnings, sources }) => {
            warnings.iter().for_each(|line| console.print_error_line(sanitize_message(line)));
            (examine(&config, &sources, entrance, &ports), config.syslog())
        }
        Err(error) => {
            let kind = match error.failure {
                LoadFailure::Invalid => FindingKind::Invalid,
                LoadFailure::MissingInput => FindingKind::MissingInput,
                LoadFailure::Stream => return Err(CheckError::Unchecked(error.problem)),
            };
            let mut findings = Findings::new(entrance);
            findings.add(kind, error.problem);
            (findings, error.syslog)
        }
    };
    findings.warnings().iter().for_each(|line| console.print_error_line(line));
    findings.check_is_accepted().map_err(|why| {
        // At boot, the output of the service is not kept.
        if matches!(entrance, Entrance::Start | Entrance::SupervisedStart) {
            copy_to_syslog(syslog, &why.to_string());
        }
        CheckError::Refused(why)
    })
}

/// Takes on the surroundings in which a script will start the agent.
fn imitate_script(arguments: &[OsString]) -> Result<PlannedStart, Problem> {
    let [kind, id, user, capabilities, _command, flags @ ..] = arguments else {
        return Err("the script of the service passes too few arguments".into());
    };
    let starting_agent = id.to_string_lossy().parse().ok().map(Process);
    let held =
        if id.is_empty() { Some(Vec::new()) } else { starting_agent.and_then(Process::listen_addresses) };
    let entrance = match held.as_deref() {
        // An agent without listeners still waits for its address, so its end is no loss.
        Some([]) if kind == "start" => Entrance::Start,
        Some([]) => Entrance::SupervisedStart,
        _ => Entrance::Restart,
    };
    let mut has_all_ports = Capability::NET_BIND_SERVICE.is_in(&capabilities.to_string_lossy());
    if !user.is_empty() {
        has_all_ports |= has_file_capabilities();
        become_named_user(&user.to_string_lossy())?;
    }
    let lowest_allowed = if has_all_ports { 0 } else { lowest_own_port() };
    Ok(PlannedStart {
        entrance,
        flags: flags.to_vec(),
        ports: Ports { held, starting_agent, lowest_allowed },
    })
}

fn become_named_user(names: &str) -> Result<(), Problem> {
    let accounts = Accounts::read();
    let unknown = || problem!("'{names}' is not in /etc/passwd and /etc/group");
    let (user, group) = names.split_once(':').unwrap_or((names, ""));
    let (uid, primary_group) = accounts.ids(user).ok_or_else(unknown)?;
    let gid = if group.is_empty() { primary_group } else { accounts.group_id(group).ok_or_else(unknown)? };
    become_user(uid, gid, &accounts.supplementary_groups(uid)).context(format_args!("cannot act as '{user}'"))
}

/// Takes on the surroundings of the service's agent. Unlike the files of the service, the process shows the result of
/// variables, wrapper scripts and sandboxes.
fn imitate_running_agent() -> Result<PlannedStart, Problem> {
    let (agent, running_flags) = find_agent().ok_or("the process of the agent was not found")?;
    let property = |name| service::read_property(name).unwrap_or_default();
    let command = property("ExecStart");
    let flags = find_changed_flags(&command, &running_flags)?.unwrap_or(running_flags);
    let is_dynamic = command.contains('$') || !property("ExecStartPre").trim().is_empty();
    let writable_paths = property("ReadWritePaths");
    let rights =
        ProcessRights::read(&agent.0.to_string()).filter(|rights| !rights.exceeds_file_rights_of_user());
    let rights = rights.ok_or("the agent has other rights than its user")?;
    let accounts = Accounts::read();
    if accounts.ids(property("User").trim()).is_some_and(|(uid, _)| uid != rights.uid) {
        return Err("the agent does not run as the user of the service".into());
    }
    // The new agent also gets the groups that have been added since the start.
    let mut groups = accounts.supplementary_groups(rights.uid);
    groups.extend(
        property("SupplementaryGroups").split_whitespace().filter_map(|name| accounts.group_id(name)),
    );
    groups.extend(&rights.supplementary_groups);
    let held = agent.listen_addresses();
    let granted = property("AmbientCapabilities");
    let has_all_ports =
        rights.has(&Capability::NET_BIND_SERVICE) || Capability::NET_BIND_SERVICE.is_in(&granted);
    let mut entered = agent.enter_surroundings();
    // In a container, root may not look into the processes of other users.
    let is_hidden = entered.as_ref().is_err_and(|why| why.kind() == ErrorKind::PermissionDenied);
    if is_hidden {
        entered = std::env::set_current_dir(property("WorkingDirectory").trim());
    }
    entered
        .and_then(|()| become_user(rights.uid, rights.gid, &groups))
        .context("cannot act as the running agent")?;
    let lowest_allowed = if has_all_ports { 0 } else { lowest_own_port() };
    let has_outdated_sandbox = writable_paths.split_whitespace().any(is_read_only);
    let entrance = if is_dynamic || is_hidden || has_outdated_sandbox {
        Entrance::UncertainRestart
    } else {
        Entrance::Restart
    };
    Ok(PlannedStart { entrance, flags, ports: Ports { held, starting_agent: Some(agent), lowest_allowed } })
}

/// Returns whether an entry of `ReadWritePaths` is mounted read-only for this process.
fn is_read_only(entry: &str) -> bool {
    statvfs(entry.trim_start_matches(['-', '+']))
        .is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Returns the process of the service's agent, and its flags.
fn find_agent() -> Option<(Process, Vec<OsString>)> {
    let main_process = service::read_property("MainPID").and_then(|id| id.trim().parse().ok());
    let snapshot_holder = find_snapshot_holder(&service::state_folder().join("snapshot"));
    main_process.into_iter().chain(snapshot_holder).map(Process).find_map(|process| {
        let arguments = process.arguments()?;
        let (command, flags) = arguments.split_first()?;
        (command == AGENT.name).then(|| (process, flags.to_vec()))
    })
}

/// Returns the flags in the property `ExecStart`, if they visibly differ from those of the running agent.
fn find_changed_flags(property: &str, running: &[OsString]) -> Result<Option<Vec<OsString>>, Problem> {
    let command = property.split(" ; ").find_map(|field| field.strip_prefix("argv[]=")).unwrap_or_default();
    let words: Vec<OsString> = command.split(' ').map(OsString::from).collect();
    let [_program, name, flags @ ..] = &words[..] else { return Ok(None) };
    let space = OsString::from(" ");
    if name != AGENT.name || command.contains('$') || flags.join(&space) == running.join(&space) {
        return Ok(None);
    }
    // systemd prints no quotes, so a value with a space falls apart.
    match parse_arguments(&AGENT, flags.to_vec()) {
        Ok(Parsed::Run(parsed)) if parsed.rest.is_empty() => Ok(Some(flags.to_vec())),
        _ => Err("the flags of the service have changed since the agent started".into()),
    }
}
