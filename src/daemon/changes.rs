//! Reloads the configuration and changes this member's tags. Both operations run on the main thread, because they read
//! or write files, which can be slow.

use super::executor::JobFiles;
use super::floating::find_misplaced_address;
use super::main_loop::Daemon;
use super::rpc::RpcMessage;
use super::start::log_warning;
use super::stats::scripts_by_filter;
use super::tags::write_tags_file;
use super::terminal::print_line;
use crate::config::AgentConfig;
use crate::model::{Problem, Text, problem};
use crate::rpc::record::TagsCall;
use crate::rpc::server::{CallId, RpcReply};
use crate::tasks::{ScriptConfig, ScriptInput};
use std::path::PathBuf;
use std::time::Duration;

impl Daemon {
    /// Reloads the configuration after a SIGHUP. If the configuration contains an error, nothing changes.
    pub(super) fn reload(&mut self) -> Result<(), Problem> {
        print_line(&self.logger, "Reloading configuration...");
        let (new, warnings) = AgentConfig::load(&self.flags, true)?;
        // Refuse a mistyped address. Otherwise, each reloaded host would drop the addresses that work.
        for election in &new.leader {
            let mut previous = self.config.leader.iter().filter(|old| old.name == election.name);
            if previous.any(|old| old.address != election.address)
                && let Some(ip) = election.address.as_deref().and_then(find_misplaced_address)
            {
                return Err(problem!(
                    "no interface is in the network of the floating address {ip}; correct it, or set \"interface\""
                ));
            }
        }
        let tags = self.tags.with_config(new.tags.clone(), new.check_and_election_tags(), log_warning);
        let tags = tags.map_err(|why| why.to_string())?;
        for warning in warnings {
            log::warn!(target: "agent", "{warning}");
        }
        if tags.effective_tags() != self.tags.effective_tags() {
            self.handle.set_tags(tags.effective_tags()).map_err(Problem::new)?;
        }
        self.tags = tags;
        let changes = self.config.reload(new);
        if changes.is_applied("log_level") {
            self.logger.set_level(self.config.log_level);
        }
        // The members of a group may have changed, even if the settings have not.
        self.services.set_access(&self.config);
        self.configure_scripts();
        if changes.is_applied("event_handlers") {
            self.services.rpc.sender.send(RpcMessage::Handlers(scripts_by_filter(&self.config)));
            self.handle.set_handler_filters(self.config.handler_filters());
        }
        if changes.is_applied("retry_join") {
            self.handle.set_retry_join(self.config.retry_join.clone());
        }
        log::info!(target: "agent", "Reloaded configuration; changed: {}", format_setting_names(&changes.applied));
        if !changes.at_restart.is_empty() {
            log::warn!(target: "agent", "These settings changed and take effect after a restart: {}", format_setting_names(&changes.at_restart));
        }
        Ok(())
    }

    /// Changes this member's tags at the request of an RPC client. The new tags are announced even if the tags file
    /// cannot be written, because the client may be using them to report a fault on this host, such as a full disk.
    pub(super) fn change_tags(&mut self, call: TagsCall, call_id: CallId) {
        let changed = self.tags.set_and_delete(call.tags, call.delete_tags.clone());
        let announced = changed.and_then(|tags| self.handle.set_tags(tags).map_err(Problem::new));
        self.configure_scripts();
        let is_drained =
            |name: &Text| self.published_drains.as_ref().is_some_and(|drains| drains.contains_key(name));
        for check in call.delete_tags.into_iter().filter(|name| announced.is_ok() && is_drained(name)) {
            self.services.executor.sender.send_input(ScriptInput::EndDrain(check));
        }
        let store = |path: &PathBuf| write_tags_file(path, &self.tags.tags_to_store());
        let result = announced.and_then(|()| self.config.tags_file.as_ref().map_or(Ok(()), store));
        if let Err(why) = &result {
            log::error!(target: "agent", "{why}");
        }
        self.services.rpc.sender.reply(call_id, RpcReply::from_result::<TagsCall>(result));
    }

    /// Announces the results of health checks and the roles in elections if they have changed, and stores the drains.
    pub(super) fn announce_result_tags(&mut self) {
        let Some(results) = self.services.executor.sender.status().results() else { return };
        if self.tags.update_results(results.tags)
            && let Err(why) = self.handle.set_tags(self.tags.effective_tags())
        {
            return log::error!(target: "agent", "The results of checks cannot be announced: {why}");
        }
        if self.published_drains.as_ref() != Some(&results.drains) {
            JobFiles::beside_snapshot(&self.config).inspect(|files| files.write_drains(&results.drains));
            self.services.executor.sender.send_input(ScriptInput::DrainsPublished(results.drains.clone()));
            self.published_drains = Some(results.drains);
        }
    }

    /// Sends the configured scripts to the `serf-handlers` thread, along with the names of the checks and elections
    /// that are in maintenance mode.
    pub(super) fn configure_scripts(&mut self) {
        let AgentConfig { event_handlers, checks, leader, .. } = &self.config;
        let timeouts = leader.iter().map(|election| election.rules.timeout);
        self.election_timeout = timeouts.fold(self.election_timeout, Duration::max);
        let names = self.config.check_and_election_tags();
        self.services.executor.sender.configure(ScriptConfig {
            handlers: event_handlers.clone(),
            checks: checks.clone(),
            elections: leader.clone(),
            is_stopping: self.is_stopping,
            maintenance: names.filter(|name| self.tags.is_in_maintenance(name)).cloned().collect(),
        });
    }
}

fn format_setting_names(keys: &[&str]) -> String {
    if keys.is_empty() { "nothing".to_string() } else { keys.join(", ") }
}
