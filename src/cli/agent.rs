//! `serf agent`: loads the configuration and runs the agent.

use super::check_config;
use super::console::{Console, Failure};
use crate::config::options::CHECK_CONFIG;
use crate::config::{AgentConfig, Flags, LoadedConfig, sanitize_message};
use crate::daemon::{EarlyReload, copy_to_syslog, message_start};
use log::Level;
use std::process::ExitCode;

/// Loads the configuration and runs the agent until it stops. With `-check-config`, only checks the configuration.
///
/// Warnings and errors begin with `==>`, like the other start messages of an agent.
pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if flags.is_enabled(&CHECK_CONFIG) {
        return check_config::run(flags, console);
    }
    let early_reload = EarlyReload::catch();
    let LoadedConfig { config, warnings, sources } =
        AgentConfig::load_with_sources(flags, false).map_err(|error| {
            copy_to_syslog(error.syslog, &error.problem.to_string());
            Failure::Message(format!("{}{}", message_start(Level::Error), error.problem))
        })?;
    for warning in warnings {
        console.print_line(message_start(Level::Warn) + &sanitize_message(&warning))?;
    }
    // The agent has already logged why it stopped, so no error message is needed here.
    let succeeded = crate::daemon::run(config, sources, flags.clone(), early_reload) == ExitCode::SUCCESS;
    if succeeded { Ok(()) } else { Err(Failure::Printed) }
}
