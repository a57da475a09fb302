//! Commands that manage encryption keys and return the result for each member.

use super::calls::Client;
use super::error::ClientError;
use crate::rpc::record::{InstallKeyCall, KeyResponse, ListKeysCall, RemoveKeyCall, UseKeyCall};

/// Key command for [`Client::manage_keys`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyAction {
    /// Installs the key on all members, so that they can decrypt messages with it.
    Install,
    /// Makes all members encrypt with the key.
    Use,
    /// Removes the key from all members.
    Remove,
    /// Lists the keys of all members.
    List,
}

/// Result of a key command that may have failed on some members.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct KeyOutcome {
    /// Results from the members. [`KeyResponse::messages`] contains the error of each member on which the command
    /// failed.
    pub response: KeyResponse,
    /// Summary of the failure, or `None` if all members have succeeded.
    pub error: Option<String>,
}

impl Client {
    /// Executes a key command on all members. `key` is encoded in base64; [`KeyAction::List`] ignores it.
    ///
    /// If members fail or do not respond, [`Client::install_key`] and the similar methods return only a summary as
    /// their error. This method returns `Ok` with the report of each member instead, so check [`KeyOutcome::error`].
    pub fn manage_keys(&mut self, action: KeyAction, key: &str) -> Result<KeyOutcome, ClientError> {
        let key = key.to_string();
        let (response, error) = match action {
            KeyAction::Install => self.call_with_partial_result(&InstallKeyCall { key }),
            KeyAction::Use => self.call_with_partial_result(&UseKeyCall { key }),
            KeyAction::Remove => self.call_with_partial_result(&RemoveKeyCall { key }),
            KeyAction::List => self.call_with_partial_result(&ListKeysCall),
        }?;
        Ok(KeyOutcome { response, error: Some(error).filter(|error| !error.is_empty()) })
    }
}
