//! Refuses a configuration that lacks an encryption key or an auth key because of a mistake. The agent would work
//! without the secret, so nobody would notice that it is open.

use super::ignored_text::SECRET_SETTINGS;
use super::raw::{RawConfig, ValueSource};
use crate::model::{Problem, problem};

const AUTH_SETTING: &str = "rpc_auth";

/// Protection that a configuration results in.
#[derive(Clone, Copy)]
pub(super) struct Secrets {
    pub(super) has_key: bool,
    pub(super) has_auth_key: bool,
    /// Whether other hosts can send commands without an auth key.
    pub(super) is_rpc_open: bool,
}

/// Fails if a secret is missing, although ignored text or an empty value shows that it was meant to be set. Returns
/// warnings about the other empty values in files, which are accepted because templates write `""` for "none".
pub(super) fn check_missing_secrets(secrets: Secrets, raw: &RawConfig) -> Result<Vec<String>, Problem> {
    let is_missing = |setting: &&str| match *setting {
        AUTH_SETTING => !secrets.has_auth_key,
        _ => !secrets.has_key,
    };
    let mut warnings = Vec::new();
    for setting in SECRET_SETTINGS.into_iter().filter(is_missing) {
        if let Some(text) = raw.ignored_texts.iter().find(|text| text.secrets.contains(&setting)) {
            return Err(problem!(
                "{}, so the agent would run without '{setting}'. Look for a surplus brace or a repeated key",
                text.description
            ));
        }
        match raw.empty_values.get(setting) {
            Some(source @ ValueSource::Flag(_)) => {
                return Err(problem!(
                    "{source} is empty. Give it a value, or leave it out to run unencrypted"
                ));
            }
            Some(source) if setting == AUTH_SETTING && secrets.is_rpc_open => {
                return Err(problem!(
                    "{source} is empty, so other hosts could control this agent. Write an auth key, or remove the \
                     setting to allow that"
                ));
            }
            Some(source) => warnings.push(format!("{source} is empty and has no effect")),
            None => {}
        }
    }
    Ok(warnings)
}
