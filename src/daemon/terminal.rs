//! Terminal output of the agent other than the log: lines that start with `==>`, the banner, and the error message if
//! startup fails.

use crate::agent::Endpoints;
use crate::config::{AgentConfig, KeySource, sanitize_message};
use crate::telemetry::{Facility, Logger, is_journal, journal_prefix, send_error_to_syslog};
use log::Level;
use std::io::{self, Write};

/// Prints a line that starts with `==>`, as HashiCorp's Serf does.
pub(crate) fn print_line(logger: &Logger, line: &str) {
    logger.print("==> ", line);
}

/// Prints an indented line that belongs to the previous one.
pub(crate) fn print_indented(logger: &Logger, line: &str) {
    logger.print("    ", line);
}

/// Prints the name, the addresses and the most important settings of the agent.
pub(crate) fn print_banner(config: &AgentConfig, endpoints: &Endpoints, logger: &Logger) {
    let line = |text: &str| print_indented(logger, text);
    line(&format!("                  Node name: '{}'", config.node_name));
    line(&format!("                  Bind addr: '{}'", endpoints.bind));
    if config.advertise.is_some() {
        line(&format!("             Advertise addr: '{}'", endpoints.advertise));
    }
    line(&format!("                   RPC addr: '{}'", config.rpc_addr));
    if let Some(addr) = &config.http_addr {
        line(&format!("                Status page: http://{addr}/"));
    }
    if let Some(addr) = &config.dns_addr {
        line(&format!("                   DNS addr: '{addr}' (domain '{}')", config.dns_domain));
    }
    line(&format!("                  Encrypted: {}", config.keys != KeySource::None));
    line(&format!("                   Snapshot: {}", config.snapshot_path.is_some()));
    line(&format!("                    Profile: {}", config.profile.as_str()));
    line(&format!("Message Compression Enabled: {}", config.enable_compression));
    if let Some(cluster) = &config.discover {
        line(&format!("               mDNS cluster: {cluster}"));
    }
}

/// Returns the prefix for a warning or an error that is printed outside the log: `==> `, preceded by the priority if
/// the output goes to the systemd journal.
pub(crate) fn message_start(level: Level) -> String {
    format!("{}==> ", if is_journal() { journal_prefix(level) } else { "" })
}

/// Prints an error message as the last line of standard error before the agent exits, because an operator looks there
/// first. Only the main thread may call this function.
pub(crate) fn print_error(line: &str) {
    // The line is written with a single call, because the logger uses standard error, too. Errors are ignored,
    // because standard error may be closed.
    let _ = io::stderr()
        .write_all(format!("{}{}\n", message_start(Level::Error), sanitize_message(line)).as_bytes());
}

/// Copies a fatal error to syslog if syslog is enabled, because many service managers discard standard error.
pub(crate) fn copy_to_syslog(facility: Option<Facility>, error: &str) {
    if let Some(facility) = facility {
        send_error_to_syslog(facility, &format!("agent: {}", sanitize_message(error)));
    }
}
