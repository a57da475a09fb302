//! Error type for a configuration that cannot be loaded, with the details that callers need to classify and log it.

use super::options::{SettingKind, setting_spec, settings};
use super::raw::RawConfig;
use super::reading::Setting;
use super::text_file::is_stream;
use crate::model::{HostPort, Problem, Text, is_valid_host};
use crate::telemetry::Facility;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadFailure {
    /// A mistake that only the operator can correct.
    Invalid,
    /// A file is missing, or a host name cannot be resolved. During boot, this may be temporary.
    MissingInput,
    /// An input file is a pipe or a device. Its content can be read only once, so it cannot be validated before the
    /// agent starts.
    Stream,
}

#[derive(Debug)]
pub(crate) struct LoadError {
    pub(crate) problem: Problem,
    pub(crate) failure: LoadFailure,
    /// Syslog facility for logging the error, if the flags or the files that could be read enable syslog.
    pub(crate) syslog: Option<Facility>,
    /// Entries of configuration directories that were skipped, for example because their names do not end in `.json`.
    pub(crate) skipped_files: Vec<PathBuf>,
}

impl LoadError {
    /// Returns the error for configuration files that cannot be read or parsed.
    pub(super) fn in_files(problem: Problem, paths: &[Text], raw: &mut RawConfig) -> LoadError {
        LoadError::new(problem, paths.iter().find_map(judge_path), raw)
    }

    /// Returns the error for settings whose values cannot be used.
    pub(super) fn in_values(problem: Problem, raw: &mut RawConfig) -> LoadError {
        let key_file = raw.text_or_default(const { setting_spec("encrypt_key_file") });
        let failure = key_file.as_ref().and_then(judge_path);
        let failure = failure.or_else(|| has_unknown_host(raw).then_some(LoadFailure::MissingInput));
        LoadError::new(problem, failure, raw)
    }

    fn new(problem: Problem, failure: Option<LoadFailure>, raw: &mut RawConfig) -> LoadError {
        let has_syslog = bool::read(raw, const { setting_spec("enable_syslog") }) == Ok(true);
        let facility = Facility::read(raw, const { setting_spec("syslog_facility") });
        LoadError {
            problem,
            failure: failure.unwrap_or(LoadFailure::Invalid),
            syslog: has_syslog.then(|| facility.unwrap_or(Facility::LOCAL0)),
            skipped_files: std::mem::take(&mut raw.skipped_files),
        }
    }
}

impl From<LoadError> for Problem {
    fn from(error: LoadError) -> Problem {
        error.problem
    }
}

fn judge_path(path: &Text) -> Option<LoadFailure> {
    let path = Path::new(path.as_os_str());
    if is_stream(path) {
        Some(LoadFailure::Stream)
    } else {
        matches!(path.try_exists(), Ok(false)).then_some(LoadFailure::MissingInput)
    }
}

/// Returns whether a listen address or the advertise address contains a host name that cannot be resolved.
fn has_unknown_host(raw: &RawConfig) -> bool {
    let rows =
        settings().filter(|row| matches!(row.kind, SettingKind::Listen(_)) || row.key() == "advertise");
    let mut addresses = rows.filter_map(|row| HostPort::parse(&raw.text_or_default(row)?.to_lossy(), 0).ok());
    addresses.any(|HostPort { host, port }| is_valid_host(&host) && (&*host, port).to_socket_addrs().is_err())
}
