//! State that the `serf-handlers` thread shares with other threads: the configuration of the scripts, and their
//! results. The main thread announces the results as tags. They are also shown by `serf info` and the status page.

use crate::model::{Lock, Moment, ResultTag, Tags, Text};
use crate::tasks::{DrainMap, ElectionScript, ScriptConfig, TroubledHandler};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Shared handle to the configuration and the results of the scripts. Each thread has a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptStatus(Arc<Lock<Inner>>);

#[derive(Debug)]
struct Inner {
    config: Arc<ScriptConfig>,
    /// Results of the scripts, or `None` until `serf-handlers` has applied the configuration.
    results: Option<ScriptResults>,
    diagnosis: Diagnosis,
    /// Time at which an event was last dropped before it reached a handler.
    last_drop: Option<Moment>,
}

impl Default for Inner {
    /// Returns the initial state, in which no scripts are configured. `results` is empty rather than `None`, because
    /// `None` would tell other threads that results are still pending.
    fn default() -> Inner {
        Inner {
            config: Arc::default(),
            results: Some(ScriptResults::default()),
            diagnosis: Diagnosis::default(),
            last_drop: None,
        }
    }
}

/// Results of checks and elections, which the main thread announces as tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScriptResults {
    /// States of the checks, and roles in elections.
    pub(crate) tags: BTreeMap<Text, ResultTag>,
    /// Tags `NAME_port` of the checks with `ports`.
    pub(crate) port_tags: Tags,
    /// Checks that `serf run -drain` has taken out of service by setting their tags to `drained`.
    pub(crate) drains: DrainMap,
    /// Elections whose `stop` script failed after `start` had run, so the service may still be running on this host.
    pub(crate) stuck_elections: Vec<Text>,
    /// Whether this member still takes part in any election. An election that was removed from the configuration
    /// remains active until its `stop` script has finished and its votes have been released.
    pub(crate) has_elections: bool,
    /// Whether the script of an election is overdue. A stopping agent then waits longer.
    pub(crate) has_overdue_script: bool,
}

/// Details about the scripts that are shown to the operator but not published as tags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnosis {
    pub(crate) handlers: Vec<TroubledHandler>,
    /// State and last output of each check, as text.
    pub(crate) checks: BTreeMap<Text, Text>,
    /// Names of the checks that `serf run -drain` has taken out of service. This duplicates `ScriptResults::drains`,
    /// which cannot be read while a reload is in progress.
    pub(crate) drained_checks: Vec<Text>,
    /// Elections whose `start` script has failed.
    pub(crate) failed_starts: Vec<Text>,
    /// Elections whose `stop` script has failed.
    pub(crate) failed_stops: Vec<Text>,
    /// Elections whose `stop` script cannot be launched.
    pub(crate) blocked_stops: Vec<Text>,
    /// Elections whose running script is overdue, each with that script.
    pub(crate) overdue_scripts: Vec<(Text, ElectionScript)>,
    /// Names of the handlers whose scripts for `serf run` are overdue.
    pub(crate) overdue_runs: Vec<Text>,
    /// Elections in which this member's `priority` is lowered to 0, because it has failed as the leader.
    pub(crate) lowered_priorities: Vec<Text>,
}

impl ScriptStatus {
    pub(crate) fn config(&self) -> Arc<ScriptConfig> {
        Arc::clone(&self.0.lock().config)
    }

    /// Replaces the configuration. Returns whether it has changed.
    pub(super) fn set_config(&self, config: ScriptConfig) -> bool {
        let mut inner = self.0.lock();
        let has_changed = *inner.config != config;
        if has_changed {
            inner.config = Arc::new(config);
            inner.results = None;
        }
        has_changed
    }

    /// Stores the results of the scripts, unless `config` is no longer the current configuration. Returns whether the
    /// results have changed.
    pub(super) fn publish_results(
        &self,
        config: &Arc<ScriptConfig>,
        results: ScriptResults,
        diagnosis: Diagnosis,
    ) -> bool {
        let mut inner = self.0.lock();
        inner.diagnosis = diagnosis;
        let is_new = Arc::ptr_eq(config, &inner.config) && inner.results.as_ref() != Some(&results);
        if is_new {
            inner.results = Some(results);
        }
        is_new
    }

    /// Returns the results, or `None` if `serf-handlers` has not applied the latest configuration yet.
    pub(crate) fn results(&self) -> Option<ScriptResults> {
        self.0.lock().results.clone()
    }

    pub(crate) fn diagnosis(&self) -> Diagnosis {
        self.0.lock().diagnosis.clone()
    }

    pub(super) fn record_drop(&self, now: Moment) {
        self.0.lock().last_drop = Some(now);
    }

    pub(crate) fn last_drop(&self) -> Option<Moment> {
        self.0.lock().last_drop
    }
}
