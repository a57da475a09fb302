//! Compares HashiCorp's program and this one: both run the same command lines, and their output and exit codes have
//! to match. `rows` contains client commands, `starts` contains agents.
//!
//! A row is a shell command line. `serf` runs the program under test, `$GOSSIP` and `$RPC` are the addresses of an
//! agent, `$NOBODY` is an address without a listener, and `$DIR` is an empty directory. Rows declare intended
//! differences with a reason. The test also fails if a declared difference no longer exists. `serf help
//! compatibility` documents the intended differences for users.
//!
//! For failed commands, the output of both streams is compared as one text, because HashiCorp's program prints errors
//! on standard output and this one prints them on standard error. Only the first line of usage texts is compared.

mod client_commands;
mod expectation;
mod starts;

use self::expectation::Expected::{Meant, Otherwise, Same};
use self::expectation::{At, Row};
use crate::harness::notes::note_skipped;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, Network, Scratch, command, run, run_command, serf};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

/// Maximum run time of a command. A command that takes longer is considered hung and killed.
const DEADLINE: Duration = Duration::from_secs(60);

/// Shell functions and variables that the rows can use.
const PRELUDE: &str = r#"
serf() { "$SERF" "$@"; }
agent() { "$SERF" agent -node=n1 "-bind=$GOSSIP" "-rpc-addr=$RPC" "$@"; }
starting() { agent "$@" "-join=$NOBODY"; }
json() { printf '%s' "$1" >"$DIR/c.json"; echo "$DIR/c.json"; }
latin() { printf "$1" >"$DIR/c.json"; echo "$DIR/c.json"; }
xs() { head -c "$1" /dev/zero | tr '\0' x; }
NL='
'
KEY=HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=
"#;

/// Program under test with three running agents, all named `n1` and tagged `role=web`.
struct Candidate {
    program: PathBuf,
    /// First of the program's four hosts. Three hosts have agents, and the fourth is free for rows that start an
    /// agent.
    host: u8,
    _agents: [Agent; 3],
}

impl Candidate {
    fn start(net: &Network, program: &Path, host: u8, scratch: &Scratch) -> Candidate {
        let spec = |i| net.agent("n1", host + i).program(program).tag("role", "web");
        // Without a snapshot, each change of a key would warn that stopped hosts may have missed it.
        let snapshot = format!("-snapshot={}/snapshot{host}", scratch.path().display());
        let encrypted = spec(1).flag("-encrypt=5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=").flag(snapshot);
        let guarded = spec(2).settings(scratch, r#"{"rpc_auth": "token"}"#);
        let agents = [spec(0).start(), encrypted.start(), guarded.start()];
        Candidate { program: program.to_path_buf(), host, _agents: agents }
    }

    /// Runs the selected rows one after the other.
    fn run_all(&self, net: &Network, rows: &[&Row], which: &[usize]) -> Vec<(usize, Outcome)> {
        which.iter().map(|&i| (i, self.run(net, rows[i]))).collect()
    }

    /// Runs a row and returns its comparable result.
    fn run(&self, net: &Network, row: &Row) -> Outcome {
        let host = self.host
            + match row.at {
                At::Nobody | At::Agent => 0,
                At::Encrypted => 1,
                At::Guarded => 2,
                At::Start => 3,
            };
        let nobody = format!("{}:1", net.ip(host));
        let gossip = net.gossip(host).to_string();
        let rpc = net.rpc(host).to_string();
        let scratch = Scratch::new("line");
        let directory = scratch.path().to_str().expect("the path is UTF-8");
        let mut shell = command(Path::new("sh"));
        shell.args(["-c", &format!("{PRELUDE}{}", row.line)]);
        shell.env("SERF", &self.program).env("DIR", directory);
        shell.env("GOSSIP", &gossip).env("RPC", &rpc).env("NOBODY", &nobody);
        shell.env("SERF_RPC_ADDR", if row.at == At::Nobody { &nobody } else { &rpc });
        let result = run_command(shell, DEADLINE);
        let plain = |text: &str| {
            let ip = net.ip(host).to_string();
            let text = text.replace(directory, "DIR").replace(&gossip, "GOSSIP").replace(&ip, "IP");
            text.split('\n').map(without_variable_parts).collect::<Vec<_>>().join("\n")
        };
        let out = plain(&result.stdout);
        // The agents are alone, and `event_warnings` tests the warning about that.
        let lines =
            result.stderr.split_inclusive('\n').filter(|line| !line.contains("has not joined a cluster"));
        let stderr = plain(&lines.collect::<String>());
        let code = result.code();
        if row.at == At::Start {
            Outcome::from_agent_start(code, &out, &stderr)
        } else {
            Outcome::from_command(code, &out, &stderr)
        }
    }
}

/// Comparable result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Outcome {
    code: Option<i32>,
    /// Standard output. For a failed command, also standard error.
    output: String,
    /// Standard error of a successful command.
    stderr: String,
    /// Whether a failed command has printed anything on standard error.
    has_stderr: bool,
}

