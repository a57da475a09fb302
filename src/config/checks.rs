//! Configuration of checks. A check tests a service at an interval, and publishes its result as a tag of this member.
//!
//! `tasks/checks.rs` decides when the checks run.

use super::cross_checks::tags_error;
use super::handlers::EMPTY_SCRIPT_WARNING;
use super::json::{NUMBER, TEXT, parse_whole_number, shorten_for_message};
use super::raw::{RawConfig, Value};
use crate::model::{MAX_INSTANCES, Problem, Tags, Text, parse_duration, problem, split_pair};
use crate::tasks::{Check, CheckInstance, CheckMethod, Endpoint, PORT_FIELD, PORT_VARIABLE};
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
    &["interval", "timeout", "failures", "successes", "script", "http", "tcp", "ports"];

fn parse_check(name: &Text, json: &[u8]) -> Result<Check, Problem> {
    let values = ObjectValues::from_json(json, CHECK_KEYS)?;
    let ports = match parse_ports(&values)? {
        Some(ports) => ports.into_iter().map(Some).collect(),
        None => vec![None],
    };
    let mut instances = Vec::new();
    for port in ports {
        instances.push(CheckInstance { port, method: parse_method(&values, port)? });
    }
    build_check(name, instances, &values)
}

/// Returns the ports of the instances, or `None` if the check has no key `ports`.
fn parse_ports(values: &ObjectValues<'_>) -> Result<Option<Vec<u16>>, Problem> {
    let split_list = |json: &str| {
        let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
        Some(items.iter().map(|item| item.get().to_string()).collect::<Vec<_>>())
    };
    let Some(items) = values.parse_value("ports", "a list of numbers, such as [8001, 8002]", split_list)?
    else {
        return Ok(None);
    };
    if !(1..=MAX_INSTANCES).contains(&items.len()) {
        return Err(problem!("ports: the list has {} ports (expected 1 to {MAX_INSTANCES})", items.len()));
    }
    let mut ports = Vec::new();
    for item in items {
        let port = parse_whole_number(&item).and_then(|number| u16::try_from(number).ok());
        let Some(port) = port.filter(|port| *port != 0) else {
            let item = shorten_for_message(&item);
            return Err(problem!("ports: {item} (expected a number from 1 to 65535, without quotes)"));
        };
        if ports.contains(&port) {
            return Err(problem!("ports: {port} is listed twice"));
        }
        ports.push(port);
    }
    Ok(Some(ports))
}

fn parse_method(values: &ObjectValues<'_>, port: Option<u16>) -> Result<CheckMethod, Problem> {
    let text = |key| values.parse_value(key, TEXT, parse_json_string);
    let endpoint = match (text("script")?, text("http")?, text("tcp")?) {
        (Some(script), None, None) => return Ok(CheckMethod::Script(script.into())),
        (None, Some(url), None) => Endpoint::parse_http(&url, port).map_err(|why| problem!("http: {why}"))?,
        (None, None, Some(server)) => {
            Endpoint::parse_tcp(&server, port).map_err(|why| problem!("tcp: {why}"))?
        }
        (None, None, None) => return Err("missing field `script`, `http` or `tcp`".into()),
        _ => return Err("a check has exactly one of `script`, `http` and `tcp`".into()),
    };
    Ok(CheckMethod::Network(endpoint))
}

fn build_check(
    name: &Text,
    instances: Vec<CheckInstance>,
    values: &ObjectValues<'_>,
) -> Result<Check, Problem> {
    Ok(Check {
        name: name.clone(),
        instances,
        interval: values.duration_or_default("interval", Duration::from_secs(10), MIN_INTERVAL)?,
        timeout: values.duration_or_default("timeout", Duration::from_secs(5), Duration::from_millis(1))?,
        failures: values.optional_u32("failures")?.unwrap_or(2).max(1),
        successes: values.optional_u32("successes")?.unwrap_or(1).max(1),
    })
}

/// Returns the checks from files and flags. If two checks have the same name, the last one wins.
///
/// Each check adds tags with its results to the member. Fails if the member's tags could then exceed their size limit.
pub(super) fn read_checks(raw: &mut RawConfig, tags: &Tags) -> Result<Vec<Check>, Problem> {
    raw.warn_about_replaced_entries("checks", "check");
    let mut checks = BTreeMap::new();
    let mut warnings = Vec::new();
    for Value { name, text, source } in raw.all_values("checks") {
        let (name, read) = match name {
            // The JSON reader has already checked the syntax of the object.
            Some(name) => (name.clone(), parse_check(name, text.as_bytes())),
            None => {
                let (name, script) = split_pair(text.as_bytes()).ok_or_else(|| {
                    source.error_message(format!("Invalid check: '{text}' (expected name=script)"))
                })?;
                let instances = vec![CheckInstance::from_script(script.into())];
                (name.into(), build_check(&name.into(), instances, &ObjectValues::default()))
            }
        };
        let check = match read {
            _ if name.is_empty() => Err("it has no name".into()),
            _ if tags.0.contains_key(&name) => {
                Err("a tag with this name exists already; rename the check or the tag".into())
            }
            read => read,
        };
        let invalid = |why: Problem| source.error_message(format!("Invalid check '{name}': {why}"));
        let check = check.map_err(invalid)?;
        if let Some(warning) = find_script_mistake(&check) {
            warnings.push(format!("{source}: the check '{name}' {warning}"));
        }
        checks.insert(name.clone(), check);
        check_port_tags(&checks, tags).map_err(invalid)?;
        let mut all = tags.clone();
        all.0.extend(checks.values().flat_map(Check::longest_tags));
        all.encode().map_err(|why| tags_error(source, &why))?;
    }
    warnings.into_iter().for_each(|text| raw.warn(text));
    Ok(checks.into_values().collect())
}

