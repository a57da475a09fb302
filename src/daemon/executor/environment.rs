//! Environment variables and standard input of a script, in the format of HashiCorp's Serf.

use crate::model::{Event, Member, Text};
use crate::tasks::PORT_VARIABLE;

pub(crate) const EVENT: &str = "SERF_EVENT";
const SELF_NAME: &str = "SERF_SELF_NAME";
const SELF_ROLE: &str = "SERF_SELF_ROLE";
const USER_EVENT: &str = "SERF_USER_EVENT";
const USER_LTIME: &str = "SERF_USER_LTIME";
const QUERY_NAME: &str = "SERF_QUERY_NAME";
const QUERY_LTIME: &str = "SERF_QUERY_LTIME";
const TAG_PREFIX: &str = "SERF_TAG_";
/// Environment variable with the process id of the agent. It is set only for `serf run` scripts, because their parent
/// may be a keeper process rather than the agent.
pub(super) const AGENT_PID: &str = "SERF_AGENT_PID";
pub(super) const LEASE_MS: &str = "SERF_LEASE_MS";
/// Environment variable that tells a script whether its event can be trusted. The value is 1 if outsiders cannot send
/// events to the agent, which means that gossip requires a key and RPC is not open to other hosts. The value is 0 if
/// the agent is open to outsiders, or has been at any time since the event arrived.
pub(super) const PROTECTED: &str = "SERF_PROTECTED";

/// Value of `SERF_EVENT` for health checks and the scripts of elections.
const CHECK: &str = "check";

/// Returns whether `name` is one of the variables that the agent sets for its scripts.
///
/// `serf as-root` uses this as an allowlist for the environment of programs that it runs as root. Never add a variable
/// that affects a shell or the dynamic loader.
pub(crate) fn is_script_variable(name: &[u8]) -> bool {
    const NAMES: [&str; 11] = [
        EVENT,
        SELF_NAME,
        SELF_ROLE,
        USER_EVENT,
        USER_LTIME,
        QUERY_NAME,
        QUERY_LTIME,
        AGENT_PID,
        LEASE_MS,
        PROTECTED,
        PORT_VARIABLE,
    ];
    match name.strip_prefix(TAG_PREFIX.as_bytes()) {
        Some(tag) => tag.iter().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_')),
        None => NAMES.iter().any(|known| known.as_bytes() == name),
    }
}

/// Returns whether `variables` is the environment of an event handler whose event may have been sent from outside the
/// cluster. Always false for checks and election scripts, because they get no input from other hosts.
pub(crate) fn is_unprotected_handler(variables: &[(Text, Text)]) -> bool {
    variables.iter().any(|(name, value)| *name == EVENT && *value != CHECK)
        && !variables.iter().any(|(name, value)| *name == PROTECTED && *value == "1")
}

/// Removes the tag variables from a script's environment if `SERF_PROTECTED` is 0. The value 0 means that the agent
/// accepts input from outsiders, so an attacker could have set its tags.
pub(crate) fn remove_untrusted_tags(variables: &mut Vec<(Text, Text)>) {
    if variables.iter().any(|(name, value)| *name == PROTECTED && *value == "0") {
        variables.retain(|(name, _)| *name != SELF_ROLE && !name.starts_with(TAG_PREFIX));
    }
}

/// Returns the value of `SERF_EVENT`.
pub(super) fn event_type(event: Option<&Event>) -> &'static str {
    event.map_or(CHECK, Event::kind)
}

/// Returns the environment variables that a script gets in addition to the agent's own. A name can occur more than
/// once: for example, the tags `a-b` and `a.b` both become `SERF_TAG_A_B`. The last value wins.
pub(super) fn script_environment(me: &Member, event: Option<&Event>) -> Vec<(String, Text)> {
    let tags = me.meta.tags();
    let role = tags.value("role").cloned().unwrap_or_default();
    let mut variables = vec![
        (EVENT.to_string(), event_type(event).into()),
        (SELF_NAME.to_string(), Text::from(&me.name)),
        (SELF_ROLE.to_string(), role),
    ];
    variables.extend(tags.0.into_iter().map(|(name, value)| (tag_variable_name(&name), value)));
    match event {
        None | Some(Event::Members(_)) => {}
        Some(Event::User(event)) => {
            variables.push((USER_EVENT.to_string(), event.name.clone()));
            variables.push((USER_LTIME.to_string(), event.ltime.to_string().into()));
        }
        Some(Event::Query(query)) => {
            variables.push((QUERY_NAME.to_string(), query.name.clone()));
            variables.push((QUERY_LTIME.to_string(), query.key.ltime.to_string().into()));
        }
    }
    // An environment variable cannot contain a NUL. Tags with a NUL are left out, so that the script can still run.
    variables.retain(|(_, value)| !value.as_bytes().contains(&0));
    variables
}

/// Returns the environment variable for a tag: `SERF_TAG_` and the name in upper case. Characters other than `A-Z`,
/// `0-9` and `_` are replaced by `_`.
///
/// Like HashiCorp's Serf, this converts one character at a time, so `ß` becomes `_` rather than `SS`. The only
/// non-ASCII characters that become ASCII letters are the dotless i (`ı`) and the long s (`ſ`).
fn tag_variable_name(tag: &Text) -> String {
    let shown = tag.to_lossy();
    let sanitised = shown.chars().map(|c| match c.to_ascii_uppercase() {
        upper @ ('A'..='Z' | '0'..='9' | '_') => upper,
        'ı' => 'I',
        'ſ' => 'S',
        _ => '_',
    });
    TAG_PREFIX.chars().chain(sanitised).collect()
}

/// Returns the script's standard input. A member event has one line per member. A user event or a query has its
/// payload, terminated by a newline unless the payload is empty.
pub(super) fn script_input(event: &Event) -> Vec<u8> {
    match event {
        Event::Members(events) => events.members.iter().flat_map(format_member_line).collect(),
        Event::User(event) => with_line_end(&event.payload),
        Event::Query(query) => with_line_end(&query.payload),
    }
}

/// Returns a line in the format `name⇥address⇥role⇥tags`. The tags have the format `k=v,k=v` and are ordered by name,
/// whereas their order in HashiCorp's Serf is random. Commas and `=` in tags are not escaped.
fn format_member_line(member: &Member) -> Vec<u8> {
    let tags = member.meta.tags();
    // As in HashiCorp's Serf, an IPv4-mapped IPv6 address is written as an IPv4 address.
    let address = member.addr.ip().to_canonical().to_string().into_bytes();
    let role = escape_field(tags.value("role").map_or(&[], Text::as_bytes));
    let fields = [escape_field(member.name.as_bytes()), address, role, escape_field(&tags.to_bytes())];
    [&*fields.join(&b'\t'), b"\n"].concat()
}

/// Writes tabs and line ends as `\t` and `\n`, because they separate fields and lines. Other characters are not
/// escaped, not even backslashes.
fn escape_field(text: &[u8]) -> Vec<u8> {
    let escaped = text.iter().flat_map(|byte| match byte {
        b'\t' => &b"\\t"[..],
        b'\n' => b"\\n",
        other => std::slice::from_ref(other),
    });
    escaped.copied().collect()
}

/// Appends a newline if the payload lacks one, because the shell's `read` command usually ignores an unterminated line.
fn with_line_end(payload: &[u8]) -> Vec<u8> {
    let mut bytes = payload.to_vec();
    if bytes.last().is_some_and(|last| *last != b'\n') {
        bytes.push(b'\n');
    }
    bytes
}

#[cfg(test)]
mod tests;
