//! Checks that the definitions of all flags and settings in the option table are consistent.

use crate::cli::commands;
use crate::config::options::{DefaultValue, FILE_ONLY, Limits, OptionSpec, SettingKind, Syntax, settings};

#[test]
fn rows_of_the_table_are_consistent() {
    assert!(commands().is_sorted_by(|a, b| a.name < b.name));
    for command in commands() {
        for (i, option) in command.options.iter().enumerate() {
            let at = format!("{} -{}", command.name, option.name());
            assert!(!option.name().is_empty(), "{at}");
            assert!(command.options[..i].iter().all(|o| o.name() != option.name()), "{at} twice");
            // The parser handles these flags before it searches the table.
            assert!(!["h", "help", "v", "version"].contains(&option.name()), "{at}");
            assert_option_is_consistent(option, &at);
        }
    }
    assert!(FILE_ONLY.is_sorted_by_key(|row| row.key()));
    let keys: Vec<&str> = settings().map(|row| row.key()).collect();
    for (i, row) in settings().enumerate() {
        let at = row.key();
        let is_lower_case = at.chars().all(|c| c.is_ascii_lowercase() || "_.46".contains(c));
        assert!(is_lower_case || at == "MsgpackUseNewTimeFormat", "{at}");
        assert!(!keys[..i].contains(&at), "{at} twice");
        assert_option_is_consistent(row, at);
    }
    assert!(FILE_ONLY.iter().all(|row| row.flag_name().is_none()));
}

fn assert_option_is_consistent(row: &OptionSpec, at: &str) {
    let form = row.kind.syntax();
    let shown = row.placeholder();
    assert_eq!(form == Syntax::Switch, shown.is_empty(), "{at}");
    assert!(row.help().ends_with('.') || row.flag_name().is_none(), "{at}");
    // Only options with a text or key-value syntax can be repeated.
    assert!(!row.repeatable || matches!(form, Syntax::Text | Syntax::Pair), "{at}");
    let default = match row.default {
        DefaultValue::None | DefaultValue::Words(_) => None,
        DefaultValue::On => Some(Syntax::Switch),
        DefaultValue::Text(_) => Some(Syntax::Text),
        DefaultValue::Number(_) => Some(Syntax::Number),
        DefaultValue::Duration(_) => Some(Syntax::Duration),
    };
    assert!(default.is_none_or(|default| default == form), "{at}: the default is of another form");
    let limited = match row.limits {
        Limits::None => None,
        Limits::Between(..) | Limits::NotBelow(_) => Some(Syntax::Number),
        Limits::AtLeast(_) | Limits::Within(..) => Some(Syntax::Duration),
        Limits::Length(_) => Some(Syntax::Text),
    };
    assert!(limited.is_none_or(|limited| limited == form), "{at}: the limits are of another form");
    assert!(
        row.kind != SettingKind::Size || matches!(row.limits, Limits::Between(..)),
        "{at}: a size is limited"
    );
    if let SettingKind::Choice(words) = row.kind {
        assert!(words.iter().all(|word| row.help().contains(word) || shown.contains(word)), "{at}");
    }
}
