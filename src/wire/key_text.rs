//! Text form of encryption keys, for code that passes keys around but never encrypts. Using [`Key`](super::seal::Key)
//! there would link the AES code into the `serf-ctl` binary.

use super::base64_text;
use super::seal::KeyError;
use crate::model::{FNV_START, fnv1a};
use zeroize::Zeroizing;

/// Valid encryption key in base64. Erased from memory when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyText(Zeroizing<String>);

impl KeyText {
    pub fn new(bytes: &[u8]) -> Result<KeyText, KeyError> {
        match bytes.len() {
            16 | 24 | 32 => Ok(KeyText(base64_text::encode(bytes))),
            _ => Err(KeyError::Size),
        }
    }

    pub fn parse(text: &str) -> Result<KeyText, KeyError> {
        KeyText::new(&base64_text::decode(text).map_err(|_| KeyError::Base64)?)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a checksum that identifies the key during a key rotation. The hash is not cryptographic and leaks
    /// information about the key, so send it only to receivers that are allowed to see the key.
    pub fn checksum(&self) -> u32 {
        (fnv1a(FNV_START, self.0.as_bytes()) >> 32) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::seal::Key;

    #[test]
    fn same_keys_are_valid_as_for_the_cipher() {
        for size in 0..=64 {
            let bytes = vec![7; size];
            let expected = Key::new(&bytes).map(|key| key.to_base64());
            assert_eq!(KeyText::new(&bytes).map(|key| key.0), expected);
        }
    }
}
