//! Encryption of datagrams and streams with AES-GCM, and the keyring. The layout is memberlist's:
//!
//! ```text
//! version   nonce, 12 bytes   ciphertext   tag, 16 bytes
//! ```
//!
//! This agent sends version 1. Version 0, in which the text is padded to complete blocks (PKCS #7), is accepted but not
//! sent. `envelope` decides which messages are encrypted.
//!
//! As in memberlist, encryption does not prevent replay attacks: a recorded message still decrypts if it is sent again
//! later. An agent ignores a replayed broadcast only if the incarnation or the Lamport time shows that the broadcast is
//! outdated:
//!
//! | broadcast | ignored by |
//! | --- | --- |
//! | user event, query, key change | an agent that has received the broadcast and has not restarted since |
//! | query, key change | an agent that started later, and joined through a member that had received the broadcast |
//! | user event | an agent that joined later without `-replay`, or whose snapshot has recorded the event |
//! | state of a member | an agent that has the same or a newer state of this member |
//!
//! A replayed vote request can delay an election by about as long as a normal change of leader takes.
//!
//! A [`Keyring`] contains the primary key, which encrypts messages, and other keys for decryption. All threads use the
//! same [`SharedKeyring`], whose content is replaced as a whole. To rotate keys, install the new key on all members,
//! make it the primary key on all members, and then remove the old one.

use super::base64_text;
use super::error::WireError;
use aes_gcm::aead::consts::{U12, U16};
use aes_gcm::aes::{Aes128, Aes192, Aes256};
use aes_gcm::{AeadInOut, AesGcm, KeyInit, Nonce, Tag};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Version of the format that this agent sends.
const VERSION: u8 = 1;
/// Version of the format with padding, which this agent accepts but never sends.
const PADDED_VERSION: u8 = 0;
const VERSION_SIZE: usize = 1;
const NONCE_SIZE: usize = 12;
const TAG_SIZE: usize = 16;
const BLOCK_SIZE: usize = 16;

/// Number of bytes that encryption adds to a message.
pub const OVERHEAD: usize = VERSION_SIZE + NONCE_SIZE + TAG_SIZE;
/// Maximum number of bytes that encryption adds to a message, in any format version that this agent accepts.
pub const MAX_OVERHEAD: usize = OVERHEAD + BLOCK_SIZE;

/// Maximum number of keys in a keyring. The limit is high, because HashiCorp's Serf has no limit and some users never
/// remove old keys. A limit is still needed, because each undecryptable message costs one decryption attempt per key.
pub const MAX_KEYS: usize = 1024;

/// Encryption key. Erased from memory when dropped, and never contained in debug output.
pub struct Key {
    bytes: Zeroizing<Vec<u8>>,
    cipher: Box<dyn Cipher>,
}

/// AES-GCM with one of the key sizes. Boxed, because the expanded keys are large and differ in size.
trait Cipher: Send + Sync {
    fn encrypt(&self, nonce: &[u8; NONCE_SIZE], data: &[u8], text: &mut [u8]) -> [u8; TAG_SIZE];

    /// Decrypts `text` in place if it was encrypted with this key. Otherwise leaves it unchanged, and returns `false`.
    fn decrypt(&self, nonce: &[u8; NONCE_SIZE], data: &[u8], text: &mut [u8], tag: &[u8; TAG_SIZE]) -> bool;
}

impl<C: AeadInOut<NonceSize = U12, TagSize = U16> + Send + Sync> Cipher for C {
    fn encrypt(&self, nonce: &[u8; NONCE_SIZE], data: &[u8], text: &mut [u8]) -> [u8; TAG_SIZE] {
        // Encryption fails only for texts of more than 64 GiB.
        let tag = self.encrypt_inout_detached(&Nonce::from(*nonce), data, text.into());
        tag.map_or([0; TAG_SIZE], Into::into)
    }

    fn decrypt(&self, nonce: &[u8; NONCE_SIZE], data: &[u8], text: &mut [u8], tag: &[u8; TAG_SIZE]) -> bool {
        // The tag is verified first, so `text` stays unchanged if the key is wrong.
        self.decrypt_inout_detached(&Nonce::from(*nonce), data, text.into(), &Tag::from(*tag)).is_ok()
    }
}