impl Outcome {
    fn from_command(code: Option<i32>, out: &str, stderr: &str) -> Outcome {
        let [out_usage, out] = split_usage(out);
        let [err_usage, stderr] = split_usage(stderr);
        if code == Some(0) {
            return Outcome {
                code,
                output: out_usage + &out,
                stderr: err_usage + &stderr,
                has_stderr: false,
            };
        }
        let has_stderr = !(err_usage.clone() + &stderr).trim().is_empty();
        let output = out_usage + &err_usage + &out + &stderr;
        let output = output.lines().filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
        Outcome { code, output, stderr: String::new(), has_stderr }
    }

    fn from_agent_start(code: Option<i32>, out: &str, stderr: &str) -> Outcome {
        let mut output =
            if out.contains("==> Serf agent running!") { "starts" } else { "does not start" }.to_string();
        // Every row with a key or a handler would differ in the warnings about an open agent.
        let is_compared = |line: &&str| line.contains("arning: ") && !line.contains("serf help security");
        for line in out.lines().filter(|line| line.starts_with("==> ")).filter(is_compared) {
            output += &format!("\n{line}");
        }
        Outcome { code, output, stderr: String::new(), has_stderr: !stderr.trim().is_empty() }
    }
}

/// Replaces numbers and versions, which differ between runs and programs.
fn without_variable_parts(line: &str) -> String {
    let is_number = |word: &str| word.chars().all(|c| c.is_ascii_digit() || c == '.') && word.contains('.');
    if is_number(line.trim_end_matches("-dev")) {
        return "VERSION".to_string();
    }
    let words = line.split(' ').map(|word| if is_number(word) { "N" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// Splits the output into the beginning of the usage line and the error before it.
fn split_usage(text: &str) -> [String; 2] {
    let Some(at) = text.find("Usage: ") else { return [String::new(), text.to_string()] };
    let (before, usage) = text.split_at(at);
    let first: Vec<&str> = usage.lines().next().unwrap_or_default().split(' ').take(3).collect();
    let before = before.trim_start_matches("==> ");
    [first.join(" ") + "\n", format!("{before}\n")]
}

/// Compares the results of both programs with the expectation of the row. Returns an error message if they do not
/// match.
fn compare(row: &Row, hashicorp: &Outcome, rust: &Outcome) -> Option<String> {
    // This program prints requested help to standard output, so that a pager can show it.
    let is_help = rust.code == Some(0) && rust.output.starts_with("Usage: ") && rust.stderr.is_empty();
    let same_help = is_help && hashicorp.output.is_empty() && hashicorp.stderr == rust.output;
    let same_output = same_help || (hashicorp.output == rust.output && hashicorp.stderr == rust.stderr);
    let wrong = match row.expected {
        Same if hashicorp.code == rust.code && same_output => None,
        Same => Some("differs"),
        Meant(_) if hashicorp.code != rust.code => Some("has a different exit code"),
        Meant(_) if same_output => Some("has the same output, although a difference is declared"),
        Otherwise(_) if hashicorp.code == rust.code => {
            Some("has the same exit code, although a difference is declared")
        }
        Meant(_) | Otherwise(_) => None,
    };
    let silent = rust.code != Some(0) && !rust.has_stderr;
    let wrong = wrong.or(silent.then_some("fails without a message on standard error"));
    let reason = match row.expected {
        Same => String::new(),
        Meant(reason) | Otherwise(reason) => format!(" ({reason})"),
    };
    wrong.map(|wrong| {
        format!(
            "{:?} `{}` {wrong}{reason}:\n  HashiCorp: {hashicorp:?}\n  this one:  {rust:?}",
            row.at, row.line
        )
    })
}

#[test]
fn both_programs_behave_alike_except_for_declared_differences() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let version = run(&hashicorp, ["version"]);
    if !version.expect_success().starts_with("0.8.") {
        return note_skipped(&format!(
            "the table describes version 0.8, but HashiCorp's program is version {}",
            version.expect_success()
        ));
    }
    let net = Network::claim();
    let scratch = Scratch::new("lines");
    let candidates =
        [Candidate::start(&net, &hashicorp, 1, &scratch), Candidate::start(&net, &serf(), 5, &scratch)];
    let rows: Vec<&Row> = client_commands::ROWS.iter().chain(starts::STARTS).collect();
    assert!(rows.len() >= 150, "only {} command lines", rows.len());
    // Rows that use an agent can change the agent's state, so they run in order. The other rows run in a second
    // thread.
    let (about_agents, others): (Vec<usize>, Vec<usize>) =
        (0..rows.len()).partition(|&i| matches!(rows[i].at, At::Agent | At::Encrypted | At::Guarded));
    let [hashicorp, rust] = thread::scope(|scope| {
        let threads = candidates.each_ref().map(|candidate| {
            let net = &net;
            let rows = &rows;
            [&about_agents, &others].map(|lines| scope.spawn(move || candidate.run_all(net, rows, lines)))
        });
        threads.map(|both| {
            let mut outcome: Vec<(usize, Outcome)> =
                both.into_iter().flat_map(|thread| thread.join().expect("no row panics")).collect();
            outcome.sort_by_key(|(i, _)| *i);
            outcome.into_iter().map(|(_, outcome)| outcome).collect::<Vec<Outcome>>()
        })
    });
    let wrong: Vec<String> =
        rows.iter().zip(hashicorp.iter().zip(&rust)).filter_map(|(row, (t, o))| compare(row, t, o)).collect();
    assert!(wrong.is_empty(), "{} of {} command lines:\n{}", wrong.len(), rows.len(), wrong.join("\n"));
}

#[test]
fn comparison_detects_unexpected_differences() {
    let outcome = |code, out: &str, stderr: &str| Outcome::from_command(Some(code), out, stderr);
    let row = |expected| Row { at: At::Nobody, line: "x", expected };
    let fine = outcome(0, "a\n", "");
    let other = outcome(0, "b\n", "");
    let failed = outcome(1, "", "no\n");
    let matches =
        |expected, hashicorp: &Outcome, rust: &Outcome| compare(&row(expected), hashicorp, rust).is_none();
    assert!(matches(Same, &fine, &fine) && !matches(Same, &fine, &other) && !matches(Same, &fine, &failed));
    assert!(matches(Meant("x"), &fine, &other) && !matches(Meant("x"), &fine, &fine));
    assert!(!matches(Meant("x"), &fine, &failed));
    assert!(matches(Otherwise("x"), &fine, &failed) && !matches(Otherwise("x"), &fine, &other));
    // Errors on standard output are acceptable for HashiCorp's program, but not for this one.
    assert!(
        matches(Same, &outcome(1, "no\n", ""), &failed) && !matches(Same, &failed, &outcome(1, "no\n", ""))
    );
    // The wording after the beginning of the usage line may differ.
    let hashicorp = outcome(1, "none given\n\nUsage: serf x [options]\n\n  Text.\n\n  -a  b\n", "");
    assert_eq!(hashicorp.output, "Usage: serf x\nnone given");
    let rust = outcome(1, "", "none given\n\nUsage: serf x [options] y\nFor help, run 'serf x -h'.\n");
    assert!(matches(Same, &hashicorp, &rust), "{rust:?}");
}
