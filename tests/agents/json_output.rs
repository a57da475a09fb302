//! Checks that the output of `-format=json` matches the examples in `serf help commands`.

use crate::harness::{
    Network, RunningCommand, Scratch, check_exact_members, run, serf, soon, wait_until, within,
};
use serde_json::{Deserializer, Value};
use std::path::Path;

/// Example from the manual: a command line without `serf`, and its documented output.
struct Example {
    words: Vec<String>,
    printed: Vec<Value>,
}

impl Example {
    /// Checks whether the command runs until it is stopped.
    fn is_endless(&self) -> bool {
        self.words[0] == "monitor" || self.words.iter().any(|word| word == "-watch")
    }
}

/// Returns all examples of the manual that begin with a command line.
fn examples() -> Vec<Example> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/manual/commands.md");
    let text = std::fs::read_to_string(path).unwrap();
    let example = |text: &str| {
        let (command, rest) = text.split_once('\n').expect("the example contains output");
        let printed: Vec<&str> = rest.lines().take_while(|line| line.starts_with("    ")).collect();
        let values = Deserializer::from_str(&printed.join("\n")).into_iter().collect::<Result<_, _>>();
        Example {
            words: command.split(' ').map(str::to_string).collect(),
            printed: values.unwrap_or_else(|e| panic!("{command}: {e}")),
        }
    };
    text.split("    $ serf ").skip(1).map(example).collect()
}

/// Checks whether a value has the same fields and types as an example. If `open` is set, the value may have
/// additional fields.
fn has_same_shape(example: &Value, value: &Value, open: bool) -> bool {
    match (example, value) {
        (Value::Object(example), Value::Object(value)) => {
            let same =
                |(key, example)| value.get(key).is_some_and(|value| has_same_shape(example, value, open));
            (open || example.len() == value.len()) && example.iter().all(same)
        }
        (Value::Array(example), Value::Array(value)) => {
            let known = |value| example.iter().any(|example| has_same_shape(example, value, open));
            example.is_empty() == value.is_empty() && value.iter().all(known)
        }
        _ => std::mem::discriminant(example) == std::mem::discriminant(value),
    }
}

/// Compares the output of a command with an example. Each printed value has to match a value of the example, and each
/// value of the example has to appear.
fn compare(example: &Example, printed: &str) -> Result<(), String> {
    let values: Vec<Value> = Deserializer::from_str(printed)
        .into_iter()
        .collect::<Result<_, _>>()
        .map_err(|e| format!("{:?}: {e}: {printed}", example.words))?;
    let open = example.words[0] == "info";
    let undocumented =
        values.iter().find(|value| !example.printed.iter().any(|e| has_same_shape(e, value, open)));
    let missing = example.printed.iter().find(|e| !values.iter().any(|value| has_same_shape(e, value, open)));
    match (undocumented, missing) {
        (None, None) => Ok(()),
        found => Err(format!("{:?}: not in the manual, not printed: {found:?}", example.words)),
    }
}

#[test]
fn examples_of_the_manual_match_the_output() {
    let net = Network::claim();
    let scratch = Scratch::new("examples");
    let key = run(&serf(), ["keygen"]).expect_success().trim().to_string();
    let agent = |name, host| {
        let keyring = scratch.file(name, &format!("[\"{key}\"]"));
        let spec = net.agent(name, host).tag("role", "web").flag(format!("-keyring-file={keyring}"));
        spec.flag("-event-handler=query:load=echo 0.25")
    };
    let web1 = agent("web-1", 1).flag(format!("-snapshot={}/snapshot", scratch.path().display())).start();
    let web2 = agent("web-2", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&web1, &web2], &[("web-1", "alive"), ("web-2", "alive")])
    });
    let (endless, others): (Vec<_>, Vec<_>) = examples().into_iter().partition(Example::is_endless);
    let rpc = format!("-rpc-addr={}", web1.rpc());
    let streams = endless.iter().map(|example| {
        let mut words = example.words.clone();
        words.insert(1, rpc.clone());
        RunningCommand::watch(&serf(), &words)
    });
    let streams: Vec<RunningCommand> = streams.collect();
    wait_until(soon(), "all streams have started", || {
        streams.iter().try_for_each(|stream| stream.shows("type"))
    });
    let (leave, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|e| e.words[0] == "leave");
    let (leader, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|e| e.words[0] == "leader");
    let (status, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|e| e.words[0] == "status");
    let (maintenance, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|e| e.words[0] == "maintenance");
    // A reload would warn after the example of `serf tags`, which overrides a configured tag.
    let (reload, others): (Vec<_>, Vec<_>) = others.into_iter().partition(|e| e.words[0] == "reload");
    for example in reload.iter().chain(&others) {
        let words: Vec<String> =
            example.words.iter().map(|word| word.replace("10.0.0.2", &web2.gossip().to_string())).collect();
        // The first coordinates and the list of keys are available after a moment.
        wait_until(within(30), "the output matches the manual", || {
            let result = web1.ctl_with(&serf(), &words);
            if result.code() != Some(0) {
                return Err(result.to_string());
            }
            compare(example, &result.stdout)
        });
    }
    for (example, stream) in endless.iter().zip(&streams) {
        wait_until(soon(), "the output matches the manual", || compare(example, &stream.text()));
    }
    compare(&leave[0], web2.ctl_with(&serf(), &leave[0].words).expect_success()).unwrap();
    wait_until(soon(), "the status names the member that has left", || {
        compare(&status[0], &web1.ctl_with(&serf(), &status[0].words).stdout)
    });
    // An agent of its own has the tag of an acting member, which the examples for the others do not contain.
    let acting = net.agent("db-1", 3).tag("vip", "active").start();
    compare(&leader[0], acting.ctl_with(&serf(), &leader[0].words).expect_success()).unwrap();
    let settings = r#"{"checks": {"web": {"script": "true"}}, "leader": {"vip": {"voters": 1, "start": "true", "stop": "true"}}}"#;
    let leading = net.agent("db-2", 4).settings(&scratch, settings).start();
    wait_until(soon(), "the check has a result, and the agent leads", || {
        compare(&maintenance[0], &leading.ctl_with(&serf(), &maintenance[0].words).stdout)
    });
}

