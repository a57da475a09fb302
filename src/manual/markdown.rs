//! Parses the subset of Markdown that the manual uses: headings, paragraphs, flat lists, tables, and examples indented
//! by four spaces.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Block {
    /// A heading with its level, which is the number of `#`, and its text.
    Heading(usize, String),
    /// A paragraph, with its lines joined by spaces.
    Paragraph(String),
    /// An item of a list with its marker (`*` or `1.`) and its text.
    Item(String, String),
    /// The lines of an example, without their indentation.
    Example(Vec<String>),
    /// The cells of a table, row by row. The first row contains the headings.
    Table(Vec<Vec<String>>),
}

/// Indentation of examples.
const INDENT: &str = "    ";

/// Splits Markdown text into blocks. Anything that is not recognized as another kind of block becomes a paragraph.
pub(super) fn parse_blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut after_blank = true;
    for line in text.lines() {
        if line.trim().is_empty() {
            after_blank = true;
            continue;
        }
        match blocks.last_mut() {
            Some(Block::Example(lines)) if line.starts_with(INDENT) => {
                if after_blank {
                    lines.push(String::new());
                }
                lines.push(line[INDENT.len()..].to_string());
            }
            Some(Block::Table(rows)) if line.starts_with('|') && !after_blank => {
                if !is_table_separator(line) {
                    rows.push(split_cells(line));
                }
            }
            Some(Block::Paragraph(text) | Block::Item(_, text)) if !after_blank && is_continuation(line) => {
                text.push(' ');
                text.push_str(line.trim());
            }
            _ => blocks.push(start_block(line, after_blank)),
        }
        after_blank = false;
    }
    blocks
}

/// Returns whether a line continues the paragraph or item before it.
fn is_continuation(line: &str) -> bool {
    !line.starts_with(['#', '|']) && parse_list_item(line).is_none()
}

/// Returns the block that begins with this line.
fn start_block(line: &str, after_blank: bool) -> Block {
    if after_blank && line.starts_with(INDENT) {
        return Block::Example(vec![line[INDENT.len()..].to_string()]);
    }
    if line.starts_with('|') {
        return Block::Table(vec![split_cells(line)]);
    }
    let text = line.trim_start_matches('#');
    if line.len() > text.len() && text.starts_with(' ') {
        return Block::Heading(line.len() - text.len(), text.trim().to_string());
    }
    match parse_list_item(line) {
        Some((mark, text)) => Block::Item(mark.to_string(), text.trim().to_string()),
        None => Block::Paragraph(line.trim().to_string()),
    }
}

/// Returns the marker and the text of a line that begins an item.
fn parse_list_item(line: &str) -> Option<(&str, &str)> {
    let (mark, text) = line.split_once(' ')?;
    let number =
        mark.strip_suffix('.').is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    (mark == "*" || number).then_some((mark, text))
}

/// Returns whether the line separates the headings of a table from the other rows.
fn is_table_separator(row: &str) -> bool {
    row.contains('-') && row.chars().all(|c| matches!(c, '|' | '-' | ':' | ' '))
}

/// Splits a table row into cells. `\|` stands for a literal `|` within a cell.
fn split_cells(row: &str) -> Vec<String> {
    let mut cells = vec![String::new()];
    let mut chars = row.trim().trim_start_matches('|').chars().peekable();
    while let Some(c) = chars.next() {
        let last = cells.len() - 1;
        match c {
            '\\' if chars.peek() == Some(&'|') => cells[last].extend(chars.next()),
            '|' => cells.push(String::new()),
            c => cells[last].push(c),
        }
    }
    // The `|` that ends a row does not start another cell.
    if cells.len() > 1 && cells.last().is_some_and(|cell| cell.trim().is_empty()) {
        cells.pop();
    }
    cells.iter().map(|cell| cell.trim().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn text(text: &str) -> String {
        text.to_string()
    }

    #[test]
    fn all_kinds_of_blocks_are_parsed() {
        let source = "# limits: all\n\nOne\ntwo.\n\n* a\n  b\n* c\n\n1. d\n12. e\n\n    $ x\n\n      y\nEnd.\n## Next\n\
                      | a | b |\n| --- | :-: |\n| `c` | d\\|e |\n| f | |\n";
        let expected = [
            Block::Heading(1, text("limits: all")),
            Block::Paragraph(text("One two.")),
            Block::Item(text("*"), text("a b")),
            Block::Item(text("*"), text("c")),
            Block::Item(text("1."), text("d")),
            Block::Item(text("12."), text("e")),
            Block::Example(vec![text("$ x"), text(""), text("  y")]),
            Block::Paragraph(text("End.")),
            Block::Heading(2, text("Next")),
            Block::Table(vec![
                vec![text("a"), text("b")],
                vec![text("`c`"), text("d|e")],
                vec![text("f"), text("")],
            ]),
        ];
        assert_eq!(parse_blocks(source), expected);
    }

    #[test]
    fn incomplete_markers_are_text() {
        for line in ["#1 of all", "**bold** text", "*one*", "1.5 s", "-flag", "    ", "1 2"] {
            let expected = if line.trim().is_empty() { vec![] } else { vec![Block::Paragraph(text(line))] };
            assert_eq!(parse_blocks(line), expected, "{line}");
        }
        assert_eq!(
            parse_blocks("a\n    b"),
            [Block::Paragraph(text("a b"))],
            "an indented line of a paragraph"
        );
        assert_eq!(parse_blocks("||"), [Block::Table(vec![vec![text("")]])]);
    }

    proptest! {
        #[test]
        fn all_letters_are_kept(source in "([#*|`\\\\ a-c1.\n-]|    ){0,60}") {
            let letters = |s: &str| s.chars().filter(char::is_ascii_lowercase).collect::<String>();
            let flat = |block: Block| match block {
                Block::Heading(_, text) | Block::Paragraph(text) | Block::Item(_, text) => text,
                Block::Example(lines) => lines.concat(),
                Block::Table(rows) => rows.concat().concat(),
            };
            prop_assert_eq!(letters(&parse_blocks(&source).into_iter().map(flat).collect::<String>()), letters(&source));
        }
    }
}
