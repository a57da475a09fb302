//! An operator's key commands, and the internal queries that carry them out.

use super::rotation_query::RotationQuery;
use super::{KeyOperation, LIST_KEYS_QUERY};
use crate::messaging::QueryParams;
use crate::model::Problem;
use crate::wire::base64_text::decode;
use crate::wire::payload::keys::write_key_request;
use crate::wire::seal::Key;
use std::fmt;
use zeroize::Zeroizing;

/// An operator's command to change or list the keys of all members.
#[derive(Clone, PartialEq, Eq)]
pub enum KeyCommand {
    /// An operation and its key in base64.
    Change(KeyOperation, Zeroizing<String>),
    List,
    Rotation(RotationQuery),
}

impl fmt::Debug for KeyCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyCommand::Change(step, _) => write!(f, "{step:?}"),
            KeyCommand::List => f.write_str("List"),
            KeyCommand::Rotation(query) => f.write_str(query.name()),
        }
    }
}

impl KeyCommand {
    /// Returns the parameters of the internal query for this command.
    ///
    /// For a removal, this function validates the key length. Members report success when asked to remove an invalid
    /// key, so a truncated key would seem removed while the real key stays on the keyring. For the other operations,
    /// the members reject invalid keys themselves.
    pub fn query_params(&self) -> Result<QueryParams, Problem> {
        let (name, key) = match self {
            KeyCommand::Change(step, text) => {
                (step.query_name(), decode(text).map_err(|why| why.to_string())?)
            }
            KeyCommand::List => (LIST_KEYS_QUERY, Zeroizing::default()),
            KeyCommand::Rotation(query) => return query.query_params(),
        };
        if let KeyCommand::Change(KeyOperation::Remove, _) = self {
            Key::new(&key).map_err(|why| why.to_string())?;
        }
        Ok(QueryParams { name: name.into(), payload: write_key_request(&key), ..QueryParams::default() })
    }
}
