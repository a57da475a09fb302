//! Tests for the topics. `consistency_tests/reference.rs` compares their tables with the code.

use super::*;

#[test]
fn topics_begin_with_their_name_and_description() {
    for topic in TOPICS {
        assert!(topic.text().starts_with(&format!("# {}: ", topic.name)), "{}", topic.name);
        assert!(topic.name.bytes().all(|b| b.is_ascii_lowercase()), "{}", topic.name);
        assert!(
            (1..=60).contains(&topic.description().chars().count()),
            "{}: {}",
            topic.name,
            topic.description()
        );
        assert_eq!(TOPICS.iter().filter(|other| other.name == topic.name).count(), 1, "{}", topic.name);
    }
}

#[test]
fn topics_fit_into_80_columns() {
    for topic in TOPICS {
        let plain = topic.plain_text();
        for line in plain.lines() {
            let room = if line.starts_with("    ") { 100 } else { 80 };
            assert!(line.chars().count() <= room, "{}: {line}", topic.name);
            assert!(!line.chars().any(char::is_control) && !line.contains('`'), "{}: {line}", topic.name);
        }
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "reads the source files")]
fn compressed_topics_equal_their_files() {
    for topic in TOPICS {
        let path = format!("{}/src/manual/{}.md", env!("CARGO_MANIFEST_DIR"), topic.name);
        assert_eq!(topic.text(), std::fs::read_to_string(path).unwrap());
    }
}
