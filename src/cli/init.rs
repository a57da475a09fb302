//! `serf init`: sets up this host to create a new encrypted cluster, or to join an existing one.
//!
//! The command runs all checks before it changes anything. It then creates the keyring, writes any missing settings to
//! its own configuration file, and restarts the service. If the restarted agent does not work, the old files are
//! restored. An agent that is already running with these settings and keys is not restarted.
//!
//! | file | step |
//! | --- | --- |
//! | `host` | reads the facts about this host |
//! | `decision`, `address`, `settings` | decide without I/O what to do, and refuse what would harm the host |
//! | `plan` | asks the cluster of the `token`, through `newcomer/` |
//! | `preflight` | checks that a running agent would work again after its restart |
//! | `files`, `snapshot_backup` | write the files, and restore them |
//! | `restart`, `exclusion` | restart the service, and confirm that the agent works |
//! | `reset` | `-reset`, which takes the host out of its cluster |
//! | `boot` | enables a service that a reset has disabled |

mod address;
mod boot;
mod decision;
mod exclusion;
mod files;
mod host;
mod plan;
mod preflight;
mod reset;
mod restart;
mod settings;
mod snapshot_backup;
mod token;

use super::console::{Console, Failure};
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::config::{AgentConfig, Flags, LoadedConfig, parse_listen_address, sanitize_message};
use crate::model::compact::CollectSet;
use crate::model::{Context, Problem, Text, problem};
use crate::rpc::record::MemberInfo;
use crate::system::privileges::is_root;
use crate::system::service::{self, CONFIG_FOLDER};
use address::announced_address;
use decision::{Action, Request, decide};
use exclusion::check_is_not_excluded;
use files::{FileChange, add_nothing_changed_note, catch_signals, check_is_writable};
use host::{InitFacts, RunningAgent, ask_agent, load_config, load_config_with_sources, load_keys};
use plan::Plan;
use preflight::{check_agent_can_restart, check_sandbox, examine_plan};
use restart::Restart;
use settings::OWN_FILE;
use snapshot_backup::SnapshotBackup;
use std::io::{self, BufRead, IsTerminal, Read};
use token::{Token, TokenError};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "init",
    arguments: "[options]",
    operands: Operands::Others,
    synopsis: "Sets up this host for an encrypted cluster",
    about: "Creates a key and the file /etc/serf/init.json, and restarts the service. Run it as root on the first \
            host. On each further host, run 'serf init -join' with the token from 'serf init -token'. Your other files \
            and an existing key stay as they are, and an agent that already has these settings is not restarted. \
            'serf init -reset' takes the host out of its cluster. 'serf help cluster' shows examples.",
    options: &[BIND.spec, JOIN.spec, RESET.spec, TOKEN.spec],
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

const RESET: Flag<bool> = option(
    SettingKind::Switch,
    "--reset",
    "Take this host out of its cluster for good: leave, and delete the key and all that 'serf init' and the agent have \
     stored. On a terminal, the command asks first.",
)
.into_flag();

const TOKEN: Flag<bool> = option(
    SettingKind::Switch,
    "--token",
    "Print a token for further hosts. Keep it secret: it contains the key of the cluster.",
)
.into_flag();

const ENABLED: &str = "The service, which 'serf init -reset' had disabled, starts at boot again.";
/// Maximum number of addresses in a token.
const MAX_SEEDS: usize = 4;
/// Maximum size of the input that is searched for the token, in bytes.
const MAX_INPUT_BYTES: u64 = 64 * 1024;

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if !flags.rest.is_empty() {
        let why = "init takes only flags. -join reads the token from standard input, where other users cannot see it";
        return Err(Failure::Misuse(why.into()));
    }
    if flags.is_enabled(&TOKEN) && flags.num_given() > 1 {
        return Err(Failure::Misuse("-token takes no other flags".into()));
    }
    if flags.is_enabled(&RESET) && flags.num_given() > 1 {
        return Err(Failure::Misuse("-reset takes no other flags".into()));
    }
    if flags.is_enabled(&TOKEN) {
        let token = create_token()?;
        console.print_error_line(
            "This token contains the key of the cluster. Keep it as secret as a root password.",
        );
        return console.print_line(token.encode());
    }
    check_is_writable()?;
    if flags.is_enabled(&RESET) {
        return reset::run(console);
    }
    let token = if flags.is_enabled(&JOIN) { Some(read_token(console).map_err(Problem::new)?) } else { None };
    set_up_host(flags.text_value(&BIND), token.as_ref(), console)
}

