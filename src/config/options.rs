//! Declarative tables that describe commands, flags and settings. Argument parsing, validation, reloading, the help
//! texts and the manual are all driven by these tables.
//!
//! | file | contents |
//! | --- | --- |
//! | `spec` | types of the table entries |
//! | `settings` | table of all agent settings, and instructions for adding one |
//!
//! The flags of commands other than `serf agent` are declared in `cli/`. The code that applies the tables is in
//! `config/flags.rs` (argument parsing) and `config/reading.rs` (conversion and validation).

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
