//! Configuration of elections. The members that configure the same election choose a leader, which runs the election's
//! `start` script.
//!
//! `node/leader.rs` elects the leader, and `node/scripts.rs` decides when the scripts run.

use super::checks::{ObjectValues, parse_json_string};
use super::cross_checks::tags_error;
use super::json::TEXT;
use super::raw::{RawConfig, Value};
use crate::model::compact::CollectMap;
use crate::model::{Tags, Text};
use crate::node::leader::{MAX_STOP_TIME, Role, VotingRules};
use crate::scripts::{Check, CheckState, ElectionConfig};
use std::time::Duration;

fn parse_election(name: &Text, json: &[u8], checks: &[Check]) -> Result<ElectionConfig, String> {
    let keys =
        ["start", "stop", "voters", "check", "priority", "stop_time", "interval", "timeout", "witness"];
    let values = ObjectValues::from_json(json, &keys)?;
    let witness = values.parse_value("witness", "true or false, without quotes", |json| json.parse().ok())?;
    let is_witness = witness.unwrap_or(false);
    // A witness runs no scripts.
    let script = |key| if is_witness { Ok(Text::default()) } else { values.required_text(key) };
    let second = Duration::from_secs(1);
    let stop_time = values.duration_or_default("stop_time", second, Duration::ZERO)?;
    let rules = VotingRules {
        voters: values.optional_u32("voters")?.map(|voters| voters as usize),
        priority: values.optional_u32("priority")?.unwrap_or(0),
        stop_time,
        timeout: values.duration_or_default(
            "timeout",
            stop_time.max(second * 5),
            Duration::from_millis(1),
        )?,
    };
    if rules.voters == Some(0) {
        return Err("voters: 0 (expected the number of members that take part, including witnesses)".into());
    }
    if rules.stop_time > MAX_STOP_TIME {
        return Err(format!("stop_time is too long (expected {MAX_STOP_TIME:?} or less)"));
    }
    // If the `stop` script times out, another member can become the leader while the service still runs here. The
    // script's timeout must therefore be at least `stop_time`.
    if rules.timeout < values.duration_or_default("stop_time", Duration::ZERO, Duration::ZERO)? {
        return Err("timeout is shorter than stop_time, and would end `stop` too early; raise timeout".into());
    }
    let check = values.parse_value("check", TEXT, parse_json_string)?.map(Text::from).filter(|_| !is_witness);
    if let Some(check) = check.as_ref().filter(|name| checks.iter().all(|check| check.name != **name)) {
        return Err(format!(
            "check: there is no check '{check}' (expected the name of an entry of `checks`)"
        ));
    }
    let (name, start, stop) = (name.clone(), script("start")?, script("stop")?);
    let interval = values.duration_or_default("interval", second * 5, second)?;
    Ok(ElectionConfig { name, start, stop, interval, check, is_witness, rules })
}

