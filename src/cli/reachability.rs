//! `serf reachability`: tests whether all members that are listed as alive respond.

use super::connection::{RPC_ADDR, RPC_AUTH, connect_to_cluster};
use super::console::{Console, Failure};
use super::format::FORMAT;
use super::interrupt;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Flag, Operands, SettingKind, option};
use crate::model::{Status, Text};
use crate::rpc::QueryAnswer;
use crate::rpc::record::{AgentInfo, MemberInfo, QueryCall};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "reachability",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Tests whether the agent reaches all members",
    about: "Tests whether all members of the cluster can be reached. The agent sends a ping to all members, \
            and the command compares the members that respond with those that are listed as alive. The exit \
            status is 1 if they differ.",
    options: &[VERBOSE.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const VERBOSE: Flag<bool> = option(
    SettingKind::Switch,
    "--verbose",
    "Also print each ack when it arrives, and how long the test took.",
)
.into_flag();

/// Name of the internal ping query. Members only acknowledge it, and send no response.
const PING: &str = "_serf_ping";
/// Maximum time to wait for the next acknowledgement before the connection to the agent is considered broken. The query
/// itself takes only seconds.
const MAX_SILENCE: Duration = Duration::from_secs(300);

const DUPLICATES: &str =
    "A member that responds twice shares its name with another one. Names must be unique.";
const UNEXPECTED_ACKS: &str = "Members that are listed as failed or left have responded. The agent may have detected a \
                        failure by mistake, or may not have received the message that a member has returned.";
const MISSING_ACKS: &str =
    "Members that are listed as alive did not respond. Gossip packets to or from them may be lost.";
const ADVICE: &str = "
What to check:
* Can all members reach the address and port that each member binds to?
* Do advertised addresses lead to the address that the member binds to?
* If a member runs in a container with published ports, is its port published for both UDP and TCP?
* Do firewalls allow both UDP and TCP in both directions?
* Is a link too slow for the profile (serf help several sites)?
* Does the network equipment work?";

/// Result of the test.
#[derive(Default, Serialize)]
struct Findings {
    reachable: bool,
    acked: BTreeSet<Text>,
    missing: Vec<Text>,
    unexpected: Vec<Text>,
    duplicates: BTreeSet<Text>,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let mut client = connect_to_cluster(flags, "test", console)?;
    let members = client.members().map_err(|e| Failure::from_request("Error getting members", e))?;
    let alive = members
        .iter()
        .filter(|m| m.status == Status::Alive.as_str())
        .map(|m| m.name.clone())
        .collect::<BTreeSet<_>>();
    console.print_line(format!("Total members: {}, live members: {}", members.len(), alive.len()))?;
    interrupt::exit_on_interrupt(1, Some("Test interrupted"))
        .map_err(|e| Failure::with_context("Error", e))?;
    let ping = QueryCall { name: PING.into(), request_ack: true, ..QueryCall::default() };
    let records =
        client.ask(&ping, Some(MAX_SILENCE)).map_err(|e| Failure::from_request("Error sending query", e))?;
    console.print_line("Starting reachability test...")?;
    let start = Instant::now();
    let mut last = start;
    let mut findings = Findings::default();
    for record in records {
        let record = record.map_err(|e| Failure::from_request("Error reading from the agent", e))?;
        if let QueryAnswer::Ack { from } = record {
            last = Instant::now();
            findings.record_ack(from, flags.is_enabled(&VERBOSE), console)?;
        }
    }
    if flags.is_enabled(&VERBOSE) {
        let total = start.elapsed().as_secs_f64();
        let last_ack = (last - start).as_secs_f64();
        console
            .print_line(format!("Query time: {total:.2} sec, time to last response: {last_ack:.2} sec"))?;
    }
    // The probe details are optional, so an error in requesting them is ignored.
    let is_any_missing = !alive.is_subset(&findings.acked);
    let info = is_any_missing.then(|| client.agent_info().ok()).flatten();
    let silent = members.iter().filter(|m| alive.contains(&m.name) && !findings.acked.contains(&m.name));
    let details: Vec<Vec<u8>> =
        silent.map(|member| describe_silent_member(member, info.as_ref(), console)).collect();
    findings.print_report(&alive, &details, console)
}

/// Returns a line with the address of a member that has not responded, and with the results of the agent's probes.
fn describe_silent_member(member: &MemberInfo, info: Option<&AgentInfo>, console: &Console<'_>) -> Vec<u8> {
    let mut line = [b"'", &*console.reader.escape(&member.name)].concat();
    line.extend(format!("' announces {}", member.gossip_addr()).bytes());
    if let Some(probes) = info.and_then(|info| info.probe_trouble(&member.name)) {
        line.extend(b". Probes by this agent: ");
        line.extend(&*console.reader.escape(probes));
    }
    line
}

impl Findings {
    fn record_ack(&mut self, from: Text, verbose: bool, console: &mut Console<'_>) -> Result<(), Failure> {
        let shown = console.reader.escape(&from);
        if verbose {
            console.print_line([b"\tAck from '", &*shown, b"'"].concat())?;
        }
        if self.acked.contains(&from) {
            console.print_line([b"Duplicate response from '", &*shown, b"'"].concat())?;
            self.duplicates.insert(from);
        } else {
            self.acked.insert(from);
        }
        Ok(())
    }

    /// Prints the result of the test. `details` has a line about each member that has not responded.
    ///
    /// HashiCorp's Serf compares only the number of acknowledgements with the number of live members. It does not
    /// notice if one member is missing and another one is unexpected. Therefore this command compares the names.
    fn print_report(
        mut self,
        alive: &BTreeSet<Text>,
        details: &[Vec<u8>],
        console: &mut Console<'_>,
    ) -> Result<(), Failure> {
        self.missing = alive.difference(&self.acked).cloned().collect();
        self.unexpected = self.acked.difference(alive).cloned().collect();
        let is_complete = self.missing.is_empty() && self.unexpected.is_empty();
        self.reachable = is_complete && self.duplicates.is_empty();
        console.print_json(&self)?;
        if !self.duplicates.is_empty() {
            console.print_line(DUPLICATES)?;
        }
        if is_complete {
            console.print_line("Successfully contacted all live nodes")?;
            return if self.reachable { Ok(()) } else { Err(Failure::Printed) };
        }
        for (names, title, explanation) in [
            (
                self.unexpected,
                "Received more acks than live nodes! Acks from non-live nodes:",
                UNEXPECTED_ACKS,
            ),
            (self.missing, "Received less acks than live nodes! Missing acks from:", MISSING_ACKS),
        ] {
            if !names.is_empty() {
                console.print_line(title)?;
                for name in names {
                    console.print_line([b"\t", &*console.reader.escape(name)].concat())?;
                }
                console.print_line(explanation)?;
            }
        }
        details.iter().try_for_each(|line| console.print_line(line))?;
        console.print_line(ADVICE)?;
        Err(Failure::Printed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_test(alive: &[&str], acks: &[&str], verbose: bool) -> (bool, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut console = Console::new(&mut out, &mut err);
        let mut findings = Findings::default();
        for ack in acks {
            findings.record_ack((*ack).into(), verbose, &mut console).unwrap();
        }
        let alive = alive.iter().map(|name| Text::from(*name)).collect();
        let ended = findings.print_report(&alive, &[], &mut console);
        assert!(matches!(ended, Ok(()) | Err(Failure::Printed)) && err.is_empty());
        (ended.is_ok(), String::from_utf8(out).unwrap())
    }

    // The expected titles are those of HashiCorp's Serf 0.8.2.

    #[test]
    fn test_succeeds_if_all_live_members_respond() {
        let success = (true, "Successfully contacted all live nodes\n".to_string());
        assert_eq!(run_test(&["a", "b"], &["b", "a"], false), success);
        let verbose = "\tAck from 'a'\nSuccessfully contacted all live nodes\n";
        assert_eq!(run_test(&["a"], &["a"], true), (true, verbose.to_string()));
    }

    #[test]
    fn missing_unexpected_and_duplicate_members_are_reported() {
        for (alive, acks, beginning) in [
            (
                &["a", "b", "c"][..],
                &["b"][..],
                "Received less acks than live nodes! Missing acks from:\n\ta\n\tc\nMembers that are listed as alive",
            ),
            (
                &["a"],
                &["b", "a"],
                "Received more acks than live nodes! Acks from non-live nodes:\n\tb\nMembers that are listed as failed",
            ),
            (&["a"], &["a", "a"], "Duplicate response from 'a'\nA member that responds twice"),
            // The number of acknowledgements is right, but a name is wrong.
            (
                &["a", "b"],
                &["a", "x"],
                "Received more acks than live nodes! Acks from non-live nodes:\n\tx\n",
            ),
            (&["a", "b"], &["a", "a"], "Duplicate response from 'a'\n"),
        ] {
            let (succeeded, out) = run_test(alive, acks, false);
            assert!(!succeeded && out.starts_with(beginning), "{alive:?} {acks:?}: {out}");
            let has_advice = out.contains("\nWhat to check:\n* ");
            assert_eq!(has_advice, out.contains("Received"), "{out}");
        }
        let both = run_test(&["a", "b"], &["a", "x"], false).1;
        assert!(both.contains("Missing acks from:\n\tb\n"), "{both}");
    }
}
