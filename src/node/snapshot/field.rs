//! Parsers for the values that occur in several kinds of lines.

use crate::model::LamportTime;

/// Error for text that is not a valid line of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidLine;

pub(super) fn parse_utf8(text: &[u8]) -> Result<&str, InvalidLine> {
    std::str::from_utf8(text).map_err(|_| InvalidLine)
}

/// Parses a Lamport time, which consists of digits only. Very large values are accepted here. The code that restores
/// the clocks ignores them.
pub(super) fn parse_time(text: &[u8]) -> Result<LamportTime, InvalidLine> {
    let text = parse_utf8(text)?;
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(InvalidLine);
    }
    let time = text.parse().map(LamportTime).map_err(|_| InvalidLine)?;
    // No real clock ever reaches `u64::MAX`, so this value means that the line is corrupt.
    if time == LamportTime(u64::MAX) { Err(InvalidLine) } else { Ok(time) }
}
