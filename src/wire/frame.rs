//! Finds the end of a MessagePack value in a stream of bytes.
//!
//! The RPC protocol and HashiCorp's messages over TCP have no length prefix, so the end of a value has to be derived
//! from its structure. The scanner finds the end without decoding, allocation or recursion. The scanner stores its
//! position, so that a value that arrives in many small parts is scanned only once.

use super::msgpack::{DecodeError, value_sizes};

/// Error that makes it impossible to find the end of the value. The connection has to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The actual or announced size of the value exceeds the limit. Contains the limit in bytes.
    #[error("message is larger than {0} bytes")]
    TooLarge(usize),
    /// The value contains the byte 0xc1, which MessagePack does not use.
    #[error("message is not MessagePack (byte 0xc1)")]
    Reserved,
}

/// Scanner for the end of one value.
#[derive(Clone, Debug, Default)]
pub struct FrameScanner {
    /// Offset at which the scan continues. It can lie beyond the received bytes, because the scanner skips the contents
    /// of strings and other values without reading them.
    position: usize,
    /// Number of nested values that remain to be scanned, summed over all nesting levels.
    missing: usize,
}

impl FrameScanner {
    /// Returns the length of the value at the start of `buffer`, or `None` if its end has not been received yet.
    ///
    /// `buffer` must start with the same bytes as in the previous call. Only new bytes are scanned. `limit` is the
    /// maximum length of the value, and also applies to announced lengths. After it has returned a length or an error,
    /// the scanner is reset for the next value.
    pub fn scan(&mut self, buffer: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
        let outcome = self.continue_scan(buffer, limit);
        if !matches!(outcome, Ok(None)) {
            *self = FrameScanner::default();
        }
        outcome
    }

    fn continue_scan(&mut self, buffer: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
        while self.position == 0 || self.missing > 0 {
            let Some(rest) = buffer.get(self.position..) else { return Ok(None) };
            let (head, data, values) = match value_sizes(rest) {
                Ok(extent) => extent,
                Err(DecodeError::UnexpectedEnd) => return Ok(None),
                Err(_) => return Err(FrameError::Reserved),
            };
            self.position = self.position.saturating_add(head).saturating_add(data);
            self.missing = self.missing.saturating_sub(1).saturating_add(values);
            // Each of the `missing` values takes at least one byte, so this sum is the minimum size of the message. An
            // oversized message can thus be rejected before all of it has arrived.
            if self.position.saturating_add(self.missing) > limit {
                return Err(FrameError::TooLarge(limit));
            }
        }
        // The end of the value is known, but its last bytes may not have been received yet.
        Ok((self.position <= buffer.len()).then_some(self.position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn scan(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
        FrameScanner::default().scan(bytes, 1 << 20)
    }

    #[test]
    fn end_is_found_for_all_types() {
        for (bytes, len) in [
            (&b"\x07"[..], 1),
            (b"\xff", 1),
            (b"\xc0", 1),
            (b"\xcc\xff", 2),
            (b"\xd1\x01\x02", 3),
            (b"\xca\x00\x00\x00\x00", 5),
            (b"\xcf\x00\x00\x00\x00\x00\x00\x00\x01", 9),
            (b"\xa3abc", 4),
            (b"\xd9\x02ab", 4),
            (b"\xda\x00\x02ab", 5),
            (b"\xdb\x00\x00\x00\x02ab", 7),
            (b"\xc4\x00", 2),
            (b"\xc5\x00\x01x", 4),
            (b"\xd4\x01x", 3),
            (b"\xd8\x010123456789abcdef", 18),
            (b"\xc7\x02\x01ab", 5),
            (b"\x80", 1),
            (b"\x90", 1),
            (b"\xdc\x00\x00", 3),
            (b"\x82\xa1a\x92\x01\x02\xa1b\x80", 9),
            (b"\xde\x00\x01\xa1a\xc3", 6),
            (b"\x91\x91\x91\x90", 4),
        ] {
            let mut longer = bytes.to_vec();
            longer.extend_from_slice(b"\xc1\xc1");
            assert_eq!(scan(&longer), Ok(Some(len)), "{bytes:x?}");
            for end in 0..len {
                assert_eq!(scan(&bytes[..end]), Ok(None), "{bytes:x?} cut at {end}");
            }
        }
    }

    #[test]
    fn too_large_values_are_rejected_before_they_arrive() {
        let mut scanner = FrameScanner::default();
        assert_eq!(scanner.scan(b"\xc6\x00\x00\x01\x00", 256), Err(FrameError::TooLarge(256)));
        assert_eq!(scanner.scan(b"\xdf\xff\xff\xff\xff", 256), Err(FrameError::TooLarge(256)));
        assert_eq!(scanner.scan(b"\xdb\xff\xff\xff\xff", 256), Err(FrameError::TooLarge(256)));
        assert_eq!(scanner.scan(b"\x91\xc1", 256), Err(FrameError::Reserved));
        assert_eq!(scanner.scan(&[0x91; 255], 256), Ok(None), "deep nesting is permitted");
        scanner = FrameScanner::default();
        assert_eq!(scanner.scan(b"\xa3abc", 4), Ok(Some(4)));
        assert_eq!(scanner.scan(b"\xa4abcd", 4), Err(FrameError::TooLarge(4)));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic_and_parts_give_same_result(
            bytes in proptest::collection::vec(any::<u8>(), 0..200), limit in 1usize..300
        ) {
            let whole = FrameScanner::default().scan(&bytes, limit);
            let mut scanner = FrameScanner::default();
            let mut in_parts = Ok(None);
            for end in 0..=bytes.len() {
                in_parts = scanner.scan(&bytes[..end], limit);
                if in_parts != Ok(None) {
                    break;
                }
            }
            prop_assert_eq!(whole, in_parts);
            if let Ok(Some(len)) = whole {
                prop_assert!(len <= bytes.len() && len <= limit);
            }
        }
    }
}