/// Asserts that the output of a command matches its example in the manual, for commands that need a special setup.
pub(crate) fn assert_matches_example(command: &str, printed: &str) {
    let example = examples().into_iter().find(|example| example.words.join(" ") == command);
    compare(&example.expect("the manual has this example"), printed).unwrap();
}

#[test]
fn comparison_detects_differences() {
    let value = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let example = value(r#"{"a": 1, "b": [{"c": "x"}]}"#);
    assert!(has_same_shape(&example, &value(r#"{"a": 2, "b": [{"c": ""}, {"c": "y"}]}"#), false));
    for other in
        [r#"{"a": 1}"#, r#"{"a": "1", "b": [{"c": "x"}]}"#, r#"{"a": 1, "b": [{}]}"#, r#"{"a": 1, "b": []}"#]
    {
        assert!(
            !has_same_shape(&example, &value(other), false) && !has_same_shape(&example, &value(other), true),
            "{other}"
        );
    }
    let more = value(r#"{"a": 1, "b": [{"c": "x"}], "d": 1}"#);
    assert!(!has_same_shape(&example, &more, false) && has_same_shape(&example, &more, true));
}

#[test]
fn every_command_with_json_output_has_an_example() {
    let overview = run(&serf(), ["-h"]).all_output();
    let (_, list) = overview.split_once("Available commands are:").unwrap();
    let commands = list.lines().filter_map(|line| line.split_whitespace().next());
    let supports_json = |command: &&str| run(&serf(), [*command, "-h"]).all_output().contains("-format=<");
    let mut commands: Vec<&str> = commands.filter(supports_json).collect();
    let mut shown: Vec<String> = examples().into_iter().map(|example| example.words[0].clone()).collect();
    shown.sort_unstable();
    shown.dedup();
    commands.sort_unstable();
    assert_eq!(shown, commands);
}

#[test]
fn watch_ends_when_the_agent_exits() {
    let net = Network::claim();
    let zoe = net.agent("zoe", 1).start();
    let adam = net.agent("adam", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&zoe, &adam], &[("adam", "alive"), ("zoe", "alive")])
    });
    let rpc = format!("-rpc-addr={}", zoe.rpc());
    let program = serf().display().to_string();
    let script = "\"$0\" members -watch \"$1\" 2>&1; echo \"exit code $?\"";
    let all = RunningCommand::watch(Path::new("sh"), &["-c", script, &program, &rpc]);
    let alive = RunningCommand::watch(&serf(), &["members", "-watch", &rpc, "-status=alive"]);
    for output in [&all, &alive] {
        wait_until(soon(), "both are listed", || {
            output
                .shows("  added  adam  ")
                .and(output.shows(&format!("  added  zoe   {}  alive", zoe.gossip())))
        });
    }
    adam.ctl(&["leave"]).expect_success();
    wait_until(soon(), "the leave is printed", || all.shows("  changed  adam  ").and(all.shows("  left")));
    wait_until(soon(), "the member is removed from the filtered list", || alive.shows("  removed  adam  "));
    drop(zoe);
    wait_until(soon(), "the command reports the end of the agent", || {
        all.shows("Remote side ended the monitor!").and(all.shows("exit code 1"))
    });
}
