//! Checks the logs of agents for signs that two programs do not understand each other.
//!
//! Other warnings do not fail a test. HashiCorp's gossip is random and can miss a member, and a busy machine delays
//! replies, so that correct agents also log refused connections, timeouts and refutations.

use super::agent::Agent;

/// Parts of the warnings, in lower case, with which either program reports a message that it cannot read or does not
/// accept, or its own crash.
const INCOMPATIBILITIES: &[&str] = &[
    // The bytes cannot be read.
    "decod",
    "decompress",
    "decrypt",
    "checksum",
    "failed to convert",
    "failed to parse",
    "truncated messages",
    "too short",
    "zero bytes",
    "invalid",
    "ignoring a stream",
    "failed to read full user state",
    "larger than limit",
    "remote state is encrypted",
    "remote state is not encrypted",
    // The type or the version is unknown.
    "bad type",
    "unknown type",
    "unrecognized",
    "unhandled",
    "not supported",
    "unsupported",
    "incompatible",
    "unexpected msgtype",
    // The content is refused.
    "conflict",
    "mismatch",
    "unexpected node",
    "rejected",
    "refusing",
    "ignoring an alive message",
    "ignoring alive message",
    "ignoring what is said",
    "failed push/pull merge",
    "reports an error",
    "sequence number from ack",
    "received old event",
    "received old query",
    "filter regex",
    // The program has crashed.
    "panic",
    "fatal error",
];

/// Start of the line that a Rust agent logs for a datagram that it cannot read. Its level is usually `debug`.
const UNREADABLE_DATAGRAM: &str = "memberlist: Ignoring a datagram";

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

/// Returns the line of a log without its timestamp, if it shows an incompatibility.
fn parse_incompatibility(line: &str) -> Option<&str> {
    if let Some(at) = line.find(UNREADABLE_DATAGRAM) {
        return Some(&line[at..]);
    }
    // HashiCorp's agent calls it a failure to decode if an RPC client closes its connection abruptly.
    let warning =
        parse_warning(line).filter(|warning| !warning.contains("failed to decode request header"))?;
    let lower_case = warning.to_lowercase();
    INCOMPATIBILITIES.iter().any(|part| lower_case.contains(part)).then_some(warning)
}

/// Fails if one of the agents has logged an incompatibility that the test does not expect.
#[track_caller]
pub(crate) fn assert_compatible<'a>(
    agents: impl IntoIterator<Item = &'a Agent>,
    expected: &[ExpectedWarning],
) {
    let mut found = Vec::new();
    for agent in agents {
        let who = agent.name();
        let log = agent.log();
        // The last line may be incomplete, and would then not match its pattern.
        let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let is_expected = |line: &&str| expected.iter().any(|warning| warning.matches(who, line));
        let unexpected = lines.filter_map(parse_incompatibility).filter(|line| !is_expected(line));
        found.extend(unexpected.map(|line| format!("{who}: {line}")));
    }
    assert!(found.is_empty(), "agents do not understand each other: {found:#?}");
}

#[test]
fn unreadable_messages_are_incompatibilities_but_lost_and_late_ones_are_not() {
    for (line, is_incompatibility) in [
        ("[ERR] memberlist: Failed to decode ack response: EOF from=127.0.0.2:7946", true),
        ("[ERR] serf: Error decoding query message: msgpack decode error", true),
        ("[WARN] serf: Received message of unknown type: 12", true),
        ("[DEBUG] memberlist: Ignoring a datagram from 127.0.0.2:7946: it is truncated", true),
        ("thread 'serf-probe' panicked at src/agent/probe.rs", true),
        ("[ERR] memberlist: Failed fallback ping: dial tcp 127.0.0.3:7946: connection refused", false),
        ("[WARN] memberlist: Refuting a suspect message (from: h1)", false),
        ("[WARN] memberlist: This process did not run for 1.2 s; ignoring missing acks", false),
        ("[INFO] agent: Received event: user-event: invalid", false),
    ] {
        assert_eq!(parse_incompatibility(line).is_some(), is_incompatibility, "{line}");
    }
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
