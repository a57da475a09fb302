//! Descriptions of commands, flags and settings, which are used for parsing, validation, reloads, the help and the
//! manual.
//!
//! | file | contents |
//! | --- | --- |
//! | `spec` | types of the rows |
//! | `settings` | table of the settings of an agent, with and without flags; how to add a setting |
//!
//! `flags` parses arguments with these rows, and `reading` converts and validates the settings of an agent. The flags
//! of the other commands are in `cli/`.

mod settings;
mod spec;

#[cfg(test)]
pub(crate) use settings::FILE_ONLY;
pub use settings::{AGENT, settings};
pub(crate) use settings::{CHECK_CONFIG, RPC_PORT, setting_spec};
pub use spec::{CommandSpec, OptionSpec};
pub(crate) use spec::{
    DefaultValue, Flag, Limits, Operands, SettingKind, Syntax, format_short_duration, option,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_is_found_by_key() {
        for setting in settings() {
            assert_eq!(setting_spec(setting.key()).key, setting.key);
        }
        assert!(
            std::panic::catch_unwind(|| setting_spec("bogus")).is_err(),
            "an unknown key panics, which is a compile error in a constant"
        );
    }
}
