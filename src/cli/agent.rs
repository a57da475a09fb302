//! `serf agent`: loads the configuration and runs the agent.

use super::console::{Console, Failure};
use super::service_access::check_service_access;
use crate::config::options::CHECK_CONFIG;
use crate::config::{AgentConfig, Flags, LoadedConfig, sanitize_message};
use crate::system::service::CONFIG_FOLDER;
use std::path::Path;
use std::process::ExitCode;

/// Loads the configuration and runs the agent until it stops. With `-check-config`, only checks the configuration.
///
/// Warnings and errors begin with `==>`, like the other start messages of an agent.
pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let warn = crate::daemon::message_start(log::Level::Warn);
    let error = crate::daemon::message_start(log::Level::Error);
    let is_check = flags.is_enabled(&CHECK_CONFIG);
    let service_flags = Flags::for_config_path(CONFIG_FOLDER);
    let mut flags = flags;
    // The defaults are always valid, and confirming them would invite a restart of the service with a broken file.
    if is_check && flags.num_given() == 1 {
        if Path::new(CONFIG_FOLDER).exists() {
            console.print_error_line(format!("Checking the files of the service in {CONFIG_FOLDER}."));
            flags = &service_flags;
        } else {
            console.print_error_line("No file was checked. Add -config-dir or -config-file to check one.");
        }
    }
    let LoadedConfig { config, warnings, sources } =
        AgentConfig::load_with_sources(flags, false).map_err(|e| Failure::Message(format!("{error}{e}")))?;
    for warning in warnings {
        console.print_line(format!("{warn}{}", sanitize_message(&warning)))?;
    }
    if is_check {
        let mut warnings = Vec::new();
        let result = crate::daemon::check_config(&config, |warning| warnings.push(warning));
        result.map_err(|e| Failure::Message(format!("{error}{e}")))?;
        check_service_access(&config, &sources).map_err(|e| Failure::Message(format!("{error}{e}")))?;
        warnings.iter().try_for_each(|warning| console.print_line(format!("{warn}Warning: {warning}")))?;
        return console.print_line("Configuration is valid");
    }
    let checksum = sources.checksum;
    // Free the raw configuration values, which would otherwise stay in memory for as long as the agent runs.
    drop(sources);
    // The agent has already logged why it stopped, so no error message is needed here.
    let succeeded = crate::daemon::run(config, checksum, flags.clone()) == ExitCode::SUCCESS;
    if succeeded { Ok(()) } else { Err(Failure::Printed) }
}