/// Reason why a key is invalid, or a keyring cannot be created or changed. The keyring stays unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key has a size that AES does not support.
    #[error("key size must be 16, 24 or 32 bytes")]
    Size,
    /// The text is not valid base64. The message omits the invalid character, because it may be part of a secret.
    #[error("it is not base64 (see 'serf keygen')")]
    Base64,
    #[error("no keys")]
    Empty,
    /// The new primary key is not in the keyring.
    #[error("requested key is not in the keyring")]
    Unknown,
    #[error("removing the primary key is not allowed")]
    Primary,
    /// The keyring already contains [`MAX_KEYS`] keys.
    #[error("the keyring is full: at most {MAX_KEYS} keys")]
    Full,
    /// A key rotation found an unexpected key in the keyring, which suggests that another key change is in progress.
    #[error("another change of the key is in progress")]
    OtherChange,
}

impl Key {
    /// Creates a key of 16, 24 or 32 bytes for AES-128, AES-192 or AES-256.
    pub fn new(bytes: &[u8]) -> Result<Key, KeyError> {
        let cipher: Box<dyn Cipher> = match bytes.len() {
            16 => Box::new(AesGcm::<Aes128, U12>::new_from_slice(bytes).map_err(|_| KeyError::Size)?),
            24 => Box::new(AesGcm::<Aes192, U12>::new_from_slice(bytes).map_err(|_| KeyError::Size)?),
            32 => Box::new(AesGcm::<Aes256, U12>::new_from_slice(bytes).map_err(|_| KeyError::Size)?),
            _ => return Err(KeyError::Size),
        };
        Ok(Key { bytes: Zeroizing::new(bytes.to_vec()), cipher })
    }

    pub fn from_base64(text: &str) -> Result<Key, KeyError> {
        Key::new(&base64_text::decode(text).map_err(|_| KeyError::Base64)?)
    }

    /// Returns a number that identifies the key but reveals nothing about it, so that it may be stored unprotected.
    pub fn fingerprint(&self) -> u32 {
        let [a, b, c, d, ..] = self.cipher.encrypt(&[0; NONCE_SIZE], &[], &mut []);
        u32::from_le_bytes([a, b, c, d])
    }

    pub fn to_base64(&self) -> Zeroizing<String> {
        base64_text::encode(&self.bytes)
    }

    /// Encrypts `plain` and appends the result to `out`. `data` is authenticated, but not written to `out`.
    ///
    /// The nonce always comes from the kernel's random number generator. Reusing a nonce with the same key would reveal
    /// the plaintext. Returns an error if the kernel cannot provide random numbers.
    pub fn encrypt(&self, data: &[u8], plain: &[u8], out: &mut Vec<u8>) -> Result<(), getrandom::Error> {
        let mut nonce = [0; NONCE_SIZE];
        getrandom::fill(&mut nonce)?;
        out.reserve(plain.len() + OVERHEAD);
        out.push(VERSION);
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(plain);
        let tag = self.cipher.encrypt(&nonce, data, &mut out[start..]);
        out.extend_from_slice(&tag);
        Ok(())
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.bytes.ct_eq(&other.bytes).into()
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({} bytes)", self.bytes.len())
    }
}

/// Returns whether the first byte is one of the version bytes that start an encrypted message.
pub fn looks_encrypted(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(&(PADDED_VERSION | VERSION)))
}

/// Decrypts `sealed` in place with the first matching key, and returns the range of the plaintext. If no key matches,
/// `sealed` stays unchanged. Each key that is tried costs one pass over the whole message.
pub fn decrypt_in_place<'k>(
    keys: impl IntoIterator<Item = &'k Key>,
    data: &[u8],
    sealed: &mut [u8],
) -> Result<Range<usize>, WireError> {
    let version = *sealed.first().ok_or(WireError::Empty)?;
    let minimum = match version {
        VERSION => OVERHEAD,
        PADDED_VERSION => MAX_OVERHEAD,
        _ => return Err(WireError::Header("unknown encryption version")),
    };
    if sealed.len() < minimum {
        return Err(WireError::Truncated);
    }
    let rest = sealed.get_mut(VERSION_SIZE..).unwrap_or_default();
    let (nonce, rest) = rest.split_first_chunk_mut().ok_or(WireError::Truncated)?;
    let (text, tag) = rest.split_last_chunk_mut().ok_or(WireError::Truncated)?;
    if !keys.into_iter().any(|key| key.cipher.decrypt(nonce, data, text, tag)) {
        return Err(WireError::Undecryptable);
    }
    let len = match version {
        PADDED_VERSION => len_without_padding(text)?,
        _ => text.len(),
    };
    let start = VERSION_SIZE + NONCE_SIZE;
    Ok(start..start + len)
}

