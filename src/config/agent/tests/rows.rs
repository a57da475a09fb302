//! Tests for all rows of the option table, including rows that are added later.

use super::*;
use crate::config::options::{DefaultValue, FILE_ONLY, Limits, OptionSpec, SettingKind, Syntax, settings};
use serde_json::{Map, Value, json};

const KEY: &str = "enjTwAFRe4IE71bOFhirzQ==";

/// Returns the base settings for every test file. Some settings are valid only together with these.
fn base() -> Map<String, Value> {
    let Value::Object(base) = json!({ "discover": "c", "rpc_addr": "unix:/run/serf.sock" }) else { panic!() };
    base
}

/// Returns the content of a configuration file that sets `value` and the settings of `base`.
fn file_with(row: &OptionSpec, value: Option<Value>) -> Value {
    let mut file = base();
    if let Some(value) = value {
        match row.key().split_once('.') {
            Some((group, key)) => file.insert(group.to_string(), json!({ key: value })),
            None => file.insert(row.key().to_string(), value),
        };
    }
    Value::Object(file)
}

/// Loads the result of [`file_with`], written as one line, together with these flags.
fn load_with(
    scratch: &Scratch,
    row: &OptionSpec,
    value: Option<Value>,
    flags: &[String],
) -> Result<(AgentConfig, Vec<String>), Problem> {
    load_text(scratch, &file_with(row, value).to_string(), flags)
}

fn load_text(scratch: &Scratch, text: &str, flags: &[String]) -> Result<(AgentConfig, Vec<String>), Problem> {
    let path = scratch.file("row.json", text);
    let arguments = [format!("-config-file={path}")].into_iter().chain(flags.iter().cloned());
    match parse_arguments(&AGENT, arguments.map(Into::into).collect()) {
        Ok(Parsed::Run(flags)) => AgentConfig::load(&flags, false),
        other => panic!("{flags:?}: {other:?}"),
    }
}

/// Returns a valid value that differs from the default.
fn other_value(scratch: &Scratch, row: &OptionSpec) -> Value {
    match row.key() {
        "advertise" => json!("10.0.0.1"),
        "encrypt_key" => json!(KEY),
        "encrypt_key_file" => json!(scratch.file("key", KEY)),
        "rpc_socket_mode" => json!("0660"),
        "syslog_facility" => json!("local3"),
        _ => match (row.kind, row.default, row.limits) {
            (SettingKind::Switch, default, _) => json!(default != DefaultValue::On),
            (SettingKind::Text | SettingKind::Path, ..) if row.repeatable => json!(["other"]),
            (SettingKind::Text | SettingKind::Path, ..) => json!("other"),
            (SettingKind::Choice(words), default, _) => {
                json!(words.iter().find(|word| default != DefaultValue::Text(word)).unwrap())
            }
            (SettingKind::Listen(_) | SettingKind::HostPort, ..) => json!("127.0.0.9:9"),
            (SettingKind::Member, ..) => json!(["127.0.0.9"]),
            (SettingKind::MemberName, ..) => json!(["other"]),
            (
                SettingKind::Number | SettingKind::Size,
                DefaultValue::Number(default),
                Limits::Between(least, most),
            ) => {
                json!(if default < most { default + 1 } else { least })
            }
            (SettingKind::Number | SettingKind::Size, ..) => json!(7),
            (SettingKind::Duration, _, Limits::Within(min, _)) => json!(crate::model::format_duration(min)),
            (SettingKind::Duration, ..) => json!("77m"),
            (SettingKind::Pair, ..) => json!({"a": "b"}),
            (SettingKind::Check, ..) => json!({"a": {"script": "true"}}),
            (SettingKind::Election, ..) => json!({"b": {"start": "true", "stop": "true"}}),
        },
    }
}

