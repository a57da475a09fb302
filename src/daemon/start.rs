//! Startup of the daemon. If an error occurs, the threads that are already running stop in reverse order.

use super::dump::MetricsDump;
use super::executor::ExecutorSender;
use super::floating::check_listeners;
use super::limits;
use super::main_loop::{Daemon, DaemonPhase};
use super::maintenance::read_host_maintenance;
use super::messages::ToMain;
use super::notify::{self, Notifier};
use super::services::Services;
use super::signals::{EarlyReload, Signals};
use super::tags::{check_tags_folder, restore_tags};
use super::terminal::{print_banner, print_line};
use super::withdrawal_limits::WithdrawalLimits;
use crate::agent::{Hooks, KeyringStore, PreparedMember, Sockets, missing_address_error};
use crate::channel::{Mailbox, bounded};
use crate::config::{AgentConfig, ConfigSources, Flags};
use crate::election::SharedElections;
use crate::system::sockets::is_local_address;
use crate::system::with_context;
use crate::tasks::{DrainFile, WriteRetry, initial_tags};
use crate::telemetry::Logger;
use std::cell::Cell;
use std::io;
use std::time::Duration;

/// Interval between two attempts to find an address that does not exist yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Extension of the startup timeout that the agent requests from the service manager each time it retries an address.
const STARTUP_EXTENSION: Duration = Duration::from_secs(30);

pub(super) fn log_warning(warning: String) {
    log::warn!(target: "agent", "{warning}");
}

/// Starts the member and the other threads of the daemon.
pub(super) fn start(
    config: AgentConfig,
    sources: ConfigSources,
    flags: Flags,
    early_reload: EarlyReload,
    logger: &Logger,
) -> io::Result<Daemon> {
    check_listeners(&config)?;
    let (mut tags, num_stored) = restore_tags(&config, log_warning)?;
    if let Some(path) = config.tags_file.as_ref().filter(|path| path.exists()) {
        log::info!(target: "agent", "Restored {num_stored} tag(s) from {}", path.display());
    }
    if let Err(why) = check_tags_folder(&config) {
        log_warning(why.to_string());
    }
    tags.update_results(initial_tags(&config.leader));
    let notifier = Notifier::from_environment();
    let keys = KeyringStore::load(&config.keys, log_warning)?;
    let sockets = open_sockets(&config, logger, &notifier)?;
    let endpoints = sockets.endpoints().clone();
    endpoints.announce.iter().for_each(|line| print_line(logger, line));

    // Before this point, the signals that stop the agent have their default effect and end the process.
    let signals = Signals::register().map_err(with_context("Failed to handle signals"))?;
    let reload = early_reload.is_requested();
    let (mailbox, messages) = Mailbox::with_wake_fn(bounded(256), Signals::wake);
    limits::resource_limit_warnings().into_iter().for_each(log_warning);
    let first_tags = tags.encode().map_err(|why| io::Error::other(why.to_string()))?;
    let mut prepared = PreparedMember::new(&config, first_tags, keys.clone(), sockets)?;
    prepared.let_scripts_record_events();
    let handle = prepared.handle().clone();
    let services = Services::start(&config, &flags, &prepared, &mailbox, logger)?;
    services.report_settings(&config, Some(sources.checksum));
    services.report_ignored_texts(sources.ignored_texts());
    let main = mailbox.clone();
    let [handlers, for_jobs] = [(); 2].map(|()| services.executor.sender.clone());
    let running = prepared.start(Hooks {
        on_election_results: Box::new(forward_election_results(
            handlers,
            handle.elections().clone(),
            mailbox.clone(),
        )),
        on_member_changes: Box::new(services.timeline_recorder()),
        on_job_query: Box::new(move |query| for_jobs.send_job_query(query)),
        on_history: Box::new(services.history_writer()),
        watchdog: notify::watchdog_from_environment(),
        ..Hooks::new(services.event_dispatcher(handle.clone()), move |ending| {
            main.force_send(ToMain::Ended(ending))
        })
    })?;
    services.executor.sender.notify_member_started();
    print_line(logger, "Serf agent running!");
    print_banner(&config, &endpoints, logger);
    let mut daemon = Daemon {
        config,
        flags,
        ignored_texts: sources.ignored_texts().to_vec(),
        tags,
        keys,
        logger: logger.clone(),
        notifier,
        handle,
        running,
        services,
        signals,
        mailbox,
        messages,
        phase: DaemonPhase::Joining { reload },
        leave_calls: Vec::new(),
        reload_calls: Vec::new(),
        interrupted: false,
        is_stopping: false,
        drain_file: DrainFile::default(),
        tags_retry: WriteRetry::new("tags"),
        withdrawal_limits: WithdrawalLimits::default(),
        dump: MetricsDump::default(),
    };
    daemon.store_changed_maintenance(&read_host_maintenance(&daemon.config, drop));
    daemon.configure_scripts();
    Ok(daemon)
}

/// Returns the callback that runs when election results change. The callback wakes the script thread (`serf-handlers`),
/// which passes the new roles on to the main thread.
///
/// A blocked script thread cannot pass anything on, so the callback then wakes the main thread directly. It also does
/// so on the first call after the script thread has recovered.
fn forward_election_results(
    handlers: ExecutorSender,
    elections: SharedElections,
    main: Mailbox<ToMain>,
) -> impl Fn() + Send {
    let was_stalled = Cell::new(false);
    move || {
        handlers.notify_standings_changed();
        let is_stalled = elections.lock().is_stalled();
        if was_stalled.replace(is_stalled) || is_stalled {
            main.wake();
        }
    }
}

/// Opens the gossip sockets. With `wait_for_address`, waits until all configured addresses exist on this host.
fn open_sockets(config: &AgentConfig, logger: &Logger, notifier: &Notifier) -> io::Result<Sockets> {
    if !config.wait_for_address {
        return Sockets::open(config);
    }
    let mut has_printed = false;
    loop {
        match check_listen_addresses(config).and_then(|()| Sockets::open(config)) {
            Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => {
                let status = format!("Waiting for an address: {why}");
                notifier
                    .send(&format!("EXTEND_TIMEOUT_USEC={}\nSTATUS={status}", STARTUP_EXTENSION.as_micros()));
                if !std::mem::replace(&mut has_printed, true) {
                    print_line(logger, &status);
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            opened => return opened,
        }
    }
}

/// Returns an `AddrNotAvailable` error if the address of the RPC, HTTP, metrics or DNS listener does not exist on this
/// host.
///
/// The caller may wait for the address to appear. The check therefore runs early in startup, before the signal handlers
/// are installed, so that SIGINT and SIGTERM can still abort the wait.
fn check_listen_addresses(config: &AgentConfig) -> io::Result<()> {
    for (setting, addr) in config.listeners() {
        if !is_local_address(addr) {
            let why = format!("{setting} is {addr}, and this host has no such address");
            return Err(missing_address_error(why));
        }
    }
    Ok(())
}
