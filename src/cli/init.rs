//! `serf init`: sets up this host as the first member of an encrypted cluster, or as a further one.
//!
//! All checks come first. Then the command creates the keyring, writes its own configuration file with the settings
//! that the user's files lack, and restarts the service. If the agent does not work, the old files are restored.

mod address;
mod host;
mod plan;
mod token;

use super::console::{Console, Failure};
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::config::{AgentConfig, Flags};
use crate::model::{NodeName, Text};
use crate::newcomer::Newcomer;
use crate::rpc::record::MemberInfo;
use crate::system::service::{self, CONFIG_FOLDER};
use crate::wire::message::Source;
use host::{RunningAgent, ask_agent, check_is_not_excluded, check_is_reachable, load_config, load_keys};
use plan::{OWN_FILE, Plan};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::collections::BTreeSet;
use std::io::{self, BufRead, IsTerminal, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use token::Token;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "init",
    arguments: "[options]",
    operands: Operands::Others,
    synopsis: "Sets up this host for an encrypted cluster",
    about: "Creates a key and the file /etc/serf/init.json, and restarts the service. Run it as root on the first \
            host. On each further host, run 'serf init -join' with the token from 'serf init -token'. Your other files \
            and an existing key stay as they are. 'serf help cluster' shows an example.",
    options: &[BIND.spec, JOIN.spec, TOKEN.spec],
};

const BIND: Flag<Text> = option(
    SettingKind::Text,
    "--bind",
    "Use this address of the host for the cluster. You need it on the first host if that has several addresses.",
)
.with_placeholder("addr[:port]")
.into_flag();

const JOIN: Flag<bool> = option(
    SettingKind::Switch,
    "--join",
    "Read a token from standard input, and join its cluster. If the name of this host is in use, or a firewall is in \
     the way, nothing changes.",
)
.into_flag();

const TOKEN: Flag<bool> = option(
    SettingKind::Switch,
    "--token",
    "Print a token for further hosts. Keep it secret: it contains the key of the cluster.",
)
.into_flag();

