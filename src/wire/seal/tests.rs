//! Tests of encryption, decryption and keyrings.

use super::*;
use proptest::prelude::*;
use std::assert_matches;

pub(crate) fn key(size: usize, seed: u8) -> Key {
    let bytes: Vec<u8> = (0..size).map(|i| (i as u8).wrapping_mul(17).wrapping_add(seed)).collect();
    Key::new(&bytes).unwrap()
}

pub(crate) fn seal(key: &Key, data: &[u8], plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    key.encrypt(data, plain, &mut out).unwrap();
    out
}

/// Encrypts a message in the padded format (version 0), which this agent accepts but never sends.
pub(crate) fn seal_padded(key: &Key, data: &[u8], plain: &[u8]) -> Vec<u8> {
    let count = BLOCK_SIZE - plain.len() % BLOCK_SIZE;
    let padded = [plain, &vec![count as u8; count]].concat();
    let mut sealed = seal(key, data, &padded);
    // The authentication tag does not cover the version byte, so the byte can be changed after encryption.
    sealed[0] = PADDED_VERSION;
    sealed
}

fn decrypt<'k>(
    keys: impl IntoIterator<Item = &'k Key>,
    data: &[u8],
    sealed: &[u8],
) -> Result<Vec<u8>, WireError> {
    let mut sealed = sealed.to_vec();
    decrypt_in_place(keys, data, &mut sealed).map(|range| sealed[range].to_vec())
}

fn hex(text: &str) -> Vec<u8> {
    let digit = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digit).collect()
}

/// Returns the lines of a file with test vectors, without comments.
fn rows(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().filter(|line| !line.starts_with('#')).map(|line| line.splitn(5, ' ').collect())
}

/// Decrypts a test vector. For streams, the header is authenticated as well.
fn open_vector(kind: &str, key: &str, label: &str, sealed: &str) -> Vec<u8> {
    let keys = [Key::new(&hex(key)).unwrap()];
    let mut sealed = hex(sealed);
    let header = if kind == "stream" { sealed.drain(..5).collect() } else { Vec::new() };
    if let Some(len) = header.get(1..) {
        assert_eq!((header[0], len), (10, &(sealed.len() as u32).to_be_bytes()[..]));
    }
    let data = [&header[..], label.as_bytes()].concat();
    decrypt(&keys, &data, &sealed).unwrap()
}

#[test]
fn recorded_packets_of_hashicorp_agents_are_decrypted() {
    let mut sizes = Vec::new();
    for row in rows(include_str!("../../../tests/corpus/seal/captured")) {
        let text = open_vector(row[0], row[1], "", row[2]);
        let shown = String::from_utf8_lossy(&text);
        assert!(shown.contains("vector-a") || shown.contains("vector-b"), "{row:?}: {shown}");
        sizes.push(row[1].len() / 2);
    }
    for size in [16, 24, 32] {
        assert!(sizes.iter().filter(|s| **s == size).count() >= 3, "{sizes:?}");
    }
}

#[test]
fn messages_of_memberlist_are_decrypted_in_both_versions() {
    let mut seen = Vec::new();
    for row in rows(include_str!("../../../tests/corpus/seal/written")) {
        let label = row[2].replace('-', "");
        let (text, sealed) = split_text(row[3], row[4]);
        let decrypted = open_vector(row[0], row[1], &label, &sealed);
        assert_eq!(String::from_utf8(decrypted).unwrap(), text, "{row:?}");
        let version_at = if row[0] == "stream" { 10..12 } else { 0..2 };
        seen.push((row[1].len() / 2, sealed[version_at].to_string()));
    }
    for size in [16, 24, 32] {
        for version in ["00", "01"] {
            let count = seen.iter().filter(|(s, v)| *s == size && v == version).count();
            assert_eq!(count, 6, "vectors of {size} bytes in version {version}");
        }
    }
}

/// Splits the last two columns: a text in quotes, which may contain spaces, and the encrypted message.
fn split_text(start: &str, rest: &str) -> (String, String) {
    let both = format!("{start} {rest}");
    let (text, sealed) = both.rsplit_once(' ').unwrap();
    (text.trim_matches('"').to_string(), sealed.to_string())
}