/// Returns the flag that sets the same value.
fn as_flag(row: &OptionSpec, value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items[0].as_str().unwrap().to_string(),
        Value::Object(pairs) => {
            let text = |value: &Value| value.as_str().or(value["script"].as_str()).unwrap().to_string();
            pairs.iter().map(|(key, value)| format!("{key}={}", text(value))).collect()
        }
        other => other.to_string(),
    };
    format!("-{}={text}", row.name())
}

#[test]
fn settings_reach_the_configuration_and_reload_as_their_rows_define() {
    let scratch = Scratch::new();
    let load = |row, value, flags: &[String]| load_with(&scratch, row, value, flags).unwrap().0;
    // These keys have no effect in a file. As in HashiCorp's Serf, compression is controlled only by its flag.
    let without_effect = ["enable_compression", "MsgpackUseNewTimeFormat"];
    for row in settings().filter(|row| !without_effect.contains(&row.key())) {
        let key = row.key();
        let value = other_value(&scratch, row);
        let old = load(row, None, &[]);
        let new = load(row, Some(value.clone()), &[]);
        assert_ne!(new, old, "{key} = {value} changes nothing");
        if row.flag_name().is_some() {
            assert_eq!(load(row, None, &[as_flag(row, &value)]), new, "-{} and {key} differ", row.name());
        }
        let mut reloaded = old.clone();
        let Changes { applied, at_restart } = reloaded.reload(new.clone());
        assert_eq!(applied.len() + at_restart.len(), 1, "{key}: {applied:?} {at_restart:?}");
        assert_eq!(applied.len() == 1, row.is_reloadable, "{key}");
        assert_eq!(reloaded, if applied.is_empty() { old } else { new.clone() }, "{key}");
        // A change that needs a restart is reported again on every reload.
        assert_eq!(reloaded.reload(new), Changes { applied: vec![], at_restart }, "{key}");
    }
}

#[test]
fn documented_defaults_are_the_real_defaults() {
    let scratch = Scratch::new();
    let given = AgentConfig::load(&Flags::default(), false).unwrap();
    for row in settings() {
        let text = row.default_text();
        let value = match (row.default, row.kind.syntax()) {
            (DefaultValue::None, Syntax::Switch) => json!(false),
            (DefaultValue::None | DefaultValue::Words(_), _) => continue,
            (_, Syntax::Switch | Syntax::Number) => serde_json::from_str(&text).unwrap(),
            _ => json!(text),
        };
        let file = json!({ row.key().split('.').next_back().unwrap(): value });
        let file = match row.key().split_once('.') {
            Some((group, _)) => json!({ group: file }),
            None => file,
        };
        let path = scratch.file("default.json", file.to_string());
        let Ok(Parsed::Run(flags)) = parse_arguments(&AGENT, vec![format!("-config-file={path}").into()])
        else {
            panic!()
        };
        assert_eq!(AgentConfig::load(&flags, false).unwrap(), given, "{} = {text}", row.key());
    }
}

