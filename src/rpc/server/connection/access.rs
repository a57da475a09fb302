//! Rights of a client if `rpc_users` is set.

use super::state::{ClientUser, Connection};
use crate::rpc::commands::Command;
use std::sync::Arc;

impl Command {
    /// Returns whether users outside `rpc_users` may send this command. Their streams may contain only member events,
    /// and their `stats` hide the scripts.
    pub(crate) fn is_for_readers(self) -> bool {
        use Command::*;
        matches!(self, Handshake | Auth | Stream | Stop | Members | MembersFiltered | Stats | GetCoordinate)
    }
}

impl Connection {
    /// Applies `rpc_users` and `rpc_auth`, at the start of the connection and after each reload. `user` is `None` for
    /// an agent without `rpc_users`. Returns false if the client has lost its rights, and has to be disconnected.
    pub(crate) fn set_access(&mut self, user: Option<ClientUser>, auth_key: &Arc<str>) -> bool {
        // Without `rpc_users`, a new auth key applies only to new connections.
        if user.is_none() && self.user.is_none() {
            return true;
        }
        let could_read = self.authenticated;
        let could_command = self.may_command();
        self.has_auth_key &= self.auth_key == *auth_key;
        self.auth_key = Arc::clone(auth_key);
        let is_named = user.as_ref().is_some_and(|user| user.may_command);
        self.authenticated = self.auth_key.is_empty() || self.has_auth_key || is_named;
        self.user = user;
        !self.handshaken || (self.authenticated || !could_read) && (self.may_command() || !could_command)
    }

    pub(crate) fn may_command(&self) -> bool {
        self.authenticated
            && (!self.auth_key.is_empty() || self.user.as_ref().is_none_or(|user| user.may_command))
    }

    /// Returns the user for a message, if `rpc_users` is set.
    pub(crate) fn describe_user(&self) -> Option<String> {
        let name = self.user.as_ref()?.name.as_ref();
        Some(name.map_or("an unknown user".into(), |name| format!("the user '{name}'")))
    }

    pub(super) fn permission_error(&self) -> String {
        let remedy = if self.user.as_ref().is_some_and(|user| user.name.is_some()) {
            "Use sudo, or add the user to rpc_users in the configuration of the agent"
        } else {
            "Run the command on the agent's host, and keep the connection open until the reply arrives"
        };
        let user = self.describe_user().unwrap_or_default();
        format!("Permission denied: {user} may only read from this agent. {remedy}")
    }
}
