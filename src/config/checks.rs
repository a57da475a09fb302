//! Configuration of checks. A check tests a service at an interval, and publishes its result as a tag of this member.
//!
//! `tasks/checks.rs` decides when the checks run.

use super::cross_checks::tags_error;
use super::handlers::EMPTY_SCRIPT_WARNING;
use super::json::{NUMBER, TEXT, parse_whole_number, shorten_for_message};
use super::raw::{RawConfig, Value};
use crate::model::{Problem, ResultTag, Tags, Text, parse_duration, problem, split_pair};
use crate::tasks::{Check, CheckMethod, Endpoint};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum interval between two runs of a check.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Unparsed fields of the JSON object that configures a check or an election. Each field is parsed separately, so that
/// an error message can name the field.
#[derive(Default)]
pub(super) struct ObjectValues<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> ObjectValues<'a> {
    /// Parses a JSON object. Fails if it has a key that is not in `keys`.
    pub(super) fn from_json(json: &'a [u8], keys: &[&str]) -> Result<ObjectValues<'a>, Problem> {
        let values: BTreeMap<String, &RawValue> =
            serde_json::from_slice(json).map_err(|why| why.to_string())?;
        match values.keys().find(|key| !keys.contains(&key.as_str())) {
            Some(key) => Err(problem!("unknown field `{key}`, expected one of `{}`", keys.join("`, `"))),
            None => Ok(ObjectValues(values)),
        }
    }

    /// Parses the value of `key`, or returns `None` if it is missing or `null`. The error names the key, the value and
    /// what was expected.
    pub(super) fn parse_value<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Problem> {
        let json = self.0.get(key).map(|value| value.get()).filter(|json| *json != "null");
        let Some(json) = json else { return Ok(None) };
        let parsed = parse(json)
            .ok_or_else(|| format!("{key}: {} (expected {expected})", shorten_for_message(json)))?;
        Ok(Some(parsed))
    }

    /// Returns the string value of `key`. Fails if the key is missing.
    pub(super) fn required_text(&self, key: &str) -> Result<Text, Problem> {
        let text = self.parse_value(key, TEXT, parse_json_string)?;
        text.map(Text::from).ok_or_else(|| problem!("missing field `{key}`"))
    }

    /// Returns the non-negative integer value of `key`, or `None` if the key is missing.
    pub(super) fn optional_u32(&self, key: &str) -> Result<Option<u32>, Problem> {
        self.parse_value(key, NUMBER, |json| u32::try_from(parse_whole_number(json)?).ok())
    }

    /// Returns the duration value of `key`, or `default` if the key is missing. Fails if the duration is less than
    /// `least`.
    pub(super) fn duration_or_default(
        &self,
        key: &str,
        default: Duration,
        least: Duration,
    ) -> Result<Duration, Problem> {
        Ok(self.optional_duration(key, least)?.unwrap_or(default))
    }

    pub(super) fn optional_duration(&self, key: &str, least: Duration) -> Result<Option<Duration>, Problem> {
        let text = self.parse_value(key, "a duration in quotes, such as \"10s\"", parse_json_string)?;
        let Some(text) = text else { return Ok(None) };
        let read = parse_duration(&text).map_err(|why| format!("{key}: {why}"))?;
        if read < least {
            return Err(problem!("{key} is too short (expected {least:?} or more)"));
        }
        Ok(Some(read))
    }
}

pub(super) fn parse_json_string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// Keys of a check in the setting `checks`.
pub(crate) const CHECK_KEYS: &[&str] =
    &["interval", "timeout", "failures", "successes", "script", "http", "tcp"];

fn parse_check(name: &Text, json: &[u8]) -> Result<Check, Problem> {
    let values = ObjectValues::from_json(json, CHECK_KEYS)?;
    build_check(name, parse_method(&values)?, &values)
}

fn parse_method(values: &ObjectValues<'_>) -> Result<CheckMethod, Problem> {
    let text = |key| values.parse_value(key, TEXT, parse_json_string);
    let endpoint = match (text("script")?, text("http")?, text("tcp")?) {
        (Some(script), None, None) => return Ok(CheckMethod::Script(script.into())),
        (None, Some(url), None) => Endpoint::parse_http(&url).map_err(|why| problem!("http: {why}"))?,
        (None, None, Some(server)) => Endpoint::parse_tcp(&server).map_err(|why| problem!("tcp: {why}"))?,
        (None, None, None) => return Err("missing field `script`, `http` or `tcp`".into()),
        _ => return Err("a check has exactly one of `script`, `http` and `tcp`".into()),
    };
    Ok(CheckMethod::Network(endpoint))
}

fn build_check(name: &Text, method: CheckMethod, values: &ObjectValues<'_>) -> Result<Check, Problem> {
    Ok(Check {
        name: name.clone(),
        method,
        interval: values.duration_or_default("interval", Duration::from_secs(10), MIN_INTERVAL)?,
        timeout: values.duration_or_default("timeout", Duration::from_secs(5), Duration::from_millis(1))?,
        failures: values.optional_u32("failures")?.unwrap_or(2).max(1),
        successes: values.optional_u32("successes")?.unwrap_or(1).max(1),
    })
}