#[test]
fn keys_have_three_sizes_and_are_hidden_in_debug_output() {
    for size in 0..100 {
        let made = Key::new(&vec![7; size]);
        match size {
            16 | 24 | 32 => assert_eq!(format!("{:?}", made.unwrap()), format!("Key({size} bytes)")),
            _ => assert_eq!(made, Err(KeyError::Size)),
        }
    }
    let text = "ZWJiY2U2NGU2ZmEwZGQ4MA==";
    let key = Key::from_base64(text).unwrap();
    assert_eq!((&**key.to_base64(), &key), (text, &Key::new(b"ebbce64e6fa0dd80").unwrap()));
    assert_ne!(key, super::tests::key(16, 1));
    // Trailing line breaks are accepted, because shells and editors append them.
    for ended in [format!("{text}\n"), format!("{text}\r\n")] {
        assert_eq!(Key::from_base64(&ended).as_ref(), Ok(&key));
    }
    assert_eq!(Key::from_base64("ZWJiY2U2!"), Err(KeyError::Base64));
    assert_eq!(Key::from_base64("AAAA"), Err(KeyError::Size));
    assert_eq!(Key::from_base64(""), Err(KeyError::Size));
}

#[test]
fn nonces_are_unique() {
    let key = key(32, 0);
    let mut nonces: Vec<_> = (0..1000).map(|_| seal(&key, b"", b"x")[1..13].to_vec()).collect();
    nonces.sort();
    nonces.dedup();
    assert_eq!(nonces.len(), 1000);
}

#[test]
fn invalid_padding_is_rejected() {
    let key = key(16, 3);
    for bad in [[0; 16], [17; 16], [255; 16], [[3; 15].as_slice(), &[4]].concat().try_into().unwrap()] {
        let mut sealed = seal(&key, b"", &bad);
        sealed[0] = PADDED_VERSION;
        assert_matches!(decrypt_in_place([&key], b"", &mut sealed), Err(WireError::Header(_)), "{bad:?}");
    }
}

#[test]
fn damaged_messages_cause_errors() {
    let keys = [key(16, 3)];
    let error_for = |bytes: &[u8]| decrypt(&keys, b"", bytes).unwrap_err();
    assert_eq!(error_for(&[]), WireError::Empty);
    assert_matches!(error_for(&[2; 100]), WireError::Header(_));
    assert_eq!(error_for(&[1; OVERHEAD - 1]), WireError::Truncated);
    assert_eq!(error_for(&[0; MAX_OVERHEAD - 1]), WireError::Truncated);
    assert_eq!(error_for(&[1; OVERHEAD]), WireError::Undecryptable);
    assert_eq!(decrypt_in_place([], b"", &mut [1; OVERHEAD]), Err(WireError::Undecryptable));
}

fn sealed() -> impl Strategy<Value = (Key, Vec<u8>, Vec<u8>, Vec<u8>)> {
    let bytes = |max| proptest::collection::vec(any::<u8>(), 0..max);
    let key = (proptest::sample::select(vec![16, 24, 32]), any::<u8>());
    (key, bytes(300), bytes(300), any::<bool>()).prop_map(|((size, seed), data, plain, padded)| {
        let key = super::tests::key(size, seed);
        let sealed = if padded { seal_padded(&key, &data, &plain) } else { seal(&key, &data, &plain) };
        (key, data, plain, sealed)
    })
}

proptest! {
    #[test]
    fn open_reverses_seal((key, data, plain, sealed) in sealed(), others in 0u8..16) {
        let mut keys: Vec<_> = (0..others).map(|i| super::tests::key(16, i.wrapping_mul(13))).collect();
        keys.push(key);
        prop_assert_eq!(decrypt(&keys, &data, &sealed), Ok(plain));
    }

    #[test]
    fn any_flipped_bit_prevents_decryption((key, data, _, sealed) in sealed(), at in any::<prop::sample::Index>(), bit in 0u8..8) {
        let mut damaged = sealed.clone();
        // Leave the version unchanged, because it is not authenticated.
        let i = 1 + at.index(sealed.len() - 1);
        damaged[i] ^= 1 << bit;
        let before = damaged.clone();
        prop_assert_eq!(decrypt_in_place([&key], &data, &mut damaged), Err(WireError::Undecryptable));
        prop_assert_eq!(damaged, before, "the message is unchanged");
        if !data.is_empty() {
            let mut other = data.clone();
            other[at.index(data.len())] ^= 1 << bit;
            prop_assert_eq!(decrypt_in_place([&key], &other, &mut sealed.clone()), Err(WireError::Undecryptable));
        }
    }

    #[test]
    fn messages_of_wrong_length_are_rejected((key, data, _, sealed) in sealed(), cut in any::<prop::sample::Index>()) {
        let mut longer = [&sealed[..], &[0]].concat();
        prop_assert!(decrypt_in_place([&key], &data, &mut longer).is_err());
        prop_assert!(decrypt_in_place([&key], &data, &mut sealed[..cut.index(sealed.len())].to_vec()).is_err());
    }

    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..100), version in 0u8..3) {
        let keys = [key(16, 1), key(24, 2), key(32, 3)];
        prop_assert!(decrypt_in_place(&keys, b"", &mut bytes).is_err());
        if let Some(first) = bytes.first_mut() {
            *first = version;
        }
        prop_assert!(decrypt_in_place(&keys, b"", &mut bytes).is_err());
    }
}

