//! Strips inline Markdown markup, and wraps text.

/// Maximum width of a line in columns. Examples may be wider.
pub(super) const WIDTH: usize = 80;
/// Maximum length of inline code that is kept on one line, in characters.
const LONGEST_UNBROKEN: usize = 40;
/// Placeholder for a space at which a line must not be broken.
pub(super) const NO_BREAK_SPACE: char = '\u{1f}';

/// Wraps a text into lines of at most `width` columns. A longer word gets its own line.
pub(super) fn wrap_text(text: &str, width: usize) -> Vec<String> {
    wrap_words(text, width)
        .into_iter()
        .map(|line| line.replace(NO_BREAK_SPACE, " ").trim_end().to_string())
        .collect()
}

pub(super) fn plain_text(markdown: &str) -> String {
    strip_markup(markdown, true).replace(NO_BREAK_SPACE, " ")
}

/// Removes the markup of a text. If `quote` is set, inline code that contains spaces is put in quotes, so that the
/// reader sees where it ends.
pub(super) fn strip_markup(text: &str, quote: bool) -> String {
    let mut out = String::new();
    // After splitting at backticks, every second part is inline code, unless its closing backtick is missing.
    let parts: Vec<&str> = text.split('`').collect();
    for (i, part) in parts.iter().enumerate() {
        let is_code = i % 2 == 1;
        let closed = i + 1 < parts.len();
        match (is_code, closed) {
            (false, _) => out.push_str(&strip_emphasis(part)),
            (true, false) => out.extend(["`", part]),
            (true, true) => {
                let mark = if part.contains('\'') { "\"" } else { "'" };
                let quote = if quote && part.contains(' ') && !part.contains('"') { mark } else { "" };
                let unbroken = part.chars().count() <= LONGEST_UNBROKEN;
                let code =
                    if unbroken { part.replace(' ', &NO_BREAK_SPACE.to_string()) } else { part.to_string() };
                out.extend([quote, &code, quote]);
            }
        }
    }
    out
}

/// Removes `**` and pairs of `*` around words, but keeps the asterisk in `*.json`.
fn strip_emphasis(text: &str) -> String {
    let text = text.replace("**", "");
    let Some((before, rest)) = text.split_once('*') else { return text };
    match rest.split_once('*') {
        Some((inside, after)) if !inside.is_empty() && inside.trim() == inside => {
            format!("{before}{inside}{}", strip_emphasis(after))
        }
        _ => text,
    }
}

/// Wraps a text into lines of at most `width` characters. A longer word gets its own line.
pub(crate) fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_string()),
        }
    }
    lines
}