fn set_up_host(bind: Option<&Text>, token: Option<&Token>, console: &mut Console<'_>) -> Result<(), Failure> {
    let LoadedConfig { config, warnings, sources } =
        load_config_with_sources().map_err(add_nothing_changed_note)?;
    // Suppress the warnings if there are no configuration files yet. That is expected here, because this command writes
    // the first one.
    if !sources.files().is_empty() {
        warnings.iter().for_each(|line| console.print_error_line(sanitize_message(line)));
    }
    let seeds = token.map_or(&[][..], |token| &token.seeds);
    let facts = InitFacts::collect(config, &sources, seeds).map_err(add_nothing_changed_note)?;
    let plan = make_plan(&facts, bind, token).map_err(add_nothing_changed_note)?;
    let findings = examine_plan(&facts, &sources, &plan);
    findings.check_is_accepted().map_err(add_nothing_changed_note)?;
    findings.warnings().iter().for_each(|line| console.print_error_line(line));
    if let Some(agent) = plan.find_unaffected_agent(&facts) {
        check_is_not_excluded(&facts.config, agent).map_err(add_nothing_changed_note)?;
        let outcome = if boot::enable_after_reset()? { ENABLED } else { "Nothing has been changed." };
        console.print_line(format!("The agent already runs with these settings and keys. {outcome}"))?;
        return print_next_steps(&facts.config, agent, console);
    }
    check_agent_can_restart(&facts, &plan).map_err(add_nothing_changed_note)?;
    // From here on, signals do not kill the process. They only cancel the wait for the agent, so that the command can
    // still restore the files.
    let is_interrupted = catch_signals().map_err(add_nothing_changed_note)?;
    let change = FileChange::begin(&facts, &plan).map_err(add_nothing_changed_note)?;
    let config = change
        .write_settings()
        // Check the configuration inside the service's sandbox. This is possible only after all files have been
        // written.
        .and_then(|config| check_sandbox().map(|()| config))
        .map_err(|why| problem!("{why}\n{}", describe_restoration(&change, change.undo())))?;
    // Back up the snapshot only when joining. A join writes the new cluster's members to the snapshot, and that must be
    // undone if the join fails.
    let snapshot =
        config.snapshot_path.as_deref().filter(|_| plan.action == Action::Join).map(SnapshotBackup::save);
    let restart = Restart {
        config: &config,
        expected_members: &plan.expected_members,
        token,
        is_interrupted: &is_interrupted,
    };
    let agent = restart.run().map_err(|why| problem!("{why}\n{}", roll_back(&change, snapshot)))?;
    let was_disabled = agent.is_some() && boot::enable_after_reset()?;
    print_changes(&facts, &plan, &change, &config, console)?;
    let Some(agent) = agent else {
        return console.print_line(format!(
            "The service 'serf' is not set up on this host. Start or restart the agent yourself, as the owner of {}:\n\n    \
             serf agent -config-dir={CONFIG_FOLDER}",
            facts.state_folder.display()
        ));
    };
    if facts.own_file.is_some() {
        console.print_line(describe_restart(&facts, &change))?;
    }
    if was_disabled {
        console.print_line(ENABLED)?;
    }
    warn_of_lost_tags(&facts, &config, &agent, console);
    print_next_steps(&config, &agent, console)
}

fn make_plan(facts: &InitFacts, bind: Option<&Text>, token: Option<&Token>) -> Result<Plan, Problem> {
    let kind = SettingKind::Listen(Some(facts.config.bind.port()));
    let bind = bind.map(|text| parse_listen_address("bind", &text.to_lossy(), kind)).transpose()?;
    let decision = decide(facts, Request { bind, token }).map_err(Problem::new)?;
    Plan::new(facts, decision, token)
}

/// Rolls back after a failed restart: restores the old files, and restarts the service again. Returns a message that
/// describes the outcome.
fn roll_back(change: &FileChange<'_>, snapshot: Option<SnapshotBackup<'_>>) -> String {
    let snapshot_result = snapshot.map_or(Ok(()), SnapshotBackup::stop_agent_and_restore);
    let restoration = describe_restoration(change, change.undo().and(snapshot_result));
    if let Some(Err(why)) = service::restart() {
        return format!("{restoration}\nA further restart has failed as well: {why}");
    }
    format!("{restoration}\nThe service has been told to restart. Check it with 'serf members'.")
}

fn describe_restoration(change: &FileChange<'_>, result: io::Result<()>) -> String {
    match result {
        Ok(()) if change.changes_nothing() => {
            format!(
                "This command has changed no settings or keys, so check your own changes in {CONFIG_FOLDER}."
            )
        }
        Ok(()) => "The previous files have been restored.".into(),
        Err(why) => format!("The previous files could not be restored: {why}"),
    }
}