/// Maximum number of addresses in a token.
const MAX_SEEDS: usize = 4;
/// Maximum size of the input that is searched for the token, in bytes.
const MAX_INPUT_BYTES: u64 = 64 * 1024;
/// Maximum time for the restarted agent to respond, and to join.
const START_TIMEOUT: Duration = Duration::from_secs(45);
const SEE_LOG: &str = "The log of the agent shows the reason; under systemd, run 'journalctl -u serf'. \
                       'serf agent -check-config -config-dir=/etc/serf' finds files that it cannot read.";

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if !flags.rest.is_empty() {
        let why = "init takes only flags. -join reads the token from standard input, where other users cannot see it";
        return Err(Failure::Misuse(why.into()));
    } else if flags.is_enabled(&TOKEN) && flags.num_given() > 1 {
        return Err(Failure::Misuse("-token takes no other flags".into()));
    } else if flags.is_enabled(&TOKEN) {
        let token = create_token().map_err(Failure::Message)?;
        console.print_error_line(
            "This token contains the key of the cluster. Keep it as secret as a root password.",
        );
        return console.print_line(token.encode());
    }
    let folder = Path::new(CONFIG_FOLDER).ancestors().find(|folder| folder.exists());
    if folder.is_none_or(|folder| rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).is_err()) {
        return Err(Failure::Message(format!("Cannot write to {CONFIG_FOLDER}. Run this command as root.")));
    }
    let token = flags.is_enabled(&JOIN).then(|| read_token(console)).transpose().map_err(Failure::Message)?;
    let unchanged = |why| Failure::Message(format!("{why}\nNothing has been changed."));
    let plan = Plan::new(flags.text_value(&BIND), token.as_ref()).map_err(unchanged)?;
    // From here on, a signal ends only the waiting, so that the files are restored.
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
            .map_err(|why| unchanged(why.to_string()))?;
    }
    let _lock = plan.lock_and_save_key().map_err(unchanged)?;
    let undo = |why: String| match plan.undo() {
        Ok(()) => format!("{why}\nThe previous files have been restored."),
        Err(error) => format!("{why}\nThe previous files could not be restored: {error}"),
    };
    let config = plan.apply().map_err(|why| Failure::Message(undo(why)))?;
    // The uptime distinguishes the old agent from the new one, but counts only whole seconds.
    if ask_agent(&config).is_ok_and(|agent| agent.uptime.is_zero()) {
        std::thread::sleep(Duration::from_secs(1));
    }
    // The restart is needed even if no file has changed, because an earlier call may have been interrupted before it.
    let restarted_at = Instant::now();
    let started = service::restart().map(|restarted| {
        let cause = if is_interrupted.load(Relaxed) { "Interrupted." } else { SEE_LOG };
        restarted.map_err(|why| format!("{why}\n{cause}"))?;
        confirm(&plan, &config, token.as_ref(), restarted_at, &is_interrupted)
    });
    let started = started.transpose().map_err(|why| {
        let why = undo(why);
        Failure::Message(match service::restart() {
            Some(Err(error)) => format!("{why}\nThe agent has not started with them either: {error}"),
            _ => format!("{why}\nThe service has been told to restart. Check it with 'serf members'."),
        })
    })?;
    if let Some((path, _)) = &plan.keyring {
        let what = if token.is_some() { "Saved the key" } else { "Created a new cluster, with its key" };
        console.print_line(format!("{what} in {}", path.display()))?;
    }
    console.print_line(format!("Wrote {OWN_FILE}"))?;
    let addr = announced_address(&config);
    if addr != config.bind && !address::is_reachable_address(addr.ip()) {
        console.print_error_line(format!(
            "Warning: the setting 'advertise' announces {addr}, which is not an address of this host."
        ));
    }
    let Some(agent) = started else {
        return console.print_line(format!(
            "The service 'serf' is not set up on this host. Start or restart the agent yourself, as the owner of {}:\n\n    \
             serf agent -config-dir={CONFIG_FOLDER}",
            service::state_folder().display()
        ));
    };
    let is_lost = |name: &&Text| agent.members.first().is_some_and(|own| !own.tags.contains_key(*name));
    for name in plan.old_tags.keys().filter(is_lost) {
        console.print_error_line(format!("Warning: the restart has removed the tag '{name}'."));
    }
    print_next_steps(&config, &agent, console)
}

/// Checks that the restarted agent works, and that other members reach it under its name and address.
fn confirm(
    plan: &Plan,
    config: &AgentConfig,
    token: Option<&Token>,
    restarted_at: Instant,
    is_interrupted: &AtomicBool,
) -> Result<RunningAgent, String> {
    let agent =
        wait_for_agent(config, restarted_at, plan, is_interrupted).map_err(|why| format!("{why}\n{SEE_LOG}"));
    // The flags of the service can override the configured name.
    let name =
        agent.as_ref().ok().and_then(|agent| NodeName::new(agent.members.first()?.name.as_bytes()).ok());
    let agent = agent.and_then(|agent| match agent.members.len() {
        1 => check_is_not_excluded(config, &agent).map(|()| agent),
        _ => check_is_reachable(config).map(|()| agent),
    });
    // Since the first check, another host can have taken the name, or the keys can have changed. That would also
    // explain the other errors.
    if let (Some(token), Some(keys)) = (token, load_keys(&config.keys)?) {
        let me = Source { node: name.unwrap_or(config.node_name.clone()), addr: announced_address(config) };
        Newcomer::new(keys, token.label.clone(), me, config.bind).check_as_member(&token.seeds)?;
    }
    agent
}

fn announced_address(config: &AgentConfig) -> SocketAddr {
    config.advertise.filter(|addr| !addr.ip().is_unspecified()).unwrap_or(config.bind)
}

