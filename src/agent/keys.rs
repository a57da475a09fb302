//! The keyring of the agent and its file, a JSON list of keys in base64. The primary key comes first. HashiCorp's
//! Serf uses the same format.

use crate::config::KeySource;
use crate::config::text_file::{self, FileKind, FileProblem, TextFile, parse_key};
use crate::system::{atomic_file, with_context};
use crate::wire::payload::keys::KeyStorage;
use crate::wire::seal::{Key, KeyError, Keyring, SharedKeyring};
use serde::de::{self, Deserialize, Deserializer, Visitor};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use zeroize::Zeroizing;

/// Keyring of this agent, with its file if one is configured. All clones share the same keyring.
#[derive(Clone, Debug)]
pub(crate) struct KeyringStore {
    ring: SharedKeyring,
    file: Option<PathBuf>,
    /// Whether a key change is in progress. During a change, the file may contain newer keys than `ring`.
    is_changing: Arc<AtomicBool>,
}

impl KeyringStore {
    fn new(ring: Keyring, file: Option<PathBuf>) -> KeyringStore {
        KeyringStore { ring: SharedKeyring::new(ring), file, is_changing: Arc::default() }
    }

    /// Loads the configured keys. Returns `None` if encryption is disabled. `warn` receives warnings about the
    /// permissions of the keyring file.
    pub(crate) fn load(source: &KeySource, warn: impl FnMut(String)) -> io::Result<Option<KeyringStore>> {
        let store = KeyringStore::read(source, warn)?;
        if let (Some(store), KeySource::File(path)) = (&store, source) {
            let count = store.ring.load().len();
            log::info!(target: "agent", "Restored keyring with {count} keys from {}", path.display());
        }
        Ok(store)
    }

    /// Like [`KeyringStore::load`], but logs nothing.
    pub(crate) fn read(source: &KeySource, mut warn: impl FnMut(String)) -> io::Result<Option<KeyringStore>> {
        let path = match source {
            KeySource::None => return Ok(None),
            KeySource::Key(ring) => {
                return Ok(Some(KeyringStore::new(ring.clone(), None)));
            }
            KeySource::File(path) => path,
        };
        let file = TextFile::read(path, FileKind::Keyring, false).map_err(io::Error::other)?;
        let shown = path.display();
        if file.group_and_other_mode() != 0 {
            warn(format!(
                "Others than its owner may use keyring file {shown}; make the agent's user its owner, then run \
                 'chmod 600 {shown}'"
            ));
        }
        if file.is_regular_file() && !atomic_file::is_replaceable(path) {
            warn(format!(
                "Keyring file {shown} cannot be written, so that this agent refuses new keys; move it to a directory \
                 of the agent's user, such as /var/lib/serf"
            ));
        }
        let ring =
            parse_keyring(&file.text).map_err(|problem| io::Error::other(file.error_message(problem)))?;
        // Key changes cannot be saved to a pipe, so keys that were read from a pipe are kept only in memory.
        let kept = file.is_regular_file().then(|| path.clone());
        Ok(Some(KeyringStore::new(ring, kept)))
    }

    /// Creates a keyring file with the given keys. Does nothing if the file already exists.
    pub(crate) fn create_missing_file(path: &Path, ring: &Keyring) -> io::Result<()> {
        let create = || {
            if path.try_exists()? {
                Ok(())
            } else {
                atomic_file::replace(path, encode_keyring(ring).as_bytes())
            }
        };
        create().map_err(with_context(&format!("Error creating keyring file '{}'", path.display())))
    }

    /// Returns the keyring that encrypts and decrypts packets.
    pub(crate) fn keyring(&self) -> &SharedKeyring {
        &self.ring
    }

    pub(crate) fn storage(&self) -> KeyStorage {
        if self.file.is_some() { KeyStorage::File } else { KeyStorage::Memory }
    }

