//! memberlist's compression: LZW with 8-bit literals, least significant bit first. The compressed data is a field of a
//! MessagePack record.
//!
//! This agent always accepts compressed messages. It compresses only messages for HashiCorp agents, because the native
//! dialect is already compact.

use super::error::WireError;
use crate::wire::msgpack::{DecodeError, Reader, Writer};
use weezl::{BitOrder, LzwStatus};

pub const COMPRESSED: u8 = 9;
/// Value of `lzwAlgo` in memberlist, which supports no other compression algorithm.
const LZW: u64 = 0;
const LITERAL_BITS: u8 = 8;

/// Maximum size of a decompressed datagram in bytes: more than ten times the usual size of a datagram, and sufficient
/// for a user event of the maximum size (9 KiB).
pub const MAX_DECOMPRESSED_DATAGRAM: usize = 16 * 1024;

/// Compresses the content if this makes it smaller. Otherwise returns it unchanged.
pub fn compress(plain: Vec<u8>) -> Vec<u8> {
    let Ok(compressed) = weezl::encode::Encoder::new(BitOrder::Lsb, LITERAL_BITS).encode(&plain) else {
        return plain;
    };
    if compressed.len() >= plain.len() {
        return plain;
    }
    let mut w = Writer::start_message(COMPRESSED, 2);
    w.field("Algo").write_uint(LZW);
    w.field("Buf").write_bytes(&compressed);
    if w.out.len() < plain.len() { w.out } else { plain }
}

/// Reads the algorithm and the compressed data from the record.
fn read_record<'a>(r: &mut Reader<'a>) -> Result<(u64, &'a [u8]), DecodeError> {
    let mut algorithm = LZW;
    let mut compressed = &[][..];
    for _ in 0..r.read_map_len()? {
        match r.read_bytes()? {
            b"Algo" => algorithm = r.read_int()?,
            b"Buf" => compressed = r.read_bytes()?,
            _ => return Err(DecodeError::UnexpectedType("known field")),
        }
    }
    Ok((algorithm, compressed))
}

/// Decompresses a message that begins with its type byte. Returns an error if the result exceeds `limit` bytes.
pub fn decompress(message: &[u8], limit: usize) -> Result<Vec<u8>, WireError> {
    let mut r = Reader::new(message.get(1..).unwrap_or_default());
    let (algorithm, mut compressed) =
        read_record(&mut r).map_err(WireError::malformed("compressed message"))?;
    if algorithm != LZW {
        return Err(WireError::Malformed { what: "compressed message", why: "unknown algorithm".into() });
    }
    let damaged = || WireError::Malformed { what: "compressed message", why: "decompression failed".into() };
    let mut decoder = weezl::decode::Decoder::new(BitOrder::Lsb, LITERAL_BITS);
    let mut plain = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        let result = decoder.decode_bytes(compressed, &mut chunk);
        plain.extend_from_slice(chunk.get(..result.consumed_out).unwrap_or_default());
        compressed = compressed.get(result.consumed_in..).unwrap_or_default();
        if plain.len() > limit {
            return Err(WireError::TooLong { len: plain.len(), limit });
        }
        match result.status {
            Ok(LzwStatus::Done) => return Ok(plain),
            Ok(LzwStatus::Ok) if result.consumed_in > 0 || result.consumed_out > 0 => {}
            // The data is damaged, or ends before the end marker.
            _ => return Err(damaged()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::assert_matches;

    #[test]
    fn decompression_stops_at_the_size_limit() {
        let bomb = compress(vec![0; 10 << 20]);
        assert!(bomb.len() < 100_000, "{} bytes", bomb.len());
        let result = decompress(&bomb, MAX_DECOMPRESSED_DATAGRAM);
        assert_matches!(result, Err(WireError::TooLong { limit: MAX_DECOMPRESSED_DATAGRAM, .. }));
        let full = compress(vec![0; MAX_DECOMPRESSED_DATAGRAM]);
        assert_eq!(decompress(&full, MAX_DECOMPRESSED_DATAGRAM).unwrap().len(), MAX_DECOMPRESSED_DATAGRAM);
    }

    #[test]
    fn incompressible_content_is_unchanged() {
        assert_eq!(compress(b"abc".to_vec()), b"abc");
        assert_eq!(compress(Vec::new()), b"");
    }

    #[test]
    fn damaged_messages_cause_errors() {
        let packed = compress(vec![7; 300]);
        for cut in 1..packed.len() {
            assert!(decompress(&packed[..cut], 1000).is_err());
        }
        assert!(decompress(&[9, 0x81, 0xa4, b'A', b'l', b'g', b'o', 1], 10).is_err(), "another algorithm");
        assert!(decompress(&[9, 0x80], 10).is_err(), "nothing inside");
    }

    proptest! {
        #[test]
        fn decompress_reverses_compress(plain in proptest::collection::vec(0u8..4, 0..3000)) {
            let packed = compress(plain.clone());
            if packed != plain {
                prop_assert!(packed.len() < plain.len());
                prop_assert_eq!(decompress(&packed, 3000), Ok(plain));
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = decompress(&bytes, 1000);
            let mut w = Writer::with_type(COMPRESSED);
            w.write_map_len(1);
            w.field("Buf").write_bytes(&bytes);
            let _ = decompress(&w.out, 1000);
        }
    }
}