/// Fails if the tag in which a check publishes its ports is also a configured tag, or the name of a check.
fn check_port_tags(checks: &BTreeMap<Text, Check>, tags: &Tags) -> Result<(), Problem> {
    for (name, check) in checks {
        let Some((tag, _)) = check.longest_port_tag() else { continue };
        if tags.0.contains_key(&tag) {
            return Err(problem!("`ports` publishes the tag '{tag}', which exists already; remove that tag"));
        }
        if checks.contains_key(&tag) {
            return Err(problem!(
                "'{name}' publishes its ports in the tag '{tag}', which is also a check; rename one of the checks"
            ));
        }
    }
    Ok(())
}

/// Returns the end of a warning if the script of a check is probably not what the user has meant.
fn find_script_mistake(check: &Check) -> Option<String> {
    let CheckInstance { port, method: CheckMethod::Script(script) } = check.instances.first()? else {
        return None;
    };
    let text = script.to_lossy();
    if text.trim_ascii().is_empty() {
        Some(EMPTY_SCRIPT_WARNING.into())
    } else if port.is_some() && text.contains(PORT_FIELD) && !text.contains(PORT_VARIABLE) {
        Some(format!("has {PORT_FIELD} in its script, where it is not replaced; write ${PORT_VARIABLE}"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::setting_spec;
    use crate::config::raw::ValueSource;

    fn raw_config(checks: &[(&str, &str)]) -> RawConfig {
        let mut raw = RawConfig::default();
        for (name, json) in checks {
            let file = ValueSource::File { path: "a.json".into(), line: 3, key: "checks" };
            let value = Value { name: Some((*name).into()), text: (*json).into(), source: file };
            raw.push_value(const { setting_spec("checks") }, value);
        }
        raw
    }

    fn read(name: &str, json: &str) -> Result<Vec<Check>, Problem> {
        read_checks(
            &mut raw_config(&[(name, json)]),
            &Tags::from_pairs(["role=web", "db_port=5432"]).unwrap(),
        )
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
            instances: vec![CheckInstance::from_script("true".into())],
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

    #[test]
    fn each_port_gets_its_own_endpoint() {
        let checks = read("web", r#"{"http": "http://[::1]:{port}/{port}", "ports": [82, 81]}"#).unwrap();
        let expected = [82, 81].map(|port| {
            let endpoint = Endpoint::parse_http(&format!("http://[::1]:{port}/{port}"), None).unwrap();
            CheckInstance { port: Some(port), method: CheckMethod::Network(endpoint) }
        });
        assert_eq!(checks[0].instances, expected);
    }

    #[test]
    fn errors_name_the_mistake_in_ports() {
        let with_ports = |ports: &str| format!(r#"{{"tcp": "a:{{port}}", "ports": {ports}}}"#);
        let range = |count: u16| with_ports(&format!("{:?}", (10_001..=10_000 + count).collect::<Vec<_>>()));
        read("web", &range(32)).unwrap();
        // The tags with this name fit only without the marks.
        let long_name = "x".repeat(140);
        for (name, json, expected) in [
            ("web", with_ports("[]"), "ports: the list has 0 ports (expected 1 to 32)"),
            ("web", range(33), "ports: the list has 33 ports (expected 1 to 32)"),
            ("web", with_ports("80"), "ports: 80 (expected a list of numbers"),
            ("web", with_ports("[80, 0]"), "ports: 0 (expected a number from 1 to 65535"),
            ("web", with_ports("[65536]"), "ports: 65536 (expected a number"),
            ("web", with_ports(r#"["80"]"#), r#"ports: "80" (expected a number"#),
            ("web", with_ports("[80, 81, 80]"), "ports: 80 is listed twice"),
            ("web", with_ports("null"), "tcp: {port} needs a list of ports"),
            ("web", r#"{"http": "http://a:{port}"}"#.into(), "http: {port} needs a list of ports"),
            ("web", r#"{"http": "http://a", "ports": [80]}"#.into(), "http: `ports` needs {port}"),
            (
                "web",
                r#"{"http": "https://a:{port}/", "ports": [80]}"#.into(),
                "https://a:${SERF_CHECK_PORT}/",
            ),
            ("db", with_ports("[80]"), "publishes the tag 'db_port', which exists already"),
            (&long_name, range(32), "exceeds limit of 512 bytes"),
        ] {
            let error = read(name, &json).unwrap_err();
            assert!(error.starts_with("Error in 'a.json', line 3") && error.contains(expected), "{error}");
        }
        let web = ("web", &*with_ports("[80]"));
        let namesake = ("web_port", r#"{"script": "true"}"#);
        for checks in [[web, namesake], [namesake, web]] {
            let error = read_checks(&mut raw_config(&checks), &Tags::default()).unwrap_err();
            assert!(error.contains("'web_port', which is also a check"), "{error}");
        }
    }

    #[test]
    fn script_with_the_field_for_the_port_gets_a_warning() {
        for (script, is_mistake) in
            [("nc -z a {port}", true), ("port=$SERF_CHECK_PORT; nc -z a ${port}", false)]
        {
            let mut raw = raw_config(&[("web", &format!(r#"{{"script": "{script}", "ports": [80]}}"#))]);
            read_checks(&mut raw, &Tags::default()).unwrap();
            assert_eq!(
                raw.warning_lines().concat().contains("write $SERF_CHECK_PORT"),
                is_mistake,
                "{script}"
            );
        }
    }
}
