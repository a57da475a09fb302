//! The manual: one Markdown file per topic. `serf help TOPIC` prints a topic as plain text.
//!
//! | file | contents |
//! | --- | --- |
//! | `*.md` | topics, each with the first line `# NAME: DESCRIPTION` |
//! | `markdown` | splits Markdown into headings, paragraphs, lists, tables and examples |
//! | `plain` | formats topics as plain text |
//! | `roff` | formats topics as manual pages for `man` |
//! | `search` | finds the sections that contain given words |
//! | `sections` | divides a topic into sections, each with the command that prints it |
//! | `table` | formats tables as plain text |
//!
//! To add a topic, write its file and add its name to [`TOPICS`]. A guide explains how to complete a task; a reference
//! lists facts to look up.
//!
//! Architecture invariant: only the program `serf` refers to [`TOPICS`], so that the linker omits the
//! texts from `serf-ctl`.

mod markdown;
mod plain;
pub(crate) mod roff;
pub(crate) mod search;
pub(crate) mod sections;
mod table;
mod text;

use crate::model::compressed::compressed_text;
use std::sync::LazyLock;
pub(crate) use text::wrap_words;

/// Texts of all topics, separated by NUL characters.
static TEXTS: LazyLock<String> = LazyLock::new(|| compressed_text!("manual"));

fn all_texts() -> &'static str {
    &TEXTS
}

/// Purpose of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicKind {
    /// Explains how to complete a task.
    Guide,
    /// Lists facts to look up.
    Reference,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Topic {
    pub(crate) kind: TopicKind,
    /// Name of the topic in `serf help NAME`.
    pub(crate) name: &'static str,
    /// Aliases of the topic: the names of earlier topics that were merged into it.
    pub(crate) others: &'static [&'static str],
    /// Function that returns [`TEXTS`]. The methods of `Topic` are also linked into `serf-ctl`. If they used the static
    /// directly, that binary would contain the whole manual.
    texts: fn() -> &'static str,
}

macro_rules! topics {
    ($($kind:ident $name:literal $(takes in $($other:literal)+)?,)+) => {
        /// All topics in the order in which `serf help` lists them.
        pub(crate) const TOPICS: &[Topic] = &[$(Topic {
            kind: TopicKind::$kind,
            name: $name,
            others: &[$($($other),+)?],
            texts: all_texts,
        }),+];
    };
}

topics![
    Guide "tour",
    Guide "cluster",
    Guide "running" takes in "logs" "minimal",
    Guide "containers",
    Guide "joining" takes in "names" "snapshot",
    Guide "events" takes in "handlers",
    Guide "root",
    Guide "checks",
    Guide "rollouts",
    Guide "recipes",
    Guide "addresses",
    Guide "elections",
    Guide "dns",
    Guide "security" takes in "encryption",
    Guide "monitoring" takes in "http" "metrics",
    Guide "hosts",
    Guide "upgrades",
    Guide "compatibility" takes in "changes" "mixed",
    Guide "troubleshooting",
    Reference "commands" takes in "coordinates" "json",
    Reference "settings",
    Reference "rpc",
    Reference "timings",
    Reference "limits",
    Reference "performance" takes in "scale",
    Reference "glossary",
];

impl Topic {
    /// Returns whether `serf help WORD` prints this topic.
    pub(crate) fn has_name(&self, word: &str) -> bool {
        self.name == word || self.others.contains(&word)
    }

    /// Returns the text in Markdown.
    pub(crate) fn text(&self) -> String {
        let title = format!("# {}: ", self.name);
        (self.texts)().split('\0').find(|text| text.starts_with(&title)).unwrap_or_default().to_string()
    }

    /// Returns the description from the first line.
    pub(crate) fn description(&self) -> String {
        let text = self.text();
        let title = text.lines().next().unwrap_or_default();
        title.split_once(": ").map_or("", |(_, about)| about).to_string()
    }
}

#[cfg(test)]
mod tests;
