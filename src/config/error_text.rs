//! Prepares error messages and warnings for output.

use crate::model::lookalike_hint;
use crate::wire::key_text::KeyText;

/// Redacts encryption keys, which can end up in a message if the user has put a key in the wrong place. Also adds a
/// hint if the message contains a Unicode character that is easily mistaken for another.
pub(crate) fn sanitize_message(message: &str) -> String {
    redact_keys(message) + &lookalike_hint(message)
}

/// Replaces each encryption key in the text with a placeholder.
pub(super) fn redact_keys(text: &str) -> String {
    let pieces = text.split_inclusive(|c| !is_base64_char(c)).map(|piece| {
        let word = piece.trim_end_matches(|c| !is_base64_char(c));
        // In base64, keys of 16 and 32 bytes have 24 and 44 characters and end with '='. Keys of 24 bytes have no
        // padding, so they cannot be told from ordinary words and are not redacted.
        let key = [44, 24].into_iter().filter_map(|length| word.get(word.len().checked_sub(length)?..));
        let key = key.into_iter().find(|key| key.ends_with('=') && KeyText::parse(key).is_ok());
        key.map_or_else(|| piece.to_string(), |key| piece.replace(key, "(a key)"))
    });
    pieces.collect()
}

fn is_base64_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "+/=".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_messages_do_not_contain_keys() {
        const KEY: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
        for (text, shown) in [
            (format!("cannot open '{KEY}': no such file"), "cannot open '(a key)': no such file"),
            (format!("unknown -encrypt={KEY}"), "unknown -encrypt=(a key)"),
            ("key enjTwAFRe4IE71bOFhirzQ==".to_string(), "key (a key)"),
            ("path /a/b=c, r\u{fc}ck".to_string(), "path /a/b=c, r\u{fc}ck"),
            ("a \u{201c}b".to_string(), "a \u{201c}b (it has a typographic quote, U+201C)"),
        ] {
            assert_eq!(sanitize_message(&text), shown);
        }
    }
}
