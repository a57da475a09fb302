//! Checks that each section of the manual can be found with `serf help`.

use super::{has_succeeded, read_readme, run_help, topic_names, topic_path};
use crate::consistency_tests::{read_production_sources, read_sources};
use crate::manual::TOPICS;

/// First line of the output when a search lists the matching sections instead of printing one of them.
const LIST_HEADING: &str = "To print a section with these words, run its line:";
/// Maximum length of the help output for a common search, in words.
const MAX_WORDS: usize = 600;

fn search(words: &str) -> String {
    let ran = run_help(&words.split(' ').collect::<Vec<_>>());
    assert!(has_succeeded(&ran), "{words}: {}", ran.err);
    ran.out
}

/// Returns the entries of all section lists in a help page. Each entry is a command, and is returned without the
/// `serf help` prefix.
fn listed_rows(page: &str) -> Vec<&str> {
    page.lines().filter_map(|line| line.strip_prefix("  serf help ")).collect()
}

/// Splits a command line into arguments by passing it through `sh`.
#[allow(clippy::disallowed_methods, reason = "only a shell shows what a reader's shell does with a row")]
fn split_with_shell(line: &str) -> Vec<String> {
    let output = std::process::Command::new("sh").args(["-c", &format!("printf '%s\\n' {line}")]).output();
    String::from_utf8(output.unwrap().stdout).unwrap().lines().map(String::from).collect()
}

#[test]
fn command_of_each_section_prints_that_section() {
    for section in TOPICS.iter().flat_map(|topic| topic.sections()) {
        let command = section.command();
        assert!(command.len() <= 78, "the row does not fit into 80 columns: {command}");
        let words = split_with_shell(&command);
        let ran = run_help(&words.iter().skip(2).map(String::as_str).collect::<Vec<_>>());
        assert!(ran.out.starts_with(&section.plain_text()), "{command}\n{}{}", ran.out, ran.err);
    }
}

#[test]
fn long_topic_begins_with_its_sections() {
    let page = search("hosts");
    let (contents, _) = page.split_once("To add a host").unwrap();
    let text = std::fs::read_to_string(topic_path("hosts")).unwrap();
    let titles: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    assert_eq!(
        listed_rows(contents),
        titles.iter().map(|title| format!("hosts {title}")).collect::<Vec<_>>()
    );
    assert!(listed_rows(&search("tour")).is_empty());
}

#[test]
fn everyday_searches_print_their_section() {
    for (words, title) in [
        ("floating address", "A floating address"),
        ("floating addresses", "A floating address"),
        ("pair", "A pair"),
        ("alerts", "Send alerts: notify people by web hook, chat or mail"),
        ("address move", "Why did the address move? The history of leaders"),
        ("provider", "In a cloud: call the API of the provider"),
        ("rolling restart", "A rolling restart, deploy or rollback, host by host"),
        ("rollback", "A rolling restart, deploy or rollback, host by host"),
        ("history", "What happened last night? The history of members"),
        ("instances", "Several instances of a service"),
        ("split brain", "The guarantee against a split brain"),
        ("debug handler", "Debug a handler that does not work"),
        ("environment variables", "What a script receives: input and environment variables"),
        ("validate config", "Check (validate) a configuration"),
        ("Firewall", "Open the firewall"),
        ("several sites", "Several sites, VPNs and LTE"),
        ("consul", "Switch from Consul: service discovery without servers"),
        ("service discovery", "Switch from Consul: service discovery without servers"),
        ("lte", "Several sites, VPNs and LTE"),
        ("recipes haproxy", "haproxy"),
        ("patch", "Patch and reboot: upgrade the packages of all hosts"),
        ("database", "A database: PostgreSQL, MySQL, Redis"),
        ("postgres", "A database: PostgreSQL, MySQL, Redis"),
        ("redis", "A database: PostgreSQL, MySQL, Redis"),
        ("maintenance", "Maintenance: take a host out of service"),
        ("version", "Which version runs where"),
        ("dead host", "Replace or remove a dead or failed host"),
        ("replace a failed host", "Replace or remove a dead or failed host"),
        ("lock out", "Lock out a compromised host: exclude a member"),
        ("exclude", "Lock out a compromised host: exclude a member"),
    ] {
        let page = search(words);
        assert!(format!("\n{page}").contains(&format!("\n{title}\n---")), "{words}: {page}");
        assert!(page.split_whitespace().count() <= MAX_WORDS, "{words}: {page}");
    }
}

#[test]
fn search_prints_neither_a_whole_topic_nor_a_section_about_another_command() {
    let page = search("floating ip");
    assert!(listed_rows(&page).contains(&"addresses A pair"), "{page}");
    assert!(page.split_whitespace().count() <= MAX_WORDS, "{page}");
    assert!(!search("jobs").contains("cron"));
}

#[test]
fn searches_with_two_answers_list_them_first() {
    for (words, expected) in [
        ("haproxy", ["dns haproxy", "recipes haproxy"]),
        ("reboot", ["hosts Nightly reboots", "hosts Patch and reboot: upgrade the packages of all hosts"]),
        (
            "remove host",
            [
                "hosts Replace or remove a dead or failed host",
                "hosts Retire a running host, and remove it from the cluster",
            ],
        ),
    ] {
        let page = search(words);
        assert!(page.starts_with(LIST_HEADING), "{page}");
        let mut rows = listed_rows(&page);
        rows[..2].sort_unstable();
        assert_eq!(rows[..2], expected);
    }
}

/// Checks that each `serf help` command quoted in the docs or the code prints one topic or section. A new section title
/// can make such a command ambiguous, so that it prints a list of matches instead.
#[test]
fn references_print_a_topic_or_a_section() {
    let topics = topic_names().into_iter().map(|topic| std::fs::read_to_string(topic_path(&topic)).unwrap());
    // The judges of the simulator name the sections that permit their excuses.
    let judges = read_sources("tests/simulation");
    let texts = topics.chain([read_readme()]).chain(read_production_sources()).chain(judges);
    let mut references: Vec<String> = texts.flat_map(|text| find_references(&text)).collect();
    references.sort_unstable();
    references.dedup();
    assert!(references.len() > 30, "{references:?}");
    for words in references {
        let page = search(&words);
        assert!(!page.starts_with(LIST_HEADING), "{words}: {page}");
    }
}

/// Returns the words after each `serf help` in a text, up to the next punctuation. Skips placeholders in capitals,
/// such as `TOPIC`, and string literals that begin with the command, because these are inputs of tests.
fn find_references(text: &str) -> Vec<String> {
    let joined = text.split_whitespace().collect::<Vec<_>>().join(" ").replace("\"serf help", "");
    let is_part = |c: &char| c.is_ascii_lowercase() || *c == ' ';
    let words =
        joined.split("serf help ").skip(1).map(|rest| rest.chars().take_while(is_part).collect::<String>());
    words.map(|words| words.trim().to_string()).filter(|words| !words.is_empty()).collect()
}

#[test]
fn references_are_found() {
    let text = "See `serf help\nlimits` and 'serf help dead host'; `serf help TOPIC`, `serf help`.";
    assert_eq!(find_references(text), ["limits", "dead host"]);
}