    /// Returns the path of the keyring file if the keys in it were edited outside the agent. Returns `None` while the
    /// agent is changing its keys, because the file and the keyring are then expected to differ.
    pub(crate) fn find_edited_file(&self) -> Option<&Path> {
        let path = self.file.as_ref()?;
        let before = self.ring.load();
        let stored = parse_keyring(&TextFile::read(path, FileKind::Keyring, false).ok()?.text).ok()?;
        let is_stable = !self.is_changing.load(Ordering::SeqCst) && self.ring.load() == before;
        (is_stable && stored != *before).then_some(path)
    }

    /// Applies a change to the keyring. The file is saved before the change takes effect, so that a crash cannot lose a
    /// key that is in use. On error, the keyring is unchanged.
    ///
    /// Blocks on disk I/O, and must be called from one thread only.
    pub(crate) fn update_keyring(
        &self,
        change: impl FnOnce(&mut Keyring) -> Result<(), KeyError>,
    ) -> io::Result<()> {
        self.is_changing.store(true, Ordering::SeqCst);
        let result = self.store_change(change);
        self.is_changing.store(false, Ordering::SeqCst);
        result
    }

    fn store_change(&self, change: impl FnOnce(&mut Keyring) -> Result<(), KeyError>) -> io::Result<()> {
        let before = self.ring.load();
        let mut ring = Keyring::clone(&before);
        change(&mut ring).map_err(io::Error::other)?;
        if ring != *before {
            match &self.file {
                Some(path) => atomic_file::replace(path, encode_keyring(&ring).as_bytes())
                    .map_err(with_context("Failed to write keyring file"))?,
                None => log::warn!(
                    target: "agent",
                    "The keys have changed in memory only: after a restart this agent has the key of its configuration \
                     again. Use keyring_file to keep changes"
                ),
            }
        }
        self.ring.replace(ring);
        Ok(())
    }
}

/// Encryption key that is deserialized from the base64 text in a keyring file.
struct SavedKey(Key);

impl<'de> Deserialize<'de> for SavedKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SavedKey, D::Error> {
        struct KeyVisitor;
        impl Visitor<'_> for KeyVisitor {
            type Value = SavedKey;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a key in base64")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<SavedKey, E> {
                parse_key(text).map(SavedKey).map_err(E::custom)
            }
        }
        deserializer.deserialize_str(KeyVisitor)
    }
}

pub fn parse_keyring(text: &[u8]) -> Result<Keyring, FileProblem> {
    let keys: Vec<SavedKey> = text_file::parse_json(text)?;
    let ring = Keyring::from_keys(keys.into_iter().map(|key| key.0));
    ring.map_err(|e| FileProblem::on_line(1, e.to_string()))
}

