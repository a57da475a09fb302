//! `serf keygen`: prints a new random encryption key.

use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use crate::model::{Context, Problem};
use crate::wire::key_text::KeyText;
use serde_json::json;
use zeroize::Zeroizing;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "keygen",
    arguments: "[options]",
    operands: Operands::Ignored,
    synopsis: "Generates a new encryption key",
    about: "Prints a new random key of 32 bytes, encoded in base64. Give the same key to all agents of a \
            cluster to encrypt the traffic between them, for example with 'serf agent -encrypt'.",
    options: &[FORMAT.spec],
};

/// Length of the generated key in bytes, for AES-256.
const KEY_LEN: usize = 32;

pub(super) fn random_key() -> Result<KeyText, Problem> {
    let mut bytes = Zeroizing::new([0u8; KEY_LEN]);
    getrandom::fill(&mut *bytes).context("Error reading random data")?;
    KeyText::new(&*bytes).map_err(Problem::new)
}

pub(super) fn run(_flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let key = random_key()?;
    console.print_json(&json!({ "key": key.as_str() }))?;
    console.print_line(key.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_have_32_bytes_and_differ() {
        let mut printed = [Vec::new(), Vec::new()];
        for out in &mut printed {
            run(&Flags::default(), &mut Console::new(out, &mut Vec::new())).unwrap();
            let text = std::str::from_utf8(out).unwrap().strip_suffix('\n').unwrap();
            assert_eq!(crate::wire::base64_text::decode(text).unwrap().len(), KEY_LEN);
        }
        assert_ne!(printed[0], printed[1]);
    }
}
