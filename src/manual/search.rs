//! Finds the sections of the manual that contain given words, for `serf help WORD`.

use super::Topic;
use super::markdown::{Block, parse_blocks};
use super::text::plain_text;
use crate::model::compact;
use std::cmp::Reverse;

/// Weight of a match in a heading. A match in the text of a section has the weight 1.
const HEADING_WEIGHT: usize = 10;

/// A section of the manual that contains all search words.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) topic: &'static str,
    pub(crate) heading: String,
    /// Sort key: how often the rarest search word occurs, and how often all search words occur in total. Occurrences in
    /// headings count more.
    score: (usize, usize),
}

/// Returns the sections that contain all the words, the most relevant first.
pub(crate) fn search_sections(topics: &[Topic], words: &[String]) -> Vec<Section> {
    let stems: Vec<String> = words.iter().map(|word| stem(word)).collect();
    if stems.iter().any(String::is_empty) {
        return Vec::new();
    }
    let mut found: Vec<Section> = Vec::new();
    for (mut section, text) in topics.iter().flat_map(split_sections) {
        let heading = section.heading.to_lowercase();
        let score = |stem: &String| {
            HEADING_WEIGHT * count_occurrences(&heading, stem) + count_occurrences(&text, stem)
        };
        let scores: Vec<usize> = stems.iter().map(score).collect();
        let rarest = scores.iter().copied().min().unwrap_or(0);
        if rarest > 0 {
            section.score = (rarest, scores.iter().sum());
            found.push(section);
        }
    }
    compact::sort_by_key(&mut found, |section| Reverse(section.score));
    found
}

/// Splits a topic into its sections, each with its text in lower case.
fn split_sections(topic: &Topic) -> Vec<(Section, String)> {
    let mut sections: Vec<(Section, String)> = Vec::new();
    for block in parse_blocks(&topic.text()) {
        let text = match block {
            Block::Heading(level, text) => {
                let heading = if level == 1 { topic.description() } else { plain_text(&text) };
                sections.push((Section { topic: topic.name, heading, score: (0, 0) }, String::new()));
                continue;
            }
            Block::Paragraph(text) | Block::Item(_, text) => text,
            Block::Example(lines) => lines.join("\n"),
            Block::Table(rows) => rows.iter().map(|row| row.join("\n")).collect::<Vec<_>>().join("\n"),
        };
        if let Some((_, all)) = sections.last_mut() {
            all.push_str(&text.to_lowercase());
            all.push('\n');
        }
    }
    sections
}

/// Reduces a word to the part that its singular and plural have in common. Removes the dashes of a flag.
fn stem(word: &str) -> String {
    let word = word.trim_start_matches('-').to_lowercase();
    match word.strip_suffix('s') {
        Some(singular) if singular.len() > 2 => singular.to_string(),
        _ => word,
    }
}

/// Returns how many words of the text begin with the stem.
fn count_occurrences(text: &str, stem: &str) -> usize {
    let begins_word = |at: &usize| !text[..*at].ends_with(char::is_alphanumeric);
    text.match_indices(stem).map(|(at, _)| at).filter(begins_word).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::TOPICS;

    fn found(words: &[&str]) -> Vec<Section> {
        search_sections(TOPICS, &words.iter().map(|word| word.to_string()).collect::<Vec<_>>())
    }

    #[test]
    fn words_of_an_operator_lead_to_the_right_topic() {
        for (words, topic) in [
            (&["firewall"][..], "cluster"),
            (&["Ports"], "troubleshooting"),
            (&["docker"], "containers"),
            (&["upgrade"], "upgrades"),
            (&["mail"], "events"),
            (&["notification"], "events"),
            (&["prometheus"], "monitoring"),
            (&["cannot", "connect"], "troubleshooting"),
            (&["replace", "host"], "troubleshooting"),
            (&["-retry-join"], "joining"),
            (&["statsd"], "monitoring"),
        ] {
            let found = found(words);
            let topics: Vec<&str> = found.iter().take(3).map(|section| section.topic).collect();
            assert!(topics.contains(&topic), "{words:?}: {found:?}");
        }
        assert_eq!(found(&["nonsense"]), []);
        assert_eq!(found(&["firewall", "nonsense"]), []);
        assert_eq!(found(&["-"]), []);
    }

    #[test]
    fn only_the_beginning_of_a_word_counts() {
        assert_eq!(count_occurrences("report the port, ports", &stem("Ports")), 2);
        assert_eq!(stem("dns"), "dns");
    }
}
