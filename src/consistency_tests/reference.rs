//! Checks the manual and the README against the code and the output of the program. After a setting has been added,
//! these tests show the missing table rows, and write them if `SERF_UPDATE=1` is set.

mod examples;
mod figures;
mod option_tables;
mod searches;

use crate::cli::tests::{CommandOutput, serf};
use crate::config::options::{AGENT, settings};
use crate::config::{CHECK_KEYS, ELECTION_KEYS};
use crate::membership::{Config, Profile};
use crate::rpc;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Maximum width of a printed topic, in columns.
const COLUMNS: usize = 100;

fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read_readme() -> String {
    std::fs::read_to_string(repository_root().join("README.md")).unwrap()
}

fn topic_path(name: &str) -> PathBuf {
    repository_root().join("src/manual").join(format!("{name}.md"))
}

/// Returns the sorted names of all Markdown files in `src/manual`, without the extension.
fn topic_names() -> Vec<String> {
    let entries = std::fs::read_dir(repository_root().join("src/manual")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut topics: Vec<String> =
        names.filter_map(|name| name.strip_suffix(".md").map(str::to_string)).collect();
    topics.sort_unstable();
    topics
}

fn run_help(words: &[&str]) -> CommandOutput {
    serf(&[&["help"], words].concat())
}

fn has_succeeded(ran: &CommandOutput) -> bool {
    ran.code == ExitCode::SUCCESS && ran.err.is_empty()
}

// ---- Tables ----

/// Returns each table that is generated from the code, with the name of the topic that contains it.
fn generated_tables() -> Vec<(&'static str, Vec<String>)> {
    vec![
        ("settings", option_tables::settings_table()),
        ("timings", profile_table()),
        ("rpc", rpc::markdown_table()),
    ]
}

#[test]
fn the_manual_has_every_setting_timing_and_request() {
    for (topic, table) in generated_tables() {
        let file = topic_path(topic);
        let mut text = std::fs::read_to_string(&file).unwrap();
        if std::env::var_os(super::UPDATE).is_some() {
            text = replace_table(&text, &table);
            std::fs::write(&file, &text).unwrap();
        }
        let differences = diff_table(&text, &table);
        assert!(
            differences.is_empty(),
            "{} and the table differ; {}=1 in the environment updates the file:\n{}",
            file.display(),
            super::UPDATE,
            differences.join("\n")
        );
    }
}

/// Returns the Markdown table of the timings in the profiles `lan`, `wan` and `local`.
fn profile_table() -> Vec<String> {
    const MEMBERS: usize = 10;
    let of = |profile| Config::for_profile(profile);
    let configs = [Profile::Lan, Profile::Wan, Profile::Local].map(of);
    let row = |what: &str, value: &dyn Fn(&Config) -> String| {
        let values: Vec<String> = configs.iter().map(value).collect();
        format!("| {what} | {} |", values.join(" | "))
    };
    let duration = |what: &str, value: fn(&Config) -> Duration| row(what, &|c| format_seconds(value(c)));
    let number = |what: &str, value: fn(&Config) -> usize| row(what, &|c| value(c).to_string());
    vec![
        "| | lan | wan | local |".to_string(),
        "| --- | --- | --- | --- |".to_string(),
        duration("interval between the probes of a member", |c| c.probe_interval),
        duration("timeout of a probe", |c| c.probe_timeout),
        duration("delay before the probe is repeated over TCP", Config::tcp_ping_delay),
        number("members that are asked for an indirect probe", |c| c.indirect_checks),
        duration("minimum suspicion timeout", |c| c.tree_suspicion_timeouts(MEMBERS).0),
        duration("the same with HashiCorp's agents (up to 10 members)", |c| c.suspicion_timeouts(MEMBERS).0),
        duration("maximum suspicion timeout (up to 10 members)", |c| c.suspicion_timeouts(MEMBERS).1),
        duration("gossip interval", |c| c.gossip_interval),
        number("members that receive gossip in each interval", |c| c.gossip_nodes),
        number("transmissions of each gossip message (up to 999 members)", |c| {
            c.retransmit_limit(MEMBERS) as usize
        }),
        duration("time for which failed members still receive gossip", |c| c.gossip_to_failed_time),
        duration("interval between push/pull syncs", |c| c.push_pull_interval),
        duration("timeout of a push/pull sync", |c| c.tcp_timeout),
    ]
}

fn format_seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f64())
}

/// Compares a generated table with its copy in `text`. Marks missing rows with `-`, and outdated rows with `+`.
fn diff_table(text: &str, table: &[String]) -> Vec<String> {
    let there: Vec<&str> =
        text.lines().skip_while(|line| *line != table[0]).take_while(|line| line.starts_with('|')).collect();
    let missing = table.iter().filter(|row| !there.contains(&row.as_str())).map(|row| format!("- {row}"));
    let stale = there.iter().filter(|row| table.iter().all(|r| r != *row)).map(|row| format!("+ {row}"));
    missing.chain(stale).collect()
}