fn describe_restart(facts: &InitFacts, change: &FileChange<'_>) -> &'static str {
    match &facts.agent {
        None => "Started the agent, which was not running",
        Some(agent)
            if !change.changes_nothing() || agent.info.settings_checksum != Some(facts.settings_checksum) =>
        {
            "Restarted the agent, so that it uses the current settings"
        }
        Some(_) => "Restarted the agent",
    }
}

fn print_changes(
    facts: &InitFacts,
    plan: &Plan,
    change: &FileChange<'_>,
    config: &AgentConfig,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    if let Some(keyring) = &plan.new_keyring {
        let what = if plan.action == Action::Create {
            "Created a new cluster, with its key"
        } else {
            "Saved the key"
        };
        console.print_line(format!("{what} in {}", keyring.path.display()))?;
    }
    if change.has_new_settings {
        console.print_line(format!("Wrote {OWN_FILE}"))?;
    }
    let addr = announced_address(config);
    if addr != config.bind && !facts.network.has_address(addr.ip()) {
        console.print_error_line(format!(
            "Warning: the setting 'advertise' announces {addr}, which is not an address of this host."
        ));
    }
    Ok(())
}

fn warn_of_lost_tags(
    facts: &InitFacts,
    config: &AgentConfig,
    agent: &RunningAgent,
    console: &mut Console<'_>,
) {
    let Some(before) = facts.agent.as_ref().and_then(RunningAgent::own_member) else { return };
    let Some(after) = agent.own_member() else { return };
    // Do not warn about tags that the agent manages for health checks and elections. For example, a check's tag
    // reappears as soon as the check has run.
    let is_kept =
        |name: &Text| after.tags.contains_key(name) || config.check_and_election_tags().any(|it| it == name);
    for name in before.tags.keys().filter(|name| !is_kept(name)) {
        console.print_error_line(format!("Warning: the restart has removed the tag '{name}'."));
    }
}

fn print_next_steps(
    config: &AgentConfig,
    agent: &RunningAgent,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let name = agent.own_member().map(|own| own.name.clone()).unwrap_or_default();
    let addr = announced_address(config);
    let count = agent.members.len();
    let ports = agent.members.iter().map(|it| it.gossip_addr().port().to_string()).collect_set();
    console.print_line(format!(
        "'{name}' is running at {addr}. Members that are alive: {count}\n\
         Most commands need sudo. To allow more users, set rpc_users.\n\
         To add a host, allow TCP and UDP on port {} between all hosts, and run there:\n\n    \
         ssh {} sudo serf init -token | sudo serf init -join",
        ports.into_iter().collect::<Vec<_>>().join(" and "),
        addr.ip()
    ))
}

fn create_token() -> Result<Token, Problem> {
    let as_root = |why: Problem| if is_root() { why } else { problem!("{why}\nRun this command as root.") };
    let config = load_config().map_err(as_root)?;
    let keys =
        load_keys(&config.keys).map_err(as_root)?.ok_or("This host has no key. Run 'serf init' first.")?;
    let agent = ask_agent(&config).context("The agent has to be running")?;
    if agent.info.is_encrypted != Some(true) {
        return Err("The running agent does not use the key yet. Restart it.".into());
    }
    check_is_not_excluded(&config, &agent)?;
    let seeds: Vec<_> = agent.members.iter().map(MemberInfo::gossip_addr).take(MAX_SEEDS).collect();
    if seeds.iter().all(|seed| seed.ip().is_loopback()) {
        return Err("Other hosts cannot reach this agent. Run 'serf init' first.".into());
    }
    Ok(Token { keys, label: config.label, seeds })
}

/// Reads the join token from standard input. Lines without a token are skipped, because `ssh` or `sudo` may add their
/// own output.
fn read_token(console: &mut Console<'_>) -> Result<Token, TokenError> {
    let is_pasted = io::stdin().is_terminal();
    if is_pasted {
        console
            .print_error_line("Paste the token from 'sudo serf init -token' on a member, and press Enter:");
    }
    for line in io::stdin().lock().take(MAX_INPUT_BYTES).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        match Token::decode(&line) {
            // Skip lines without a token in piped input. On a terminal, skip only empty lines, so that a user who
            // pastes the wrong text gets an error at once.
            Err(TokenError::Missing) if !is_pasted || line.trim().is_empty() => {}
            result => return result,
        }
    }
    Err(TokenError::Missing)
}
