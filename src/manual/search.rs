//! Finds the sections of the manual that contain given words, for `serf help WORDS`.

use super::Topic;
use super::sections::Section;
use crate::model::compact;
use std::cmp::Reverse;

/// Weight of a match in a title. A match in the text of a section has the weight 1.
const TITLE_WEIGHT: usize = 10;
/// Articles are ignored in searches, so that `pair` is an exact match for the title "A pair".
const ARTICLES: [&str; 3] = ["a", "an", "the"];

/// Where in a section the search words were found, ordered from the weakest match to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Text,
    /// All search words occur in the topic's title line (its name and description). Only the introduction of a topic
    /// can match this way.
    Description,
    PartOfTitle,
    WholeTitle,
}

/// A section that contains all search words.
#[derive(Debug)]
pub(crate) struct Match {
    pub(crate) section: Section,
    pub(crate) place: Place,
    /// Ranking score, as (lowest word score, sum of the word scores). A word's score is the number of times that it
    /// occurs in the section, with extra weight for the title.
    score: (usize, usize),
}

/// Returns the sections that contain all the words, the most relevant first. If the search starts with the name of a
/// topic, as in `security rotate`, the sections of that topic need to contain only the remaining words.
pub(crate) fn search_sections(topics: &[Topic], words: &str) -> Vec<Match> {
    let mut found = Vec::new();
    for topic in topics {
        let stems = match words.split_once(' ') {
            Some((first, others)) if first.eq_ignore_ascii_case(topic.name) => split_into_stems(others),
            _ => split_into_stems(words),
        };
        found.extend(topic.sections().into_iter().filter_map(|section| match_section(section, &stems)));
    }
    compact::sort_by_key(&mut found, |found| Reverse((found.place, found.score)));
    found
}

/// Splits sorted matches into the best match and the rest. The first match is the best only if its `Place` beats all
/// others, for example a match in a title against matches in body text. With a tie, there is no best match.
pub(crate) fn split_answer(found: &[Match]) -> (Option<&Match>, &[Match]) {
    match found {
        [first, others @ ..] if others.iter().all(|other| other.place < first.place) => (Some(first), others),
        _ => (None, found),
    }
}

fn match_section(section: Section, stems: &[String]) -> Option<Match> {
    let title = section.title.to_lowercase();
    let text = section.searchable_text().to_lowercase();
    let score =
        |stem: &String| TITLE_WEIGHT * count_occurrences(&title, stem) + count_occurrences(&text, stem);
    let scores: Vec<usize> = stems.iter().map(score).collect();
    let rarest = scores.iter().copied().min().filter(|rarest| *rarest > 0)?;
    let place = if stems.iter().any(|stem| count_occurrences(&title, stem) == 0) {
        Place::Text
    } else if section.is_introduction() {
        Place::Description
    } else if split_into_stems(&title) == stems {
        Place::WholeTitle
    } else {
        Place::PartOfTitle
    };
    Some(Match { section, place, score: (rarest, scores.iter().sum()) })
}

/// Returns the stems of the words in lower case, without articles, punctuation and the dashes of flags.
fn split_into_stems(text: &str) -> Vec<String> {
    let text = text.to_lowercase();
    let words = text.split_whitespace().map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
    words.filter(|word| !word.is_empty() && !ARTICLES.contains(word)).map(|word| stem(word).into()).collect()
}

/// Strips a plural ending, so that the singular and the plural of a word match each other.
fn stem(word: &str) -> &str {
    let singular = word.strip_suffix("es").filter(|rest| rest.ends_with("ss"));
    let singular = singular.or(word.strip_suffix('s').filter(|rest| rest.len() > 2 && !rest.ends_with('s')));
    singular.unwrap_or(word)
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

    #[test]
    fn words_of_an_operator_lead_to_the_right_topic() {
        for (words, topic) in [
            ("firewall", "cluster"),
            ("firewalld", "cluster"),
            ("Ports", "troubleshooting"),
            ("docker", "containers"),
            ("upgrade", "upgrades"),
            ("mail", "monitoring"),
            ("notification", "monitoring"),
            ("prometheus", "monitoring"),
            ("cannot connect", "troubleshooting"),
            ("replace host", "hosts"),
            ("-retry-join", "joining"),
            ("statsd", "monitoring"),
            ("keepalived", "addresses"),
            ("vrrp", "addresses"),
            ("virtual IP", "addresses"),
        ] {
            let found = search_sections(TOPICS, words);
            let topics: Vec<&str> = found.iter().take(3).map(|found| found.section.topic.name).collect();
            assert!(topics.contains(&topic), "{words}: {topics:?}");
        }
        for words in ["nonsense", "firewall nonsense", "-", "the", ""] {
            assert!(search_sections(TOPICS, words).is_empty(), "{words}");
        }
    }

    #[test]
    fn answer_is_the_only_section_with_the_words_in_the_strongest_place() {
        let texts = || {
            "# tour: first steps with jobs\n\nUse cron.\n\n## Cron jobs\n\nOne.\n\n## Other jobs\n\nTwo, or one.\n\n\
             ## The log\n\n## Log levels\n\0# cluster: hosts\n\n## The log\n\n## Tour guides\n"
        };
        let topics = [Topic { texts, ..TOPICS[0] }, Topic { texts, ..TOPICS[1] }];
        for (words, expected) in [
            ("cron", Some("serf help tour Cron jobs")),
            ("other job", Some("serf help tour Other jobs")),
            ("two", Some("serf help tour Other jobs")),
            ("steps", Some("serf help tour")),
            ("tour log", Some("serf help tour The log")),
            ("cluster The log", Some("serf help cluster The log")),
            ("tour guide", Some("serf help cluster Tour guides")),
            ("log", None),
            ("jobs", None),
            ("one", None),
        ] {
            let found = search_sections(&topics, words);
            assert!(!found.is_empty(), "{words}");
            assert_eq!(split_answer(&found).0.map(|it| it.section.command()).as_deref(), expected, "{words}");
        }
    }

    #[test]
    fn only_the_beginning_of_a_word_counts() {
        assert_eq!(count_occurrences("report the port, ports", stem("ports")), 2);
        assert_eq!(
            split_into_stems("The DNS (Addresses), address: -flags"),
            ["dns", "address", "address", "flag"]
        );
    }
}
