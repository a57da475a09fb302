//! Formats Markdown as roff with the macros of man(7).

use super::markdown::{Block, parse_blocks};
use super::text::{NO_BREAK_SPACE, strip_markup, wrap_words};
use std::fmt::Write;

/// Maximum length of a line of roff source, in bytes. A leading `\&` escape is not counted.
const LINE: usize = 78;

/// Converts Markdown to man page sections. Each level-1 heading starts a section, whose name is the heading's text
/// before the colon.
pub(crate) fn render_sections(markdown: &str) -> String {
    let mut out = String::new();
    for block in parse_blocks(markdown) {
        match block {
            Block::Heading(1, title) => {
                let name = title.split(':').next().unwrap_or_default();
                let _ = writeln!(out, ".SH {}", escape_roff(&name.to_uppercase()));
            }
            Block::Heading(_, title) => drop(writeln!(out, ".SS {}", render_inline(&title))),
            Block::Paragraph(words) => {
                let _ = writeln!(out, "{}{}", paragraph_macro(&out), wrap_text(&render_inline(&words)));
            }
            Block::Item(mark, words) => {
                let (mark, indent) = if mark == "*" { ("\\(bu", 2) } else { (mark.as_str(), 4) };
                let _ = writeln!(out, ".IP {mark} {indent}\n{}", wrap_text(&render_inline(&words)));
            }
            Block::Example(lines) => {
                let lines: Vec<String> = lines.iter().map(|line| escape_roff(line)).collect();
                let _ = writeln!(out, "{}.EX\n{}\n.EE", paragraph_macro(&out), lines.join("\n"));
            }
            Block::Table(rows) => write_table(&mut out, &rows),
        }
    }
    out
}

/// Returns the macro that begins a paragraph, or an empty string after a heading, where roff needs no such macro.
fn paragraph_macro(before: &str) -> &'static str {
    let last = before.lines().next_back().unwrap_or_default();
    if last.starts_with(".SH ") || last.starts_with(".SS ") { "" } else { ".PP\n" }
}

/// Formats each row of a table as a list entry: the first cell, followed by the other cells with their headings.
fn write_table(out: &mut String, rows: &[Vec<String>]) {
    let Some((head, rows)) = rows.split_first() else { return };
    for row in rows {
        let Some((first, rest)) = row.split_first() else { continue };
        let first = escape_roff(&strip_markup(first, false).replace(NO_BREAK_SPACE, " "));
        let _ = writeln!(out, ".TP\n.B \"{first}\"");
        let only = rest.len() == 1;
        let mut lines = Vec::new();
        for (heading, cell) in head.iter().skip(1).zip(rest).filter(|(_, cell)| !cell.is_empty()) {
            let heading = strip_markup(heading, false);
            let cell = render_inline(cell);
            let line = if only || heading.is_empty() {
                cell
            } else {
                format!("{}: {cell}", render_inline(&heading))
            };
            lines.push(wrap_text(&line));
        }
        let _ = writeln!(out, "{}", if lines.is_empty() { "\\&".to_string() } else { lines.join("\n.br\n") });
    }
}

/// Converts inline Markdown to roff.
fn render_inline(markdown: &str) -> String {
    escape_roff(&strip_markup(markdown, true)).replace(NO_BREAK_SPACE, "\\~")
}

/// Wraps a text, and prevents roff from interpreting a line as a macro.
fn wrap_text(text: &str) -> String {
    wrap_words(text, LINE).join("\n").replace("\n.", "\n\\&.")
}

/// Escapes all characters with a special meaning in roff.
fn escape_roff(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // A leading `.` or `'` would make roff treat the line as a macro call.
    if text.starts_with(['.', '\'']) {
        out.push_str("\\&");
    }
    for c in text.chars() {
        match c {
            '\\' => out.push_str("\\e"),
            '-' => out.push_str("\\-"),
            '"' => out.push_str("\\(dq"),
            '\'' => out.push_str("\\(aq"),
            '`' => out.push_str("\\(ga"),
            '^' => out.push_str("\\(ha"),
            '~' => out.push_str("\\(ti"),
            // Replace the ellipsis with three dots, because groff drops it in the C locale.
            '…' => out.push_str("\\&..."),
            // `NO_BREAK_SPACE` is an ASCII character, so it passes through here. `render_inline` replaces it later.
            c if c.is_ascii() => out.push(c),
            c => drop(write!(out, "\\[u{:04X}]", u32::from(c))),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_has_the_expected_macros() {
        let markdown = "# mixed: two kinds\n\n.profile is `a b` in 'x' – \"it\".\n\n* One\n* Two\n\n1. First\n\n## Next\n\n    \
                        $ serf\n      .x\n\n| what | limit | beyond |\n| --- | --- | --- |\n| a `-b` | 1 | no |\n| c | | |\n";
        let expected = "\
.SH MIXED
\\&.profile is \\(aqa\\~b\\(aq in \\(aqx\\(aq \\[u2013] \\(dqit\\(dq.
.IP \\(bu 2
One
.IP \\(bu 2
Two
.IP 1. 4
First
.SS Next
.EX
$ serf
  .x
.EE
.TP
.B \"a \\-b\"
limit: 1
.br
beyond: no
.TP
.B \"c\"
\\&
";
        assert_eq!(render_sections(markdown), expected);
    }
}
