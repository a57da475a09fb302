//! Runs the daemon process: installs the panic hook and the logger, reports startup errors, and returns the exit
//! status.

use super::signals::{EarlyReload, ignore_unused_signals};
use super::start::start;
use super::terminal::{copy_to_syslog, print_error, print_line};
use crate::config::{AgentConfig, ConfigSources, Flags};
use crate::system::{thread, with_context};
use crate::telemetry::{Facility, LogOptions, Logger, is_journal};
use std::io;
use std::process::ExitCode;
use std::time::Duration;

/// Maximum time to wait at exit for the last log lines to be written, in case the terminal is slow.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs an agent until it stops. Returns exit code 0 after a graceful leave, and 1 otherwise. After a SIGHUP, the
/// configuration is loaded again from the files that `flags` name.
pub(crate) fn run(
    config: AgentConfig,
    sources: ConfigSources,
    flags: Flags,
    early_reload: EarlyReload,
) -> ExitCode {
    abort_on_panic();
    ignore_unused_signals();
    let syslog = config.syslog();
    let options = LogOptions {
        is_journal: is_journal(),
        level: config.log_level,
        format: config.log_format,
        directives: std::env::var("SERF_LOG").ok(),
        syslog,
    };
    let logger = match Logger::install(options) {
        Ok(logger) => logger,
        Err(why) => return report_failure(why, syslog),
    };
    print_line(&logger, "Starting Serf agent...");
    let started = thread::run_in_thread("serf-start", || {
        start(config, sources, flags, early_reload, &logger).map(Box::new)
    });
    let code = match started.map_err(with_context("Failed to start a thread")).and_then(|daemon| daemon) {
        Ok(daemon) => daemon.run(),
        Err(why) => report_failure(why, syslog),
    };
    logger.stop(LOG_TIMEOUT);
    code
}

fn report_failure(why: io::Error, syslog: Option<Facility>) -> ExitCode {
    print_error(&why.to_string());
    copy_to_syslog(syslog, &why.to_string());
    ExitCode::FAILURE
}

/// Makes a panic in any thread abort the process. An agent that continued without one of its threads would do more harm
/// to the cluster than a failed agent.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));
}
