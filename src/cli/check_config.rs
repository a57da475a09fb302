//! `serf agent -check-config`: reports what is wrong with a configuration, and starts no agent.

use super::console::{Console, Failure};
use crate::agent::find_snapshot_holder;
use crate::config::{AgentConfig, Flags, LoadedConfig, sanitize_message};
use crate::daemon::findings::{Entrance, Ports, examine, is_for_service, lowest_service_port};
use crate::daemon::message_start;
use crate::model::Problem;
use crate::system::process::Process;
use crate::system::restart_check::check_restart;
use crate::system::service::CONFIG_FOLDER;
use log::Level;
use std::path::{Path, PathBuf};

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    if !flags.rest.is_empty() {
        return Err(Failure::Misuse(
            "-check-config takes no argument. Name a file with -config-file, or a folder with -config-dir."
                .into(),
        ));
    }
    let service_flags = Flags::for_config_path(CONFIG_FOLDER);
    let mut flags = flags;
    // If no configuration is given, check the service's files. The built-in defaults are always valid, and reporting
    // that could mislead the user into restarting the service with a broken file.
    if flags.num_given() == 1 {
        if Path::new(CONFIG_FOLDER).exists() {
            console.print_error_line(format!("Checking the files of the service in {CONFIG_FOLDER}."));
            flags = &service_flags;
        } else {
            console.print_error_line("No file was checked. Add -config-dir or -config-file to check one.");
        }
    }
    let failure = |why: Problem| Failure::Message(format!("{}{why}", message_start(Level::Error)));
    let LoadedConfig { config, warnings, sources } =
        AgentConfig::load_with_sources(flags, false).map_err(|error| {
            // List the skipped files, because they may explain the error. For example, a skipped file may define the
            // health check that an election refers to.
            print_skipped_files(&error.skipped_files, console);
            failure(error.problem)
        })?;
    for path in sources.files() {
        console.print_error_line(format!("Read '{}'", printable(path)));
    }
    print_skipped_files(sources.skipped_files(), console);
    for warning in &warnings {
        console.print_line(message_start(Level::Warn) + &sanitize_message(warning))?;
    }
    let snapshot = config.snapshot_path.as_deref();
    let agent = snapshot.and_then(find_snapshot_holder).map(Process);
    let ports = Ports {
        held: agent.and_then(Process::listen_addresses),
        starting_agent: agent,
        lowest_allowed: if is_for_service(&sources) { lowest_service_port(&config, snapshot) } else { 0 },
    };
    let findings = examine(&config, &sources, Entrance::CheckConfig, &ports);
    findings.check_is_accepted().map_err(failure)?;
    let mut found = findings.warnings();
    // Repeat the check inside the service's sandbox, where a file may be hidden or read-only.
    if is_for_service(&sources) && !findings.prevent_start() {
        let mut more = check_restart().unwrap_or_else(|why| {
            vec![format!("Warning: an agent could not start in the sandbox of the service: {why}")]
        });
        more.retain(|line| !found.contains(line) && !warnings.contains(line));
        found.extend(more);
    }
    for warning in found {
        console.print_line(message_start(Level::Warn) + &warning)?;
    }
    console.print_line("Configuration is valid")
}

fn print_skipped_files(paths: &[PathBuf], console: &mut Console<'_>) {
    // Do not report the `root` directory, which holds the programs for `serf as-root` and exists in every installation.
    for path in paths.iter().filter(|path| **path != Path::new(CONFIG_FOLDER).join("root")) {
        console.print_error_line(format!(
            "Skipped '{}': only files that end in .json are read",
            printable(path)
        ));
    }
}

fn printable(path: &Path) -> String {
    path.to_string_lossy().replace(char::is_control, " ")
}