// ---- keyring ----

fn ring() -> Keyring {
    Keyring::from_keys([key(16, 1), key(24, 2), key(32, 3)]).unwrap()
}

fn has_keys(ring: &Keyring, keys: &[Key]) -> bool {
    ring.keys().eq(keys)
}

#[test]
fn first_key_is_the_primary_key() {
    let ring = ring();
    assert_eq!(*ring.primary(), key(16, 1));
    assert!(has_keys(&ring, &[key(16, 1), key(24, 2), key(32, 3)]));
    assert_eq!(Keyring::from_keys([]), Err(KeyError::Empty));
    assert!(has_keys(&Keyring::from_keys([key(16, 1), key(16, 1)]).unwrap(), &[key(16, 1)]));
}

#[test]
fn duplicate_keys_are_ignored() {
    let mut ring = ring();
    ring.add(key(24, 2)).unwrap();
    ring.add(key(16, 9)).unwrap();
    assert!(has_keys(&ring, &[key(16, 1), key(24, 2), key(32, 3), key(16, 9)]));
}

#[test]
fn only_an_installed_key_can_become_primary() {
    let mut ring = ring();
    ring.make_primary(&key(32, 3)).unwrap();
    assert!(has_keys(&ring, &[key(32, 3), key(16, 1), key(24, 2)]));
    assert_eq!(ring.make_primary(&key(32, 4)), Err(KeyError::Unknown));
    assert_eq!(*ring.primary(), key(32, 3));
}

#[test]
fn primary_key_cannot_be_removed() {
    let mut ring = ring();
    assert_eq!(ring.remove(&key(16, 1)), Err(KeyError::Primary));
    ring.remove(&key(24, 2)).unwrap();
    ring.remove(&key(24, 2)).unwrap();
    assert!(has_keys(&ring, &[key(16, 1), key(32, 3)]));
}

#[test]
fn number_of_keys_is_limited() {
    let numbered = |n: u128| Key::new(&n.to_le_bytes()).unwrap();
    let mut ring = Keyring::from_keys((0..MAX_KEYS as u128).map(numbered)).unwrap();
    assert_eq!((ring.len(), ring.add(numbered(5))), (MAX_KEYS, Ok(())));
    assert_eq!(ring.add(numbered(u128::MAX)), Err(KeyError::Full));
    assert_eq!(KeyError::Full.to_string(), "the keyring is full: at most 1024 keys");
}

#[test]
fn fingerprints_identify_the_keys() {
    assert_eq!(ring().fingerprints(), [key(16, 1), key(24, 2), key(32, 3)].map(|key| key.fingerprint()));
    assert_ne!(key(32, 1).fingerprint(), key(32, 2).fingerprint());
}

#[test]
fn debug_output_contains_no_keys() {
    let shown = format!("{:?} {:?}", ring(), SharedKeyring::new(ring()));
    assert!(shown.starts_with("Keyring(3 keys) "), "{shown}");
    for key in ring().keys() {
        assert!(!shown.contains(&**key.to_base64()));
    }
}

#[test]
fn replaced_keyring_is_visible_to_all_clones() {
    let mine = SharedKeyring::new(ring());
    let theirs = mine.clone();
    let old = theirs.load();
    mine.replace(Keyring::new(key(16, 77)));
    assert!(has_keys(&theirs.load(), &[key(16, 77)]));
    assert!(has_keys(&old, &[key(16, 1), key(24, 2), key(32, 3)]), "a loaded keyring does not change");
}
