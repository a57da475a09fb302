//! Checks the configuration before the service is started or restarted. This is an internal mode, used by service
//! scripts, by installers and by some commands (`system/restart_check.rs`).
//!
//! ```text
//! serf --check-service
//! serf --check-service start|supervised-start PID USER[:GROUP] CAPABILITIES agent FLAG…
//! ```
//!
//! The first form copies the flags, the user and the working directory from the running agent. The second form is for
//! scripts that start the agent themselves. There, `PID` is the agent that the script would stop, and an empty `USER`
//! means the calling user. The check runs as the agent's user, because root would get different results: root can read
//! any file, and this program refuses to follow other users' symbolic links when it runs as root.
//!
//! If the agent would not start, the exit status is [`REFUSAL_STATUS`], and the last line of standard error gives the
//! cause. Callers proceed on any other status, so that a broken check never blocks the service.
//!
//! An installer that leaves the old agent running after a refusal then calls `serf --report-skipped-restart`.

use super::console::Console;
use crate::agent::find_snapshot_holder;
use crate::config::options::AGENT;
use crate::config::{AgentConfig, LoadFailure, LoadedConfig, Parsed, parse_arguments, sanitize_message};
use crate::daemon::copy_to_syslog;
use crate::daemon::findings::{Entrance, FindingKind, Findings, Ports, examine};
use crate::model::{Context, Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::outdated_agent;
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

pub(super) const SKIPPED_FLAG: &str = "--report-skipped-restart";
/// File in which the init script stores the process ID of the agent.
const PID_FILE: &str = "/run/serf.pid";

/// Conditions under which the agent would be started, as input for the check.
struct PlannedStart {
    entrance: Entrance<'static>,
    flags: Vec<OsString>,
    ports: Ports,
}

enum CheckError {
    Refused(Problem),
    /// The check could not be performed, so it is unknown whether the agent would start.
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

/// Makes it a concern that an upgrade has left the agent of the service running.
///
/// The agent gets no signal to reload its files. It could be HashiCorp's, whose reload erases the stored tags.
pub(super) fn report_skipped_restart() -> ExitCode {
    let is_noted = find_agent().is_some_and(|(agent, _)| outdated_agent::write_note(agent).is_ok());
    if is_noted { ExitCode::SUCCESS } else { ExitCode::FAILURE }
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
        // Also log the error to syslog, because the output of a service script is discarded during boot.
        if matches!(entrance, Entrance::Start | Entrance::SupervisedStart) {
            copy_to_syslog(syslog, &why.to_string());
        }
        CheckError::Refused(why)
    })
}

/// Parses the arguments from a service script, and switches to the user as which the script will start the agent.
fn imitate_script(arguments: &[OsString]) -> Result<PlannedStart, Problem> {
    let [kind, id, user, capabilities, _command, flags @ ..] = arguments else {
        return Err("the script of the service passes too few arguments".into());
    };
    let starting_agent = id.to_string_lossy().parse().ok().map(Process);
    let held =
        if id.is_empty() { Some(Vec::new()) } else { starting_agent.and_then(Process::listen_addresses) };
    let entrance = match held.as_deref() {
        // No agent is listening: either none is running, or it is still waiting for its IP address. So there is no
        // working agent to protect, and the check treats this as a first start instead of a restart.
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

/// Makes this process imitate the running agent: its user, groups, working directory and sandbox. These are read from
/// the agent's process rather than from the service files, so that the effects of variables, wrapper scripts and
/// sandboxing are included.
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
    // Look up the user's current groups, because a restarted agent also gets any groups that were added after the
    // running agent started.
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
    // In a container, even root may be denied access to other users' processes. Fall back to the unit's working
    // directory.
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
    let in_pid_file = std::fs::read_to_string(PID_FILE).ok().and_then(|id| id.trim().parse().ok());
    main_process.into_iter().chain(snapshot_holder).chain(in_pid_file).map(Process).find_map(|process| {
        let arguments = process.arguments()?;
        let (command, flags) = arguments.split_first()?;
        (command == AGENT.name).then(|| (process, flags.to_vec()))
    })
}

/// Returns the agent flags from systemd's `ExecStart` property if they differ from the flags of the running agent
/// (`running`). Returns `None` if they are the same, or if unexpanded variables prevent a comparison.
fn find_changed_flags(property: &str, running: &[OsString]) -> Result<Option<Vec<OsString>>, Problem> {
    let command = property.split(" ; ").find_map(|field| field.strip_prefix("argv[]=")).unwrap_or_default();
    let words: Vec<OsString> = command.split(' ').map(OsString::from).collect();
    let [_program, name, flags @ ..] = &words[..] else { return Ok(None) };
    let space = OsString::from(" ");
    if name != AGENT.name || command.contains('$') || flags.join(&space) == running.join(&space) {
        return Ok(None);
    }
    // systemd prints the command without quotes, so a value that contains a space has been split into several words
    // above. Use the flags only if they still parse cleanly.
    match parse_arguments(&AGENT, flags.to_vec()) {
        Ok(Parsed::Run(parsed)) if parsed.rest.is_empty() => Ok(Some(flags.to_vec())),
        _ => Err("the flags of the service have changed since the agent started".into()),
    }
}
