//! Screen buffer, and the escape sequences that update the terminal from one screen to the next.
//!
//! Names, tags and other texts from the network reach the terminal only through this file. It removes control
//! characters, so that a hostile member cannot send escape sequences to the terminal.

use std::fmt::Write;
use unicode_width::UnicodeWidthChar;

/// Number of columns of the character that ends a shortened text.
const ELLIPSIS_WIDTH: usize = 1;

/// Capabilities of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TerminalCaps {
    /// Whether the terminal supports the 16 standard colours.
    pub(super) colour: bool,
    /// Whether the terminal supports non-ASCII characters.
    pub(super) unicode: bool,
    /// Whether the terminal can show the eight block characters of a sparkline. The Linux console cannot.
    pub(super) blocks: bool,
}

/// Style of a text on the screen, which determines its colour and brightness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    /// Less important text.
    Quiet,
    Strong,
    Good,
    Notice,
    Bad,
    Accent,
}

impl Style {
    /// Returns the ANSI (SGR) codes for this style, such as `;32` for green. The caller appends them to `ESC [0`, which
    /// resets the previous style.
    fn escape_codes(self, colour: bool) -> &'static str {
        match (self, colour) {
            (Style::Plain, _) | (Style::Good | Style::Notice | Style::Accent, false) => "",
            (Style::Quiet, _) => ";2",
            (Style::Strong, _) | (Style::Bad, false) => ";1",
            (Style::Good, true) => ";32",
            (Style::Notice, true) => ";33",
            (Style::Bad, true) => ";1;31",
            (Style::Accent, true) => ";36",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Row {
    /// Pieces of text in the row, each with its starting column and its style.
    texts: Vec<(usize, String, Style)>,
    is_marked: bool,
}

/// Content of the terminal.
#[derive(Clone, Debug)]
pub(super) struct Screen {
    pub(super) width: usize,
    pub(super) terminal_caps: TerminalCaps,
    rows: Vec<Row>,
}

impl Screen {
    pub(super) fn new(width: usize, height: usize, caps: TerminalCaps) -> Screen {
        Screen { width, terminal_caps: caps, rows: vec![Row::default(); height] }
    }

    pub(super) fn height(&self) -> usize {
        self.rows.len()
    }

    /// Writes a text into the columns from `column` up to `end`, and returns the column after the text. A text that is
    /// too long is shortened and ends with an ellipsis. Text outside of the screen is omitted.
    pub(super) fn draw_text(
        &mut self,
        row: usize,
        column: usize,
        end: usize,
        text: &str,
        style: Style,
    ) -> usize {
        let end = end.min(self.width);
        let caps = self.terminal_caps;
        let Some(row) = self.rows.get_mut(row).filter(|_| column < end) else { return column };
        let is_cut = column + display_width(text, caps) > end;
        let text_end = if is_cut { end - ELLIPSIS_WIDTH } else { end };
        let mut shown = String::new();
        let mut at = column;
        for (symbol, width) in text.chars().filter_map(|c| displayed_char(c, caps)) {
            if at + width > text_end {
                break;
            }
            shown.push(symbol);
            at += width;
        }
        if is_cut {
            shown.push(if caps.unicode { '…' } else { '~' });
            at += ELLIPSIS_WIDTH;
        }
        row.texts.push((column, shown, style));
        at
    }

    /// Writes a text like [`Screen::draw_text`], but aligned to the right, before the column `end`.
    pub(super) fn draw_text_right(
        &mut self,
        row: usize,
        column: usize,
        end: usize,
        text: &str,
        style: Style,
    ) {
        let start = end.min(self.width).saturating_sub(display_width(text, self.terminal_caps)).max(column);
        self.draw_text(row, start, end, text, style);
    }

    /// Highlights a whole row.
    pub(super) fn highlight_row(&mut self, row: usize) {
        if let Some(row) = self.rows.get_mut(row) {
            row.is_marked = true;
        }
    }

    /// Returns the output that updates the terminal from the previous screen, `shown`, to this screen. Only rows that
    /// differ are written. If there is no previous screen, the terminal is cleared first.
    pub(super) fn diff(&self, shown: Option<&Screen>) -> String {
        let shown = shown.filter(|shown| (shown.width, shown.height()) == (self.width, self.height()));
        let mut out = String::from(if shown.is_none() { "\x1b[0m\x1b[H\x1b[J" } else { "" });
        let blank = Row::default();
        for (at, row) in self.rows.iter().enumerate() {
            if *row == *shown.map_or(&blank, |shown| &shown.rows[at]) {
                continue;
            }
            // Writing to a `String` cannot fail.
            let _ = write!(out, "\x1b[{};1H\x1b[0m\x1b[K", at + 1);
            if row.is_marked {
                let _ = write!(out, "\x1b[7m{:1$}", "", self.width);
            }
            for (column, text, style) in &row.texts {
                // Ignore the style in a highlighted row. The row uses reverse video, which would turn a text colour
                // into a background colour.
                let codes = if row.is_marked { ";7" } else { style.escape_codes(self.terminal_caps.colour) };
                // Each text is positioned separately, because terminals disagree about the width of many characters.
                let _ = write!(out, "\x1b[{};{}H\x1b[0{codes}m{text}", at + 1, column + 1);
            }
        }
        out
    }

    /// Returns the text of each row, for tests.
    #[cfg(test)]
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |row: &Row| {
            let mut cells = vec![' '; self.width];
            for (column, text, _) in &row.texts {
                let mut at = *column;
                for c in text.chars() {
                    cells[at..at + c.width().unwrap()].fill('\0');
                    cells[at] = c;
                    at += c.width().unwrap();
                }
            }
            cells.into_iter().filter(|c| *c != '\0').collect::<String>().trim_end().to_string()
        };
        self.rows.iter().map(line).collect()
    }
}

/// Returns the character to display, and its width in columns. Zero-width characters are omitted, because some of them
/// reverse the text direction and terminals handle them inconsistently.
fn displayed_char(c: char, caps: TerminalCaps) -> Option<(char, usize)> {
    match c.width() {
        _ if c.is_control() => Some((if caps.unicode { char::REPLACEMENT_CHARACTER } else { '?' }, 1)),
        None | Some(0) => None,
        Some(width) if c.is_ascii() || caps.unicode => Some((c, width)),
        Some(_) => Some(('?', 1)),
    }
}

pub(super) fn display_width(text: &str, caps: TerminalCaps) -> usize {
    text.chars().filter_map(|c| displayed_char(c, caps)).map(|(_, width)| width).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: TerminalCaps = TerminalCaps { colour: true, unicode: true, blocks: true };
    const LEAST: TerminalCaps = TerminalCaps { colour: false, unicode: false, blocks: false };

    fn screen(caps: TerminalCaps, text: &str) -> Screen {
        let mut screen = Screen::new(10, 2, caps);
        screen.draw_text(0, 0, 6, text, Style::Plain);
        screen.draw_text(0, 7, 10, "end", Style::Good);
        screen
    }

    #[test]
    fn hostile_text_stays_in_its_columns_without_control_characters() {
        for (text, full, least) in [
            ("plain", "plain  end", "plain  end"),
            ("too long", "too l… end", "too l~ end"),
            ("\x1b[2Jx", "\u{fffd}[2Jx  end", "?[2Jx  end"),
            ("a\u{9b}b\n", "a\u{fffd}b\u{fffd}   end", "a?b?   end"),
            ("\u{202e}abc", "abc    end", "abc    end"),
            ("e\u{301}\u{301}\u{301}x", "ex     end", "ex     end"),
            ("東京", "東京   end", "??     end"),
            ("東京都庁", "東京…  end", "????   end"),
            ("a東京都", "a東京… end", "a???   end"),
        ] {
            assert_eq!(screen(FULL, text).lines()[0], full, "{text:?}");
            assert_eq!(screen(LEAST, text).lines()[0], least, "{text:?}");
            let sent = screen(FULL, text).diff(None);
            let is_known_sequence =
                |part: &str| part.starts_with(['[']) && part.contains(['H', 'J', 'K', 'm']);
            assert!(
                sent.split('\x1b').skip(1).all(is_known_sequence) && !sent.contains(['\n', '\u{9b}']),
                "{sent:?}"
            );
        }
    }

    #[test]
    fn only_rows_that_changed_are_sent() {
        let before = screen(FULL, "abc");
        assert_eq!(screen(FULL, "abc").diff(Some(&before)), "");
        let row = "\x1b[1;1H\x1b[0m\x1b[K\x1b[1;1H\x1b[0mabd\x1b[1;8H\x1b[0;32mend";
        assert_eq!(screen(FULL, "abd").diff(Some(&before)), row);
        assert_eq!(Screen::new(10, 2, FULL).diff(Some(&before)), "\x1b[1;1H\x1b[0m\x1b[K");
        assert!(
            before.diff(Some(&Screen::new(9, 2, FULL))).contains("\x1b[J"),
            "a screen of another size is drawn completely"
        );
    }

    #[test]
    fn row_is_highlighted_without_colours() {
        let mut screen = screen(LEAST, "abc");
        screen.highlight_row(0);
        let sent = screen.diff(None);
        assert!(sent.contains("\x1b[0;7m") && !sent.contains("32"), "{sent:?}");
    }

    #[test]
    fn text_outside_of_the_screen_is_omitted() {
        let mut tiny = Screen::new(1, 1, FULL);
        tiny.draw_text(0, 0, 80, "東京", Style::Plain);
        tiny.draw_text(5, 0, 80, "x", Style::Plain);
        tiny.draw_text_right(0, 3, 80, "x", Style::Plain);
        tiny.highlight_row(7);
        assert_eq!(tiny.lines(), ["…"]);
        assert_eq!(Screen::new(0, 0, FULL).diff(None), "\x1b[0m\x1b[H\x1b[J");
    }
}