#[test]
fn limits_are_enforced() {
    let scratch = Scratch::new();
    let load = |row, value: Value| load_with(&scratch, row, Some(value), &[]);
    for row in settings() {
        let key = row.key();
        let refused = |value: Value| {
            let error = load(row, value.clone()).expect_err(key);
            let place = format!("row.json', line 1, key '{key}': ");
            assert!(error.contains(&place), "{key} = {value}: {error}");
            error
        };
        match row.limits {
            Limits::None => {}
            Limits::Between(least, most) => {
                for inside in [least, most] {
                    assert!(load(row, json!(inside)).is_ok(), "{key} = {inside}");
                }
                // Skip values that mean "unset" and cause no error: zero, and for `protocol` also negative numbers.
                let below = [least - 1, -1].into_iter().filter(|n| *n != 0 && (*n > 0 || key != "protocol"));
                for outside in below.chain([most + 1, i64::MAX]) {
                    let error = refused(json!(outside));
                    assert!(
                        error.ends_with(&format!("(expected {least} to {most} bytes)"))
                            || error.ends_with(&format!("(expected {least} to {most})"))
                            || error.ends_with(&format!("Must be in range: [{least}, {most}]")),
                        "{error}"
                    );
                }
            }
            Limits::NotBelow(least) => {
                assert_eq!(load(row, json!(least - 1)), load(row, json!(least)), "{key}");
            }
            Limits::AtLeast(least) => {
                let (given, warnings) = load(row, json!("1ns")).unwrap();
                assert_eq!(load(row, json!("-5s")), Ok((given.clone(), warnings.clone())), "{key}");
                assert_eq!(Ok((given, vec![])), load(row, json!(crate::model::format_duration(least))));
                assert!(warnings[0].starts_with("Warning: '"), "{warnings:?}");
                assert!(warnings[0].ends_with(" is too low. Setting to 1s"), "{warnings:?}");
            }
            Limits::Within(min, max) => {
                let text = |duration| json!(crate::model::format_duration(duration));
                for inside in [min, max] {
                    assert!(load(row, text(inside)).is_ok(), "{key} = {inside:?}");
                }
                for outside in [min - Duration::from_millis(1), max + Duration::from_secs(1)] {
                    let error = refused(text(outside));
                    assert!(error.ends_with("(expected 500ms to 10m)"), "{error}");
                }
            }
            Limits::Length(most) => {
                assert!(load(row, json!("x".repeat(most))).is_ok(), "{key}");
                let error = refused(json!("x".repeat(most + 1)));
                assert!(
                    error.ends_with(&format!("{} bytes (expected at most {most} bytes)", most + 1)),
                    "{error}"
                );
            }
        }
    }
}

#[test]
fn empty_text_and_zero_count_as_not_set() {
    let scratch = Scratch::new();
    for row in settings().filter(|row| !row.repeatable) {
        let empty_values: &[Value] = match row.kind.syntax() {
            Syntax::Switch | Syntax::Pair => continue,
            Syntax::Text => &[json!(""), json!(null)],
            Syntax::Number => &[json!(0), json!(-0.0), json!(null)],
            Syntax::Duration if row.allows_zero => &[json!(""), json!(null)],
            Syntax::Duration => &[json!(""), json!("0s"), json!(null)],
        };
        let default = load_with(&scratch, row, None, &[]).unwrap();
        for value in empty_values {
            if row.key() != "rpc_addr" && row.key() != "discover" {
                let given = load_with(&scratch, row, Some(value.clone()), &[]);
                let given = given.map(|(config, _)| config);
                assert_eq!(given.as_ref(), Ok(&default.0), "{} = {value}", row.key());
            }
        }
    }
}

#[test]
fn values_of_the_wrong_type_are_rejected_with_their_position() {
    let scratch = Scratch::new();
    for row in settings() {
        for wrong in [json!(true), json!(1), json!("no duration"), json!(["x"]), json!({"a": "b"})] {
            let fits = match (row.kind.syntax(), row.repeatable) {
                (Syntax::Switch, _) => wrong.is_boolean(),
                (Syntax::Number, _) => wrong.is_number(),
                (Syntax::Text, false) => wrong.is_string(),
                (Syntax::Text, true) => wrong.is_array(),
                (Syntax::Pair, _) => wrong.is_object(),
                (Syntax::Duration, _) => false,
            };
            if !fits {
                // Pretty-print the file so that each key is on its own line. The tested key's line then varies with its
                // sort position.
                let text = format!("{:#}", file_with(row, Some(wrong.clone())));
                let key = format!("\"{}\":", row.key().rsplit('.').next().unwrap());
                let line = 1 + text.lines().position(|line| line.contains(&key)).unwrap();
                let error = load_text(&scratch, &text, &[]).unwrap_err();
                let position = format!("row.json', line {line}, key '{}': ", row.key());
                assert!(error.contains(&position), "{error}\n{text}");
                assert!(!row.secret || error.contains("a value that is not shown"), "{error}");
            }
        }
    }
    assert!(FILE_ONLY.iter().any(|row| row.secret), "the table contains no secret");
}