/// Returns the content of a keyring file, in the format of HashiCorp's Serf.
pub(crate) fn encode_keyring(ring: &Keyring) -> Zeroizing<String> {
    let keys: Vec<_> = ring.keys().map(Key::to_base64).collect();
    let lines: Vec<_> = keys.iter().map(|key| format!("  \"{}\"", **key)).collect();
    let text = Zeroizing::new(format!("[\n{}\n]", lines.join(",\n")));
    lines.into_iter().for_each(|line| drop(Zeroizing::new(line)));
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    const OLD: &str = "enjTwAFRe4IE71bOFhirzQ==";
    const NEW: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";

    struct Scratch(tempfile::TempDir);

    impl Scratch {
        fn new(text: &str) -> Scratch {
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join("keyring"), text).unwrap();
            Scratch(directory)
        }

        fn file(&self) -> PathBuf {
            self.0.path().join("keyring")
        }

        fn load(&self) -> Result<KeyringStore, String> {
            match KeyringStore::load(&KeySource::File(self.file()), drop) {
                Ok(keys) => Ok(keys.unwrap()),
                Err(e) => Err(e.to_string()),
            }
        }
    }

    fn key(text: &str) -> Key {
        Key::from_base64(text).unwrap()
    }

    #[test]
    fn file_that_is_ahead_of_the_keyring_during_a_change_is_no_edit() {
        let scratch = Scratch::new(&format!("[\"{OLD}\"]"));
        let keys = scratch.load().unwrap();
        let write_and_look = |_: &mut Keyring| {
            fs::write(scratch.file(), format!("[\"{NEW}\"]")).unwrap();
            assert_eq!(keys.find_edited_file(), None);
            Ok(())
        };
        keys.update_keyring(write_and_look).unwrap();
        assert_eq!(keys.find_edited_file(), Some(&*scratch.file()));
    }

    #[test]
    fn changed_keyring_is_loaded_again() {
        let scratch = Scratch::new(&format!("[\"{OLD}\"]"));
        let keys = scratch.load().unwrap();
        keys.update_keyring(|ring| ring.add(key(NEW))).unwrap();
        keys.update_keyring(|ring| ring.make_primary(&key(NEW))).unwrap();
        // The file has exactly the content that HashiCorp's Serf writes.
        let file = fs::read_to_string(scratch.file()).unwrap();
        assert_eq!(file, format!("[\n  \"{NEW}\",\n  \"{OLD}\"\n]"));
        assert_eq!(fs::metadata(scratch.file()).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(*scratch.load().unwrap().keyring().load(), *keys.keyring().load());

        let refused = keys.update_keyring(|ring| ring.remove(&key(NEW))).unwrap_err();
        assert_eq!(refused.to_string(), "removing the primary key is not allowed");
        assert_eq!(fs::read_to_string(scratch.file()).unwrap(), file);
    }

    #[test]
    fn line_end_after_key_is_ignored() {
        let scratch = Scratch::new(&format!("[\"{OLD}\\n\"]"));
        assert_eq!(*scratch.load().unwrap().keyring().load().primary(), key(OLD));
    }

    #[test]
    fn keyring_is_unchanged_if_file_cannot_be_written() {
        let scratch = Scratch::new(&format!("[\"{OLD}\"]"));
        let keys = scratch.load().unwrap();
        fs::remove_dir_all(scratch.0.path()).unwrap();
        let refused = keys.update_keyring(|ring| ring.add(key(NEW))).unwrap_err().to_string();
        assert!(refused.starts_with("Failed to write keyring file: "), "{refused}");
        assert_eq!(keys.keyring().load().len(), 1);
    }

    #[test]
    fn errors_in_keyring_file_do_not_reveal_keys() {
        for (text, why) in [
            ("[]", "line 1: no keys"),
            (" \n", "the file is empty (expected a JSON list of keys in base64)"),
            ("[\"hush", "line 1, column 6: EOF while parsing a string"),
            ("\"hush\"", "line 1, column 6: expected a list, found string"),
            ("{\"hush\": 1}", "line 1: expected a list, found object"),
            ("[\n\"hush!\"]", "line 2, column 7: it is not base64 (see 'serf keygen')"),
            (
                "[\n\"aHVz\u{a0}aA==\"]",
                "line 2, column 12: it is not base64 (see 'serf keygen') (it has a no-break space, U+00A0)",
            ),
            ("[\"aHVzaA==\"]", "line 1, column 11: key size must be 16, 24 or 32 bytes"),
        ] {
            let scratch = Scratch::new(text);
            let refused = scratch.load().map(drop).unwrap_err();
            let said = refused.strip_prefix(&format!("Error in keyring file '{}'", scratch.file().display()));
            assert_eq!(said.map(|said| said.trim_start_matches([',', ':', ' '])), Some(why), "{refused}");
        }
        let missing =
            KeyringStore::load(&KeySource::File("/no/such/file".into()), drop).unwrap_err().to_string();
        assert_eq!(missing, "Error reading keyring file '/no/such/file': No such file or directory");
        assert!(KeyringStore::load(&KeySource::File("/dev/zero".into()), drop).is_err());
    }
}