/// Returns the elections from the configuration files. If two have the same name, the last one wins. Elections and
/// checks publish tags, so this fails if those tags and the configured tags together exceed the size limit.
pub(super) fn read_elections(
    raw: &mut RawConfig,
    tags: &Tags,
    checks: &[Check],
) -> Result<Vec<ElectionConfig>, String> {
    let results = checks.iter().map(|check| (check.name.clone(), CheckState::LONGEST.into()));
    let mut tags = Tags(tags.0.clone().into_iter().chain(results).collect_map());
    let mut elections: Vec<ElectionConfig> = Vec::new();
    for Value { name, text: json, source } in raw.all_values("leader") {
        let Some(name) = name else { continue };
        let is_known = elections.iter().any(|known| known.name == *name);
        let read = match parse_election(name, json.as_bytes(), checks) {
            _ if name.is_empty() => Err("it has no name".to_string()),
            _ if tags.0.contains_key(name) && !is_known => {
                Err("a tag or a check with this name exists already; rename one of them".into())
            }
            read => read,
        };
        let election =
            read.map_err(|why| source.error_message(format!("Invalid election '{name}': {why}")))?;
        tags.0.insert(name.clone(), Role::Maintenance.as_str().into());
        tags.encode().map_err(|why| tags_error(source, &why))?;
        elections.retain(|known| known.name != *name);
        elections.push(election);
    }
    let lacks_voters = |election: &&ElectionConfig| election.rules.voters.is_none() && !election.is_witness;
    raw.warnings.extend(elections.iter().filter(lacks_voters).map(|ElectionConfig { name, .. }| {
        format!(
            "Warning: election '{name}' can have two leaders if the network is divided; set \"voters\" to the number of \
             members that take part"
        )
    }));
    Ok(elections)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::setting_spec;
    use crate::config::raw::ValueSource;

    fn read(name: &str, json: &str) -> Result<(Vec<ElectionConfig>, Vec<String>), String> {
        let mut raw = RawConfig::default();
        let file = ValueSource::File("'a.json', line 3, key 'leader'".into());
        let value = Value { name: Some(name.into()), text: json.into(), source: file };
        raw.push_value(const { setting_spec("leader") }, value);
        let (name, script, interval) = ("web".into(), "true".into(), Duration::from_secs(1));
        let check = Check { name, script, interval, timeout: interval, failures: 1, successes: 1 };
        Ok((read_elections(&mut raw, &Tags::from_pairs(["role=web"]).unwrap(), &[check])?, raw.warnings))
    }

    #[test]
    fn errors_name_the_election_and_the_invalid_value() {
        let scripts = r#"{"start": "a", "stop": "b"}"#;
        let expected = ElectionConfig {
            name: "vip".into(),
            start: "a".into(),
            stop: "b".into(),
            interval: Duration::from_secs(5),
            check: None,
            is_witness: false,
            rules: VotingRules {
                voters: None,
                priority: 0,
                stop_time: Duration::from_secs(1),
                timeout: Duration::from_secs(5),
            },
        };
        let (found, warnings) = read("vip", scripts).unwrap();
        assert_eq!(found, std::slice::from_ref(&expected));
        assert!(warnings[0].contains("'vip' can have two leaders"), "{warnings:?}");
        let all =
            r#"{"start": "a", "stop": "b", "voters": 3, "check": "web", "priority": 7, "stop_time": "4s"}"#;
        let rules =
            VotingRules { voters: Some(3), priority: 7, stop_time: Duration::from_secs(4), ..expected.rules };
        assert_eq!(
            read("vip", all),
            Ok((vec![ElectionConfig { check: Some("web".into()), rules, ..expected }], vec![]))
        );
        let slow = read("vip", r#"{"start": "a", "stop": "b", "stop_time": "20s"}"#).unwrap().0;
        assert_eq!(slow[0].rules.timeout, Duration::from_secs(20));
        let (witness, warnings) = read("vip", r#"{"witness": true}"#).unwrap();
        assert!(witness[0].is_witness && witness[0].start.is_empty() && warnings.is_empty());
        for (name, json, expected) in [
            ("vip", r#"{"start": "a"}"#, "Invalid election 'vip': missing field `stop`"),
            ("vip", r#"{"start": "a", "stop": 1}"#, "stop: 1 (expected text in quotes)"),
            ("vip", r#"{"witness": "yes"}"#, r#"witness: "yes" (expected true or false"#),
            ("vip", r#"{"witness": true, "interval": "1ms"}"#, "interval is too short (expected 1s or more)"),
            ("vip", r#"{"begin": "a"}"#, "unknown field `begin`, expected one of"),
            ("vip", r#"{"voters": 0}"#, "voters: 0 (expected the number of members"),
            ("vip", r#"{"priority": -1}"#, "priority: -1 (expected a whole number"),
            ("vip", r#"{"stop_time": "1h"}"#, "stop_time is too long (expected 120s or less)"),
            ("vip", r#"{"stop_time": "9s", "timeout": "8s"}"#, "timeout is shorter than stop_time"),
            ("vip", r#"{"check": "www"}"#, "there is no check 'www'"),
            ("web", scripts, "a tag or a check with this name exists already"),
            ("role", scripts, "a tag or a check with this name exists already"),
            ("", scripts, "it has no name"),
            (&"x".repeat(500), scripts, "exceeds limit of 512 bytes"),
        ] {
            let error = read(name, json).unwrap_err();
            assert!(error.starts_with("Error in 'a.json', line 3") && error.contains(expected), "{error}");
        }
    }
}