/// Returns the checks from files and flags. If two checks have the same name, the last one wins.
///
/// Each check adds a tag with its result to the member. Fails if the member's tags could then exceed their size limit.
pub(super) fn read_checks(raw: &mut RawConfig, tags: &Tags) -> Result<Vec<Check>, Problem> {
    raw.warn_about_replaced_entries("checks", "check");
    let mut checks = BTreeMap::new();
    let mut warnings = Vec::new();
    let mut all = tags.clone();
    for Value { name, text, source } in raw.all_values("checks") {
        let (name, read) = match name {
            // The JSON reader has already checked the syntax of the object.
            Some(name) => (name.clone(), parse_check(name, text.as_bytes())),
            None => {
                let (name, script) = split_pair(text.as_bytes()).ok_or_else(|| {
                    source.error_message(format!("Invalid check: '{text}' (expected name=script)"))
                })?;
                (
                    name.into(),
                    build_check(&name.into(), CheckMethod::Script(script.into()), &ObjectValues::default()),
                )
            }
        };
        let check = match read {
            _ if name.is_empty() => Err("it has no name".into()),
            _ if tags.0.contains_key(&name) => {
                Err("a tag with this name exists already; rename the check or the tag".into())
            }
            read => read,
        };
        let check = check.map_err(|why| source.error_message(format!("Invalid check '{name}': {why}")))?;
        all.0.insert(name.clone(), ResultTag::LONGEST_OF_CHECK.as_str().into());
        all.encode().map_err(|why| tags_error(source, &why))?;
        if matches!(&check.method, CheckMethod::Script(script) if script.as_bytes().trim_ascii().is_empty()) {
            warnings.push(format!("{source}: the check '{name}' {EMPTY_SCRIPT_WARNING}"));
        }
        checks.insert(name, check);
    }
    warnings.into_iter().for_each(|text| raw.warn(text));
    Ok(checks.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::setting_spec;
    use crate::config::raw::ValueSource;

    fn read(name: &str, json: &str) -> Result<Vec<Check>, Problem> {
        let mut raw = RawConfig::default();
        let file = ValueSource::File { path: "a.json".into(), line: 3, key: "checks" };
        let value = Value { name: Some(name.into()), text: json.into(), source: file };
        raw.push_value(const { setting_spec("checks") }, value);
        read_checks(&mut raw, &Tags::from_pairs(["role=web"]).unwrap())
    }

    #[test]
    fn errors_name_the_check_and_the_invalid_value() {
        let script = r#"{"script": "true"}"#;
        let found = read("web", script).unwrap();
        let expected = Check {
            name: "web".into(),
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            failures: 2,
            successes: 1,
            method: CheckMethod::Script("true".into()),
        };
        assert_eq!(found, [expected]);
        let numbers = read("web", r#"{"script": "x", "failures": 3.0, "successes": 2}"#).unwrap();
        let counts = numbers.first().map(|check| (check.failures, check.successes));
        assert_eq!(counts, Some((3, 2)), "whole numbers may have a fraction of zero");
        for (name, json, expected) in [
            ("web", r#"{"script": null}"#, "missing field `script`"),
            ("web", "{}", "Invalid check 'web': missing field `script`"),
            ("web", r#"{"script": "x", "intervall": "1s"}"#, "unknown field `intervall`, expected one of"),
            ("web", r#"{"script": "x", "interval": "1"}"#, "invalid duration '1'"),
            ("web", r#"{"script": "x", "interval": "10ms"}"#, "interval is too short (expected 1s or more)"),
            (
                "web",
                r#"{"script": "x", "failures": "2"}"#,
                r#"failures: "2" (expected a whole number, without"#,
            ),
            ("web", r#"{"script": "x", "failures": 2.5}"#, "failures: 2.5 (expected a whole number"),
            ("web", r#"{"script": "x", "successes": -1}"#, "successes: -1 (expected a whole number"),
            ("web", r#"{"script": "x", "interval": 10}"#, "interval: 10 (expected a duration in quotes"),
            ("web", r#"{"script": ["x"]}"#, r#"script: ["x"] (expected text in quotes)"#),
            ("web", r#"{"script": "x", "tcp": "a:1"}"#, "exactly one of"),
            ("web", r#"{"http": "http://a", "tcp": "a:1"}"#, "exactly one of"),
            ("web", r#"{"http": "https://a/b"}"#, "--max-redirs 0 -o /dev/null https://a/b"),
            ("web", r#"{"http": "http://me:secret@a/"}"#, "-o /dev/null 'URL'"),
            ("web", r#"{"http": "localhost/health"}"#, "http: expected a URL"),
            ("web", r#"{"http": "http://a/b c"}"#, "character 11 is a space"),
            ("web", r#"{"http": "http://a/\r\nX:y"}"#, "a control character"),
            ("web", r#"{"http": "http://::1/"}"#, "put brackets"),
            ("web", r#"{"http": "http://a:65536"}"#, "no valid port"),
            ("web", r#"{"tcp": "localhost"}"#, "tcp: 'localhost' needs a port"),
            ("web", r#"{"tcp": " a:1"}"#, "character 1 is a space"),
            ("web", r#"{"tcp": "http://a:1"}"#, "use `http`"),
            ("web", r#"{"tcp": "tcp://a:1/health"}"#, "use `http`"),
            ("web", r#"{"tcp": 80}"#, "tcp: 80 (expected text in quotes)"),
            ("role", script, "a tag with this name exists already"),
            ("", script, "it has no name"),
            (&"x".repeat(500), script, "exceeds limit of 512 bytes"),
        ] {
            let error = read(name, json).unwrap_err();
            assert!(error.starts_with("Error in 'a.json', line 3") && error.contains(expected), "{error}");
        }
    }
}