/// Returns `text` with `table` in place of the old table that has the same header row.
fn replace_table(text: &str, table: &[String]) -> String {
    let before: Vec<&str> = text.lines().take_while(|line| *line != table[0]).collect();
    let after = text.lines().skip(before.len()).skip_while(|line| line.starts_with('|'));
    let lines = before.iter().copied().chain(table.iter().map(String::as_str)).chain(after);
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[test]
fn the_table_has_every_flag_and_every_key() {
    let table = option_tables::settings_table();
    let cell =
        |text: String| table.iter().any(|row| row.split(" | ").any(|c| c.trim_matches(['|', ' ']) == text));
    for option in AGENT.options {
        assert!(cell(format!("`-{}`", option.name())), "-{}\n{}", option.name(), table.join("\n"));
    }
    for option in settings() {
        let key = option.key.expect("settings have keys");
        assert!(cell(format!("`{key}`")), "{key}\n{}", table.join("\n"));
    }
    assert!(!cell("`-bogus`".to_string()));
}

#[test]
fn the_manual_has_every_key_of_a_check_and_of_an_election() {
    for (topic, keys) in [("checks", CHECK_KEYS), ("settings", ELECTION_KEYS)] {
        let text = std::fs::read_to_string(topic_path(topic)).unwrap();
        // Ignore the section on migrating from Consul, because its table lists Consul's configuration keys.
        let text = text.split("\n## Switch from Consul").next().unwrap();
        for key in keys {
            let has_row = text.lines().any(|line| line.starts_with(&format!("| `{key}` |")));
            assert!(has_row, "the table in src/manual/{topic}.md has no row for `{key}`");
        }
    }
}

#[test]
fn outdated_tables_are_detected_and_updated() {
    let table: Vec<String> = ["| a |", "| - |", "| new |"].map(String::from).to_vec();
    let stale = "x\n\n| a |\n| - |\n| old |\n| older |\n\ny\n";
    assert_eq!(diff_table(stale, &table), ["- | new |", "+ | old |", "+ | older |"]);
    let mended = replace_table(stale, &table);
    assert!(diff_table(&mended, &table).is_empty());
    assert_eq!(mended, "x\n\n| a |\n| - |\n| new |\n\ny\n");
}

/// Returns the words of a text that look like Prometheus metrics of the agent.
fn find_metric_names(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("serf_") || word.starts_with("process_")).collect()
}

#[test]
fn alerts_and_dashboard_use_only_existing_metrics() {
    let known: Vec<String> =
        crate::telemetry::metrics::all().map(|metric| metric.prometheus_name()).collect();
    for file in ["alerts.yml", "grafana.json"] {
        let text = std::fs::read_to_string(repository_root().join("scripts/monitoring").join(file)).unwrap();
        let named = find_metric_names(&text);
        assert!(named.len() > 10, "{file} names metrics: {named:?}");
        let missing: Vec<_> = named.iter().filter(|name| !known.iter().any(|known| known == *name)).collect();
        assert!(missing.is_empty(), "{file}: there is no {missing:?}");
    }
    assert_eq!(find_metric_names("rate(serf_x_total[5m]) > process_y"), ["serf_x_total", "process_y"]);
}

// ---- Topics ----

#[test]
fn every_topic_is_listed_and_printed() {
    let list = run_help(&[]).out;
    let (_, listed) = list.split_once("Topics of the manual").expect("the topics follow the commands");
    let rows = listed.lines().filter_map(|line| line.strip_prefix("    "));
    let listed: Vec<&str> = rows.filter_map(|row| row.split_whitespace().next()).collect();
    for topic in topic_names() {
        assert!(listed.contains(&topic.as_str()), "'serf help' does not list '{topic}': {listed:?}");
        let printed = run_help(&[&topic]);
        assert!(has_succeeded(&printed), "{topic}: {}", printed.err);
        let complaints = find_layout_problems(&topic, &printed.out);
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    }
    assert_eq!(listed.len(), topic_names().len(), "{listed:?}");
    assert_eq!(run_help(&["no-such-topic"]).code, ExitCode::FAILURE);
}

/// Returns the layout problems of a printed topic: a missing heading, long lines and control characters.
fn find_layout_problems(topic: &str, plain: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut lines = plain.lines();
    let title = lines.next().unwrap_or_default();
    let rule = lines.next().unwrap_or_default();
    if !title.starts_with(&format!("{topic}: ")) || rule != "=".repeat(title.chars().count()) {
        complaints.push(format!("{topic}: no heading, but '{title}'"));
    }
    for line in plain.lines() {
        if line.chars().count() > COLUMNS {
            complaints.push(format!("{topic}: more than {COLUMNS} columns: {line}"));
        }
        if line.chars().any(char::is_control) {
            complaints.push(format!("{topic}: not only text: {line:?}"));
        }
    }
    complaints
}

#[test]
fn layout_problems_are_detected() {
    assert!(find_layout_problems("a", "a: b\n====\n\ntext\n").is_empty());
    for bad in
        ["a\n=\n", "a: b\n===\n", "", "a: b\n====\n\x1b[1m", &format!("a: b\n====\n{}", "x".repeat(101))]
    {
        assert_eq!(find_layout_problems("a", bad).len(), 1, "{bad}");
    }
}