/// Waits until the agent runs with this configuration, and has found the members that the plan expects. An init script
/// can succeed although an agent from before `restarted_at` keeps the ports.
fn wait_for_agent(
    config: &AgentConfig,
    restarted_at: Instant,
    plan: &Plan,
    is_interrupted: &AtomicBool,
) -> Result<RunningAgent, String> {
    let start = Instant::now();
    let expected = announced_address(config);
    let has_address =
        |agent: &RunningAgent| agent.members.first().is_some_and(|own| own.gossip_addr() == expected);
    loop {
        let problem = match ask_agent(config) {
            Ok(agent) if agent.uptime > restarted_at.elapsed() => {
                "An agent is running that the service has not restarted. Stop it first.".into()
            }
            Ok(agent) if !agent.is_encrypted || !agent.has_rpc_users || !has_address(&agent) => {
                return Err(format!("The agent does not use the settings in {CONFIG_FOLDER}."));
            }
            Ok(agent)
                if !plan.others.is_empty()
                    && !agent.members.iter().any(|it| plan.others.contains(&it.gossip_addr())) =>
            {
                "The agent is running, but has not joined the cluster.".into()
            }
            Ok(agent) if plan.expects_members && agent.members.len() == 1 => format!(
                "The agent finds no other member. To change its address while none is running, edit {OWN_FILE} yourself."
            ),
            Ok(agent) => return Ok(agent),
            Err(why) => format!("The agent has not started: {why}"),
        };
        if is_interrupted.load(Relaxed) {
            return Err(format!("Interrupted. {problem}"));
        } else if start.elapsed() > START_TIMEOUT {
            return Err(problem);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn print_next_steps(
    config: &AgentConfig,
    agent: &RunningAgent,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let name = agent.members.first().map(|own| own.name.clone()).unwrap_or_default();
    let addr = announced_address(config);
    let count = agent.members.len();
    let ports: BTreeSet<String> =
        agent.members.iter().map(|it| it.gossip_addr().port().to_string()).collect();
    console.print_line(format!(
        "'{name}' is running at {addr}. Members that are alive: {count}\n\
         Most commands need sudo. To allow more users, set rpc_users.\n\
         To add a host, allow TCP and UDP on port {} between all hosts, and run there:\n\n    \
         ssh {} sudo serf init -token | sudo serf init -join",
        ports.into_iter().collect::<Vec<_>>().join(" and "),
        addr.ip()
    ))
}

fn create_token() -> Result<Token, String> {
    let is_root = rustix::process::geteuid().is_root();
    let as_root = |why| if is_root { why } else { format!("{why}\nRun this command as root.") };
    let config = load_config().map_err(as_root)?;
    let keys =
        load_keys(&config.keys).map_err(as_root)?.ok_or("This host has no key. Run 'serf init' first.")?;
    let agent = ask_agent(&config).map_err(|why| format!("The agent has to be running: {why}"))?;
    if !agent.is_encrypted {
        return Err("The running agent does not use the key yet. Restart it.".into());
    }
    check_is_not_excluded(&config, &agent)?;
    let seeds: Vec<_> = agent.members.iter().map(MemberInfo::gossip_addr).take(MAX_SEEDS).collect();
    if seeds.iter().all(|seed| seed.ip().is_loopback()) {
        return Err("Other hosts cannot reach this agent. Run 'serf init' first.".into());
    }
    Ok(Token { keys, label: config.label, seeds })
}

/// Reads lines until one contains a token. Others can come from `ssh` or `sudo`.
fn read_token(console: &mut Console<'_>) -> Result<Token, String> {
    let is_pasted = io::stdin().is_terminal();
    if is_pasted {
        console
            .print_error_line("Paste the token from 'sudo serf init -token' on a member, and press Enter:");
    }
    let mut token = Token::decode("");
    for line in io::stdin().lock().take(MAX_INPUT_BYTES).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        token = Token::decode(&line);
        if token != Token::decode("") || is_pasted && !line.trim().is_empty() {
            break;
        }
    }
    Ok(token?)
}
