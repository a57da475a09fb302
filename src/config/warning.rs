//! Warnings about a configuration that is used nevertheless.

use std::fmt;

/// A warning of one line. `Display` puts the kind of the warning before its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigWarning {
    General(String),
    /// A setting has been replaced by another one.
    Deprecation(&'static str),
}

impl ConfigWarning {
    /// Returns the text without the kind of the warning.
    pub(super) fn text(&self) -> &str {
        match self {
            ConfigWarning::General(text) => text,
            ConfigWarning::Deprecation(text) => text,
        }
    }
}

impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigWarning::General(text) => write!(f, "Warning: {text}"),
            ConfigWarning::Deprecation(text) => write!(f, "Deprecation warning: {text}"),
        }
    }
}
