//! Formats Markdown as plain text with lines of at most 80 columns.

use super::markdown::Block;
use super::table;
use super::text::{WIDTH, strip_markup, wrap_text};

/// Indentation of examples in columns.
const EXAMPLE_INDENT: usize = 4;

/// Formats blocks as plain text, without a final line break.
pub(super) fn render_blocks(blocks: &[Block]) -> String {
    // A blank line separates the blocks, except for the items of one list.
    let groups = blocks.chunk_by(is_same_list).map(|group| group.iter().flat_map(render_block).collect());
    let blank_line = String::new();
    groups.collect::<Vec<Vec<String>>>().join(&blank_line).join("\n")
}

/// Returns whether two blocks are items of the same list.
fn is_same_list(before: &Block, block: &Block) -> bool {
    matches!((before, block), (Block::Item(a, _), Block::Item(b, _)) if (a == "*") == (b == "*"))
}

fn render_block(block: &Block) -> Vec<String> {
    match block {
        Block::Heading(level, text) => {
            let text = wrap_text(&strip_markup(text, true), usize::MAX).concat();
            let rule = if *level == 1 { "=" } else { "-" };
            let rule = rule.repeat(text.chars().count());
            vec![text, rule]
        }
        Block::Paragraph(text) => wrap_text(&strip_markup(text, true), WIDTH),
        Block::Item(mark, text) => {
            let indent = mark.chars().count() + 1;
            let mut lines = wrap_text(&strip_markup(text, true), WIDTH - indent);
            for (i, line) in lines.iter_mut().enumerate() {
                let before = if i == 0 { mark.as_str() } else { "" };
                *line = format!("{before:indent$}{line}");
            }
            lines
        }
        Block::Example(lines) => {
            lines.iter().map(|l| format!("{:EXAMPLE_INDENT$}{l}", "").trim_end().to_string()).collect()
        }
        Block::Table(rows) => table::render_table(rows),
    }
}

#[cfg(test)]
mod tests {
    use super::super::markdown::parse_blocks;
    use super::super::text::NO_BREAK_SPACE;
    use super::*;
    use proptest::prelude::*;

    fn render(markdown: &str) -> String {
        render_blocks(&parse_blocks(markdown))
    }

    #[test]
    fn text_has_the_expected_layout() {
        let markdown = "# mixed: two kinds of agents\n\nNothing has to be `configured`. **An agent** joins with \
                        `serf join`, or *by itself*,\nwhen it reads `*.json`.\n\n* One.\n* Two, which is so long \
                        that it does not fit on a single line and goes on below.\n\n1. First.\n\n## Next\n\n    $ serf \
                        info\n      x\n\n| what | limit |\n| --- | --- |\n| a `b c` | 1 |\n";
        let expected = "\
mixed: two kinds of agents
==========================

Nothing has to be configured. An agent joins with 'serf join', or by itself,
when it reads *.json.

* One.
* Two, which is so long that it does not fit on a single line and goes on below.

1. First.

Next
----

    $ serf info
      x

what   limit
-----  -----
a b c  1";
        assert_eq!(render(markdown), expected);
    }

    #[test]
    fn markup_within_a_line_is_removed() {
        for (markdown, text) in [
            ("*a* and *b*", "a and b"),
            ("Directory whose *.json files are read", "Directory whose *.json files are read"),
            ("2 * 3 * 4", "2 * 3 * 4"),
            ("**a *b* c**", "a b c"),
            ("`*a*` and `x", "*a* and `x"),
            ("`it's here`", "\"it's\u{1f}here\""),
            ("`{\"a\": 1}`", "{\"a\":\u{1f}1}"),
            ("", ""),
        ] {
            assert_eq!(strip_markup(markdown, true), text, "{markdown}");
        }
    }

    #[test]
    fn only_long_code_is_wrapped() {
        let words = "a ".repeat(38);
        assert_eq!(render(&format!("{words}`b c`")), format!("{}\n'b c'", words.trim_end()));
        let long = "b ".repeat(40);
        assert_eq!(render(&format!("{words}`{long}`")).lines().count(), 2);
    }

    proptest! {
        #[test]
        fn all_texts_are_formatted_without_placeholders(source in "([#*|`\\\\ a-c1.\n-]|    ){0,80}") {
            let plain = render(&source);
            prop_assert!(!plain.contains(NO_BREAK_SPACE));
            prop_assert!(plain.lines().all(|line| line.trim_end() == line), "{:?}", plain);
        }
    }
}
