//! The join token of `serf init`: a single string that contains everything a host needs to join a cluster.
//!
//! A token consists of a fixed prefix followed by base64 data. The data is a CRC-32 checksum and three lines of text:
//! the base64-encoded keys, the seed addresses, and the cluster label.

use crate::model::{Label, TOKEN_PREFIX};
use crate::wire::base64_text;
use crate::wire::seal::{Key, Keyring};
use std::net::SocketAddr;
use zeroize::Zeroizing;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token {
    /// All keys of the cluster, not just the primary key, so that a host can join during a key rotation.
    pub(super) keys: Keyring,
    pub(super) label: Label,
    pub(super) seeds: Vec<SocketAddr>,
}

/// Reason why a line is not a token. The messages do not repeat the line, which may be secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("The input contains no token. 'sudo serf init -token' on a member prints it.")]
    Missing,
    #[error("The token is incomplete or damaged. Copy it again, as one line.")]
    Damaged,
}

fn parse_addresses(text: &str) -> Option<Vec<SocketAddr>> {
    text.split(' ').map(|word| word.parse().ok()).collect()
}

impl Token {
    pub(super) fn encode(&self) -> String {
        let seeds: Vec<String> = self.seeds.iter().map(SocketAddr::to_string).collect();
        let keys = Zeroizing::new(
            self.keys.keys().map(|key| key.to_base64().to_string()).collect::<Vec<_>>().join(" "),
        );
        let lines = [keys.as_bytes(), seeds.join(" ").as_bytes(), self.label.as_bytes()].join(&b'\n');
        let checked = Zeroizing::new([&crc32fast::hash(&lines).to_be_bytes()[..], &lines].concat());
        format!("{TOKEN_PREFIX}{}", base64_text::encode(&checked).as_str())
    }

    /// Finds the token in a line.
    pub(super) fn decode(line: &str) -> Result<Token, TokenError> {
        let (_, text) = line.split_once(TOKEN_PREFIX).ok_or(TokenError::Missing)?;
        let parse = || {
            let bytes = base64_text::decode(text.trim()).ok()?;
            let (_, lines) = bytes
                .split_first_chunk()
                .filter(|(sum, rest)| crc32fast::hash(rest).to_be_bytes() == **sum)?;
            let mut lines = str::from_utf8(lines).ok()?.splitn(3, '\n');
            let keys: Option<Vec<Key>> =
                lines.next()?.split(' ').map(|key| Key::from_base64(key).ok()).collect();
            let keys = Keyring::from_keys(keys?).ok()?;
            let seeds = parse_addresses(lines.next()?)?;
            Some(Token { keys, seeds, label: Label::new(lines.next()?)? })
        };
        parse().ok_or(TokenError::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_survives_copying_and_no_part_of_it_is_accepted() {
        let seeds = parse_addresses("10.0.0.1:7946 [fd00::1]:8000").unwrap();
        let token = Token {
            keys: Keyring::from_keys([7, 3].map(|byte| Key::new(&[byte; 32]).unwrap())).unwrap(),
            label: Label::new("a\nb").unwrap(),
            seeds,
        };
        let text = token.encode();
        assert_eq!(Token::decode(&format!("\u{feff} {text}\r\n")), Ok(token));
        let text = text.trim_end_matches('=');
        for at in 0..text.len() - 1 {
            assert!(Token::decode(&text[..at]).is_err(), "{at}");
            assert!(Token::decode(&format!("{}{}", &text[..at], &text[at + 1..])).is_err(), "{at}");
        }
    }
}
