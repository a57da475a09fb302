//! Reads the payload of `serf event`, `serf query` and `serf run` from the second argument or from standard input.

use super::console::{Console, Failure};
use crate::config::{Flags, sanitize_message};
use crate::model::Text;
use std::io::Read;

/// Maximum number of bytes that are read from standard input. This is more than any agent accepts; the agent then
/// reports its own limit.
const MAX_INPUT: u64 = 256 * 1024;

/// Returns a message if the name or the payload is probably a misspelled or misplaced flag.
pub(super) fn describe_flag_like_operand(flags: &Flags) -> Option<String> {
    let word = flags.flag_among_operands()?;
    Some(format!(
        "'{word:.64}' looks like a flag, but flags have to come before the name. If it is the payload, put '--' \
         before the name."
    ))
}

/// Prints a warning if the payload looks like a flag. This is not an error, because HashiCorp's Serf accepts such
/// payloads.
pub(super) fn warn_of_flag_like_payload(flags: &Flags, console: &mut Console<'_>) {
    if let Some(warning) = describe_flag_like_operand(flags) {
        console.warn(sanitize_message(&warning).as_bytes());
    }
}

/// Returns the name and the payload from the arguments. `what` is "An event" or "A query", for error messages.
pub(super) fn read_name_and_payload<'a>(
    what: &str,
    arguments: &'a [Text],
    input: impl Read,
) -> Result<(&'a Text, Vec<u8>), Failure> {
    match arguments {
        [] => Err(Failure::Misuse(format!("{what} name must be specified."))),
        [name] => Ok((name, Vec::new())),
        [name, dash] if *dash == "-" => {
            let mut payload = Vec::new();
            let read = input.take(MAX_INPUT + 1).read_to_end(&mut payload);
            match read {
                Err(e) => Err(Failure::with_context("Error reading the payload", e)),
                Ok(len) if len as u64 > MAX_INPUT => {
                    Err(Failure::Message(format!("The payload is larger than {MAX_INPUT} bytes")))
                }
                Ok(_) => Ok((name, payload)),
            }
        }
        [name, payload] => Ok((name, payload.as_bytes().to_vec())),
        _ => Err(Failure::Misuse(
            "Too many command line arguments. Only a name and payload must be specified.".into(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(arguments: &[&str], input: &[u8]) -> Result<(String, Vec<u8>), String> {
        let arguments: Vec<Text> = arguments.iter().map(|a| Text::from(*a)).collect();
        match read_name_and_payload("An event", &arguments, input) {
            Ok((name, payload)) => Ok((name.to_string(), payload)),
            Err(Failure::Misuse(text) | Failure::Message(text)) => Err(text),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn payload_comes_from_argument_or_standard_input() {
        let input = b"from \xff\x00 input\n";
        for (arguments, payload) in [
            (&["x"][..], &b""[..]),
            (&["x", ""], b""),
            (&["x", "y z"], b"y z"),
            (&["x", "--"], b"--"),
            (&["x", "-"], input),
        ] {
            assert_eq!(read(arguments, input), Ok(("x".into(), payload.to_vec())), "{arguments:?}");
        }
        assert_eq!(read(&[], b"").unwrap_err(), "An event name must be specified.");
        let too_many = "Too many command line arguments. Only a name and payload must be specified.";
        assert_eq!(read(&["x", "-", "z"], b"").unwrap_err(), too_many);
        let max = usize::try_from(MAX_INPUT).unwrap();
        assert_eq!(read(&["x", "-"], &vec![0; max]).unwrap().1.len(), max);
        assert_eq!(
            read(&["x", "-"], &vec![0; max + 1]).unwrap_err(),
            "The payload is larger than 262144 bytes"
        );
    }
}
