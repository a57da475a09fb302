//! Checks the logs of agents. A test fails on each error or warning that it does not expect, unless a stall of the
//! machine explains the warning.

use super::agent::Agent;
use super::machine::{STALL_EFFECTS, stall_since};
use super::notes::print_notice;
use std::time::Instant;

/// Patterns of warnings about late replies and slow scripts. A stall of the machine can cause each of them.
const STALL_WARNINGS: [&str; 7] = [
    "[ERR] memberlist: Push/Pull with * failed: *i/o timeout",
    "[ERR] memberlist: Push/Pull with * failed: timed out*",
    "[ERR] memberlist: Failed fallback ping: *i/o timeout",
    "[WARN] memberlist: Was able to connect to *",
    "[WARN] memberlist: Refuting a suspect message (from: *)",
    "[WARN] memberlist: This process did not run for *",
    "[WARN] agent: Script * slow, execution exceeding *",
];

/// Name of the agent and the warning that it logged.
pub(crate) type LoggedWarning = (String, String);

/// Returns the error or warning in a line of a log, without the timestamp.
pub(crate) fn parse_warning(line: &str) -> Option<&str> {
    const MARKS: [&str; 5] = ["[ERR]", "[ERROR]", "[WARN]", "panic", "fatal error"];
    let at = MARKS.iter().filter_map(|mark| line.find(mark)).min();
    at.map(|at| &line[at..])
}

/// Warning that a test causes on purpose.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedWarning {
    agent_pattern: String,
    line_pattern: String,
}

impl ExpectedWarning {
    /// Expects warnings that match the pattern `line`, from agents whose name matches the pattern `agent_pattern` (see
    /// [`matches_pattern`]).
    pub(crate) fn new(agent_pattern: impl Into<String>, line: impl Into<String>) -> ExpectedWarning {
        ExpectedWarning { agent_pattern: agent_pattern.into(), line_pattern: line.into() }
    }

    pub(crate) fn matches(&self, who: &str, warning: &str) -> bool {
        matches_pattern(&self.agent_pattern, who) && matches_pattern(&self.line_pattern, warning)
    }
}

/// Checks whether `text` matches `pattern`, in which each `*` stands for any text.
pub(crate) fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(start) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let end = parts.pop().expect("a split has a last part");
    for part in parts {
        let Some(at) = text.find(part) else { return false };
        text = &text[at + part.len()..];
    }
    text.ends_with(end)
}

/// Fails if one of the agents has logged an error or warning that the test does not expect. Warnings that a stall of
/// the machine explains are ignored if the stall was detected after `since`.
#[track_caller]
pub(crate) fn assert_no_warnings<'a>(
    agents: impl IntoIterator<Item = &'a Agent>,
    expected_warnings: &[ExpectedWarning],
    since: Instant,
) {
    let mut warnings = Vec::new();
    for agent in agents {
        let (who, log) = (agent.name(), agent.log());
        let is_expected = |line: &&str| expected_warnings.iter().any(|expect| expect.matches(who, line));
        // Warnings after a shutdown signal concern the shutdown itself and are not checked.
        let life = log.split("==> Caught signal: ").next().unwrap_or_default();
        let lines = life.lines().filter_map(parse_warning).filter(|line| !is_expected(line));
        warnings.extend(lines.map(|line| (who.to_string(), line.to_string())));
    }
    let warnings = without_stall_warnings(warnings, since);
    assert!(warnings.is_empty(), "unexpected warnings: {warnings:#?}");
}

/// Removes the warnings that a stall of the machine explains, if there was a stall since `since`.
pub(crate) fn without_stall_warnings(mut warnings: Vec<LoggedWarning>, since: Instant) -> Vec<LoggedWarning> {
    if let Some(stall) = stall_since(since.checked_sub(STALL_EFFECTS).unwrap_or(since)) {
        warnings.retain(|(who, line)| {
            let late = STALL_WARNINGS.iter().any(|pattern| matches_pattern(pattern, line));
            if late {
                print_notice(&format!("ignored because {stall}: {who} logged {line}"));
            }
            !late
        });
    }
    warnings
}

#[test]
fn only_warnings_that_match_both_patterns_are_expected() {
    let line =
        "    2026/01/02 03:04:05 [ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.3:7946: refused";
    let said = parse_warning(line).expect("the line contains an error");
    assert!(said.starts_with("[ERR]"));
    assert_eq!(parse_warning("2026/01/02 03:04:05 [INFO] serf: EventMemberJoin: o1 127.0.0.2"), None);
    assert!(parse_warning("thread 'serf-probe' panicked at src/agent/probe.rs").is_some());
    let expect = |agent_pattern, line| ExpectedWarning::new(agent_pattern, line);
    assert!(expect("h*", "[ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.3:*").matches("h1", said));
    for other in [
        expect("o*", "[ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.3:*"),
        expect("h*", "[ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.33:*"),
        expect("h*", "memberlist: Failed fallback ping: dial tcp 127.0.0.3:*"),
        expect("h*", "[ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.3:7946"),
    ] {
        assert!(!other.matches("h1", said), "{other:?}");
    }
    for (pattern, text, expected) in [
        ("a", "a", true),
        ("a", "ab", false),
        ("a*", "ab", true),
        ("*b", "ab", true),
        ("a*b*c", "a1b2c", true),
        ("a*b*c", "a1c2b", false),
        ("ab*b", "ab", false),
        ("*", "", true),
    ] {
        assert_eq!(matches_pattern(pattern, text), expected, "{pattern} {text}");
    }
}
