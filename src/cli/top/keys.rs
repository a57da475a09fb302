//! Parses the bytes that a terminal sends when keys are pressed.

/// A key that the program handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Char(char),
    Enter,
    Escape,
    Backspace,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
    /// Ctrl-L draws the whole screen again, for example after another program has written to the terminal.
    Redraw,
}

/// Returns whether the input may end in the middle of an escape sequence or a UTF-8 character. Over a slow connection,
/// the bytes of one key press can arrive separately.
pub(super) fn is_incomplete_key(typed: &[u8]) -> bool {
    let in_sequence = matches!(typed, [.., 0x1b] | [.., 0x1b, b'[' | b'O'] | [.., 0x1b, b'[', b'0'..=b'9']);
    in_sequence || std::str::from_utf8(typed).is_err_and(|e| e.error_len().is_none())
}

/// Returns the pressed keys. Special keys send an escape character followed by, for example, `[A`, `OA` or `[5~`. An
/// escape character without such a sequence is the Escape key.
pub(super) fn parse_keys(typed: &[u8]) -> Vec<Key> {
    let typed = String::from_utf8_lossy(typed);
    let mut rest = &*typed;
    let mut keys = Vec::new();
    while let Some(c) = rest.chars().next() {
        if let Some(sequence) = rest.strip_prefix("\x1b[").or(rest.strip_prefix("\x1bO")) {
            let end = sequence.find(|c| ('@'..='~').contains(&c)).map_or(sequence.len(), |at| at + 1);
            let (sequence, after) = sequence.split_at(end);
            rest = after;
            keys.extend(match sequence {
                "A" => Some(Key::Up),
                "B" => Some(Key::Down),
                "H" | "1~" | "7~" => Some(Key::Home),
                "F" | "4~" | "8~" => Some(Key::End),
                "5~" => Some(Key::PageUp),
                "6~" => Some(Key::PageDown),
                _ => None,
            });
            continue;
        }
        rest = &rest[c.len_utf8()..];
        keys.extend(match c {
            '\r' | '\n' => Some(Key::Enter),
            '\x08' | '\x7f' => Some(Key::Backspace),
            '\x0c' => Some(Key::Redraw),
            '\x1b' => Some(Key::Escape),
            char::REPLACEMENT_CHARACTER => None,
            c if c.is_control() => None,
            c => Some(Key::Char(c)),
        });
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_parsed_and_unknown_sequences_ignored() {
        use Key::*;
        let typed = "q\x1b[A\x1bOB\x1b[5~\x1b[6~\x1b[H\x1b[4~é東\r\x7f\x0c\x01\x1b[1;5C/\x1bq\x1b";
        let expected = [
            &[Char('q'), Up, Down, PageUp, PageDown, Home, End, Char('é'), Char('東'), Enter, Backspace][..],
            &[Redraw, Char('/'), Escape, Char('q'), Escape],
        ];
        assert_eq!(parse_keys(typed.as_bytes()), expected.concat());
        assert_eq!(parse_keys(b"\xff\xfe\x80q"), [Char('q')]);
        for (typed, cut) in
            [("q", false), ("q\x1b", true), ("\x1b[", true), ("\x1b[5", true), ("\x1b[5~", false)]
        {
            assert_eq!(is_incomplete_key(typed.as_bytes()), cut, "{typed:?}");
        }
        assert!(is_incomplete_key("é".as_bytes().split_last().unwrap().1) && !is_incomplete_key(b"\xff"));
    }
}
