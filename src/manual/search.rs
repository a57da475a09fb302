//! Finds the sections of the manual that contain given words, for `serf help WORD`.

use super::Topic;
use super::markdown::{Block, parse_blocks};
use super::plain::render_blocks;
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
    /// Whether the heading alone contains all search words.
    has_matching_heading: bool,
    /// The heading, the text and the subsections. For the title of a topic, this is the whole topic.
    blocks: Vec<Block>,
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
            section.has_matching_heading = stems.iter().all(|stem| count_occurrences(&heading, stem) > 0);
            found.push(section);
        }
    }
    compact::sort_by_key(&mut found, |section| Reverse(section.score));
    found
}

/// Returns the section whose heading matches as plain text. Returns `None` unless exactly one heading matches.
pub(crate) fn render_only_match(found: &[Section]) -> Option<String> {
    let mut matches = found.iter().filter(|section| section.has_matching_heading);
    let section = matches.next()?;
    matches.next().is_none().then(|| render_blocks(&section.blocks))
}

/// Splits a topic into its sections, each with its text in lower case.
fn split_sections(topic: &Topic) -> Vec<(Section, String)> {
    let mut sections: Vec<(Section, String)> = Vec::new();
    let all_blocks = parse_blocks(&topic.text());
    for (start, block) in all_blocks.iter().enumerate() {
        let text = match block {
            Block::Heading(level, text) => {
                let heading = if *level == 1 { topic.description() } else { plain_text(text) };
                let is_inside = |next: &&Block| !matches!(next, Block::Heading(other, _) if other <= level);
                let length = all_blocks[start + 1..].iter().take_while(is_inside).count();
                let blocks = all_blocks[start..=start + length].to_vec();
                let section = Section {
                    topic: topic.name,
                    heading,
                    has_matching_heading: false,
                    blocks,
                    score: (0, 0),
                };
                sections.push((section, String::new()));
                continue;
            }
            Block::Paragraph(text) | Block::Item(_, text) => text.clone(),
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
            (&["mail"], "recipes"),
            (&["notification"], "recipes"),
            (&["prometheus"], "monitoring"),
            (&["cannot", "connect"], "troubleshooting"),
            (&["replace", "host"], "troubleshooting"),
            (&["-retry-join"], "joining"),
            (&["statsd"], "monitoring"),
            (&["keepalived"], "elections"),
            (&["vrrp"], "elections"),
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
    fn section_is_printed_if_only_its_heading_matches() {
        let texts = || "# tour: first steps\n\nUse cron.\n\n## Cron jobs\n\nOne.\n\n### Details\n\nTwo.\n\n## Other jobs\n\nThree.\n";
        let printed = |words: &str| {
            let words: Vec<String> = words.split(' ').map(String::from).collect();
            render_only_match(&search_sections(&[Topic { texts, ..TOPICS[0] }], &words))
        };
        assert_eq!(printed("cron").unwrap(), "Cron jobs\n---------\n\nOne.\n\nDetails\n-------\n\nTwo.");
        assert_eq!(printed("other job").unwrap(), "Other jobs\n----------\n\nThree.");
        assert!(printed("steps").unwrap().ends_with("Three."));
        assert_eq!([printed("jobs"), printed("three"), printed("cron one")], [None, None, None]);
    }

    #[test]
    fn only_the_beginning_of_a_word_counts() {
        assert_eq!(count_occurrences("report the port, ports", &stem("Ports")), 2);
        assert_eq!(stem("dns"), "dns");
    }
}
