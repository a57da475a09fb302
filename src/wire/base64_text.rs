//! Encoding and decoding of keys in base64, compatible with Go. Line breaks are ignored at any position, so that the
//! output of a command or the content of a file can be used directly. Other white space is invalid.

use base64::Engine;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

/// Base64 codec. As in Go, the decoder ignores the unused bits of the last character.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Error for text that is not valid base64. Contains the position of the first invalid byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("illegal base64 data at input byte {0}")]
pub struct NotBase64(pub usize);

pub fn decode(text: &str) -> Result<Zeroizing<Vec<u8>>, NotBase64> {
    if let Some(at) = find_invalid_byte(text.as_bytes()) {
        return Err(NotBase64(at));
    }
    // Allocate the full capacity at once. A reallocation would leave a copy of the key in memory that is never erased.
    let mut characters = Zeroizing::new(Vec::with_capacity(text.len()));
    characters.extend(text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')));
    let mut bytes = Zeroizing::new(Vec::with_capacity(text.len() + 3));
    ENGINE.decode_vec(&*characters, &mut bytes).map_err(|_| NotBase64(text.len()))?;
    Ok(bytes)
}

/// Returns the error position that Go's base64 decoder would report, or `None` if the text is valid. The position is
/// that of an illegal character, an incomplete group of four characters, or wrong padding.
fn find_invalid_byte(text: &[u8]) -> Option<usize> {
    let mut bytes = text.iter().enumerate().filter(|(_, byte)| !matches!(byte, b'\r' | b'\n'));
    let mut in_group = 0;
    while let Some((at, byte)) = bytes.next() {
        match (byte, in_group) {
            (b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/', _) => in_group = (in_group + 1) % 4,
            (b'=', 3) => return bytes.next().map(|(at, _)| at),
            (b'=', 2) => match bytes.next() {
                Some((_, b'=')) => return bytes.next().map(|(at, _)| at),
                Some((at, _)) => return Some(at - 1),
                None => return Some(text.len()),
            },
            _ => return Some(at),
        }
    }
    (in_group > 0).then_some(text.len() - in_group)
}

/// Encodes bytes in base64.
pub fn encode(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(ENGINE.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    // The expected results are those of Go's `encoding/base64`.

    #[test]
    fn line_breaks_are_ignored_at_any_position() {
        for text in ["YWJjZA==", "YWJjZA==\n", "\r\nYWJjZA==\r\n", "YW\nJj\rZA\n=\n=", "YWJjZB=="] {
            assert_eq!(decode(text).as_deref().map(Vec::as_slice), Ok(&b"abcd"[..]), "{text:?}");
        }
        assert_eq!(decode("\n").unwrap().len(), 0);
    }

    #[test]
    fn errors_contain_the_position() {
        for (text, at) in [
            ("x", 0),
            ("bogus", 4),
            ("YWJjZA", 4),
            (" YWJjZA==", 0),
            ("YWJjZA== ", 8),
            ("YWJjZA==\t", 8),
            ("YWJj!A==", 4),
            ("YWJj\n!A==", 5),
        ] {
            assert_eq!(decode(text), Err(NotBase64(at)), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn decode_reverses_encode_and_never_panics(
            bytes in proptest::collection::vec(any::<u8>(), 0..40),
            text in "[A-Za-z0-9+/=\r\n é]{0,12}",
        ) {
            prop_assert_eq!(&*decode(&encode(&bytes)).unwrap(), &bytes);
            let _ = decode(&text);
        }
    }
}
