//! Reloads the configuration, after SIGHUP or at the request of an RPC client. This runs on the main thread, because
//! reading files can be slow.

use super::concerns::ReloadOutcome;
use super::findings::{Entrance, Ports, RunningConfig, examine};
use super::main_loop::{Daemon, DaemonPhase};
use super::start::log_warning;
use super::tags::is_tags_file_edited;
use super::terminal::print_line;
use crate::agent::KeyringStore;
use crate::config::{AgentConfig, LoadedConfig};
use crate::model::{Problem, Text, problem};
use crate::rpc::record::{ReloadCall, ReloadReply};
use crate::rpc::server::{CallId, RpcReply};
use crate::system::privileges::lowest_own_port;
use crate::system::process::Process;
use crate::tasks::ScriptInput;
use std::path::Path;

impl Daemon {
    /// Handles a reload request from an RPC client. If the agent is still joining the cluster, the reload and the reply
    /// are postponed until the join has finished.
    pub(super) fn handle_reload_request(&mut self, call_id: CallId) {
        self.reload_calls.push(call_id);
        match &mut self.phase {
            DaemonPhase::Joining { reload } => *reload = true,
            DaemonPhase::Serving | DaemonPhase::Leaving => self.reload_and_report(),
        }
    }

    /// Reloads the configuration, and passes the result to the service manager and to the waiting RPC clients.
    pub(super) fn reload_and_report(&mut self) {
        self.notifier.notify_reloading();
        let result = self.reload();
        if let Err(why) = &result {
            log::error!(target: "agent", "Failed to reload configuration, nothing has changed: {why}");
        }
        let outcome = result.as_ref().map_or(ReloadOutcome::Refused, |(outcome, _)| *outcome);
        self.services.report_reload(outcome);
        self.notifier.report_reload(outcome != ReloadOutcome::Refused);
        self.notifier.notify_ready();
        let result = result.map(|(_, reply)| reply).map_err(|why| problem!("nothing has changed: {why}"));
        let reply = RpcReply::from_result::<ReloadCall>(result);
        for call_id in std::mem::take(&mut self.reload_calls) {
            self.services.rpc.sender.reply(call_id, reply.clone());
        }
    }

    /// Applies the configuration files. If they contain an error, nothing changes.
    fn reload(&mut self) -> Result<(ReloadOutcome, ReloadReply), Problem> {
        print_line(&self.logger, "Reloading configuration...");
        let LoadedConfig { config: new, mut warnings, sources } =
            AgentConfig::load_with_sources(&self.flags, true)?;
        let find_member_at = |ip| {
            let members = self.handle.members();
            members.rows().find(|row| row.addr.ip() == ip && row.is_active()).map(|row| row.name.clone())
        };
        let entrance = Entrance::Reload(RunningConfig {
            config: &self.config,
            ignored_texts: &self.ignored_texts,
            find_member_at: &find_member_at,
        });
        // Prefer the addresses that this process actually listens on, because the configuration does not show which
        // address the `interface` setting has resolved to.
        let held =
            Process(std::process::id()).listen_addresses().or_else(|| Some(self.config.listen_addresses()));
        let ports = Ports { held, starting_agent: None, lowest_allowed: lowest_own_port() };
        let findings = examine(&new, &sources, entrance, &ports);
        findings.check_is_accepted()?;
        warnings.extend(findings.warnings());
        // The findings already include the warnings about tags that are in the tags file.
        let names = new.check_and_election_tags();
        let tags = self.tags.with_config(new.tags.clone(), names, new.longest_port_tags(), |text| {
            if !warnings.iter().any(|known| known.ends_with(&text)) {
                warnings.push(text);
            }
        });
        let tags = tags.map_err(|why| why.to_string())?;
        let mut edited_keys = Vec::new();
        for (key, path) in self.find_edited_files() {
            edited_keys.push(key);
            warnings.push(format!(
                "'{}' has been edited. Restart the agent now, because its next write would overwrite the edit",
                path.display()
            ));
        }
        warnings.iter().cloned().for_each(log_warning);
        let outcome = if findings.prevent_start() {
            warnings.push("the agent would not start again with these files".into());
            ReloadOutcome::AppliedButUnstartable
        } else {
            ReloadOutcome::Applied
        };
        self.handle.set_tags(tags.encode()?);
        let old_maintenance = self.tags.host_maintenance();
        self.tags = tags;
        self.store_changed_maintenance(&old_maintenance);
        self.ignored_texts = sources.ignored_texts().to_vec();
        self.services.report_ignored_texts(&self.ignored_texts);
        let mut changes = self.config.reload(new);
        edited_keys.retain(|key| !changes.at_restart.contains(key));
        changes.at_restart.extend(edited_keys);
        self.services.report_need_of_restart(changes.at_restart.clone());
        if changes.is_applied("log_level") {
            self.logger.set_level(self.config.log_level);
        }
        // Send `Reloaded` before the new configuration. The message clears the recorded failures of scripts. If it
        // came second, a script could already have failed under the new configuration, and that failure would be
        // cleared too.
        self.services.executor.sender.send_input(ScriptInput::Reloaded);
        // Update the scripts before the RPC access settings. A reload may open RPC to untrusted clients, and event
        // handlers may then no longer use `serf as-root`. That restriction must be in place before such a client can
        // send an event.
        self.configure_scripts();
        // Reapply the access rules even if the settings are unchanged, because a Unix group in `rpc_users` may have
        // different members now.
        self.services.set_access(&self.config);
        if changes.is_applied("event_handlers") {
            self.handle.set_handler_filters(self.config.handler_filters());
        }
        if changes.is_applied("retry_join") {
            self.handle.set_retry_join(self.config.retry_join.clone());
        }
        let checksum = changes.at_restart.is_empty().then_some(sources.checksum);
        self.services.report_settings(&self.config, checksum);
        log::info!(target: "agent", "Reloaded configuration; changed: {}", format_setting_names(&changes.applied));
        if !changes.at_restart.is_empty() {
            log::warn!(target: "agent", "These settings changed and take effect after a restart: {}", format_setting_names(&changes.at_restart));
        }
        let to_texts = |keys: &[&str]| keys.iter().copied().map(Text::from).collect();
        let reply = ReloadReply {
            changed: to_texts(&changes.applied),
            needs_restart: to_texts(&changes.at_restart),
            warnings: warnings.iter().map(|line| line.trim_start_matches("Warning: ").into()).collect(),
        };
        Ok((outcome, reply))
    }

    /// Returns the state files (keyring and tags) that have been edited externally since the agent started, each with
    /// the name of its setting. A reload does not apply such edits, because these files are read only at startup.
    fn find_edited_files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let keyring = self.keys.as_ref().and_then(KeyringStore::find_edited_file);
        // Skip the tags file if the agent's last write to it has failed. The file is then out of date, which would look
        // like an external edit.
        let tags = self.config.tags_file.as_deref().filter(|_| !self.tags_retry.is_pending());
        let tags = tags.filter(|path| is_tags_file_edited(path, &self.tags.tags_to_store()));
        [("keyring_file", keyring), ("tags_file", tags)]
            .into_iter()
            .filter_map(|(key, path)| Some((key, path?)))
    }
}

fn format_setting_names(keys: &[&str]) -> String {
    if keys.is_empty() { "nothing".to_string() } else { keys.join(", ") }
}
