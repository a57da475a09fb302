//! Divides a topic into the sections that `serf help` can print on their own.

use super::Topic;
use super::markdown::{Block, parse_blocks};
use super::plain::render_blocks;
use super::text::plain_text;

/// Minimum word count at which a topic is printed with a list of its sections.
const LONG_TOPIC_WORDS: usize = 600;

/// A heading of the manual with the text up to the next heading.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) topic: Topic,
    /// Text of the heading. For a topic's introduction, the heading consists of the topic's name and description.
    pub(super) title: String,
    /// The heading and the text.
    blocks: Vec<Block>,
}

impl Section {
    /// Returns whether this is the text before the first section of its topic.
    pub(crate) fn is_introduction(&self) -> bool {
        matches!(self.blocks[0], Block::Heading(1, _))
    }

    /// Returns the shell command that prints this section.
    pub(crate) fn command(&self) -> String {
        let Section { topic: Topic { name, .. }, title, .. } = self;
        if self.is_introduction() {
            format!("serf help {name}")
        } else if title.chars().all(|c| c.is_ascii_alphanumeric() || " ,.:/-".contains(c)) {
            format!("serf help {name} {title}")
        } else {
            format!("serf help {name} \"{title}\"")
        }
    }

    /// Returns the section as plain text. The introduction of a long topic lists the other sections below the title.
    pub(crate) fn plain_text(&self) -> String {
        if !self.is_introduction() || self.topic.text().split_whitespace().count() < LONG_TOPIC_WORDS {
            return render_blocks(&self.blocks);
        }
        let commands = format_commands(&self.topic.sections()[1..]);
        if commands.is_empty() {
            return render_blocks(&self.blocks);
        }
        let (title, text) = self.blocks.split_at(1);
        format!(
            "{}\n\nTo print only one section:\n\n{commands}\n\n{}",
            render_blocks(title),
            render_blocks(text)
        )
    }

    /// Returns whether the section mentions the command `serf NAME`.
    pub(crate) fn shows_command(&self, name: &str) -> bool {
        self.searchable_text().contains(&format!("serf {name}"))
    }

    /// Returns the section's body for searching: without the heading and block structure, but with inline Markdown.
    pub(super) fn searchable_text(&self) -> String {
        let texts = self.blocks[1..].iter().map(|block| match block {
            Block::Heading(_, text) | Block::Paragraph(text) | Block::Item(_, text) => text.clone(),
            Block::Example(lines) => lines.join("\n"),
            Block::Table(rows) => rows.concat().join("\n"),
        });
        texts.collect::<Vec<_>>().join("\n")
    }
}

/// Lists the `serf help` commands that print these sections, one per line. Each line is indented by two spaces, to
/// distinguish it from an example.
pub(crate) fn format_commands<'a>(sections: impl IntoIterator<Item = &'a Section>) -> String {
    sections.into_iter().map(|section| format!("  {}", section.command())).collect::<Vec<_>>().join("\n")
}

impl Topic {
    /// Returns the introduction, followed by the other sections.
    pub(crate) fn sections(&self) -> Vec<Section> {
        let mut sections: Vec<Section> = Vec::new();
        for block in parse_blocks(&self.text()) {
            if let Block::Heading(_, heading) = &block {
                sections.push(Section { topic: *self, title: plain_text(heading), blocks: Vec::new() });
            }
            if let Some(section) = sections.last_mut() {
                section.blocks.push(block);
            }
        }
        sections
    }

    /// Returns the topic as plain text, without a final line break.
    pub(crate) fn plain_text(&self) -> String {
        self.sections().iter().map(Section::plain_text).collect::<Vec<_>>().join("\n\n")
    }
}