/// Returns the length of the text without its padding. Each byte of the padding contains the length of the padding.
fn len_without_padding(text: &[u8]) -> Result<usize, WireError> {
    const BAD: WireError = WireError::Header("invalid padding");
    let count = usize::from(*text.last().ok_or(BAD)?);
    let len = text.len().checked_sub(count).ok_or(BAD)?;
    let mut padding = text.iter().skip(len);
    let is_valid = (1..=BLOCK_SIZE).contains(&count) && padding.all(|b| usize::from(*b) == count);
    if is_valid { Ok(len) } else { Err(BAD) }
}

// ---- keyring ----

/// Non-empty set of a cluster's encryption keys. Clones share the keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    primary: Arc<Key>,
    others: Vec<Arc<Key>>,
}

impl Keyring {
    pub fn new(primary: Key) -> Keyring {
        Keyring { primary: Arc::new(primary), others: Vec::new() }
    }

    /// Creates a keyring. The first key is the primary key, and duplicates are ignored.
    pub fn from_keys(keys: impl IntoIterator<Item = Key>) -> Result<Keyring, KeyError> {
        let mut keys = keys.into_iter();
        let mut keyring = Keyring::new(keys.next().ok_or(KeyError::Empty)?);
        keys.try_for_each(|key| keyring.add(key))?;
        Ok(keyring)
    }

    /// Adds a key for decryption, unless the keyring already contains it.
    pub fn add(&mut self, key: Key) -> Result<(), KeyError> {
        if self.keys().any(|k| *k == key) {
            return Ok(());
        }
        if self.len() >= MAX_KEYS {
            return Err(KeyError::Full);
        }
        self.others.push(Arc::new(key));
        Ok(())
    }

    /// Makes `key` the primary key. Returns an error if the key is not in the keyring.
    pub fn make_primary(&mut self, key: &Key) -> Result<(), KeyError> {
        if *self.primary == *key {
            return Ok(());
        }
        let index = self.others.iter().position(|k| **k == *key).ok_or(KeyError::Unknown)?;
        let new_primary = self.others.remove(index);
        let old_primary = std::mem::replace(&mut self.primary, new_primary);
        self.others.insert(0, old_primary);
        Ok(())
    }

    /// Removes a key, unless it is the primary key. Does nothing if the keyring does not contain the key.
    pub fn remove(&mut self, key: &Key) -> Result<(), KeyError> {
        if *self.primary == *key {
            return Err(KeyError::Primary);
        }
        self.others.retain(|k| **k != *key);
        Ok(())
    }

    /// Returns the key that encrypts messages.
    pub fn primary(&self) -> &Key {
        &self.primary
    }

    /// Returns all keys in the order in which they are tried, starting with the primary key.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&*self.primary).chain(self.others.iter().map(|key| &**key))
    }

    /// Returns a checksum of the keyring. It depends on the set of keys and on which key is primary, but not on the
    /// order of the other keys.
    pub fn checksum(&self) -> u32 {
        let hash = |key: &Key| crc32fast::hash(key.to_base64().as_bytes());
        self.keys().map(hash).fold(hash(self.primary()), u32::wrapping_add)
    }

    /// Returns the fingerprints of all keys, starting with the primary key.
    pub fn fingerprints(&self) -> Vec<u32> {
        self.keys().map(Key::fingerprint).collect()
    }

    #[allow(clippy::len_without_is_empty, reason = "it never is")]
    pub fn len(&self) -> usize {
        1 + self.others.len()
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} keys)", self.len())
    }
}

/// Keyring that all threads share. The lock is held only while the keyring is copied or replaced.
#[derive(Clone, Debug)]
pub struct SharedKeyring(Arc<RwLock<Arc<Keyring>>>);

impl SharedKeyring {
    pub fn new(keyring: Keyring) -> SharedKeyring {
        SharedKeyring(Arc::new(RwLock::new(Arc::new(keyring))))
    }

    /// Returns the current keyring.
    pub fn load(&self) -> Arc<Keyring> {
        // The keyring is replaced as a whole, so it is valid even after a panic of another thread.
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the keyring for all messages that are encrypted or decrypted from now on.
    pub fn replace(&self, keyring: Keyring) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keyring);
    }
}

#[cfg(test)]
pub(super) mod tests;
