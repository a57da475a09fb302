//! Encoding of network coordinates in acks. The format is that of Serf's ping payload, a version byte and a MessagePack
//! map, so that HashiCorp agents and native members can use each other's coordinates.

use crate::model::{Coordinate, Problem, problem};
use crate::wire::msgpack::{DecodeError, Reader, Record, Writer};

/// Version of the payload (`PingVersion` in Serf).
const VERSION: u8 = 1;
/// Maximum size of a payload in bytes. A coordinate takes 130 bytes.
pub const MAX_PAYLOAD: usize = 256;

/// Encodes a coordinate as the payload of an ack.
pub fn encode(coordinate: &Coordinate) -> Vec<u8> {
    let mut w = Writer::start_message(VERSION, 4);
    w.field("Adjustment").write_float(coordinate.adjustment);
    w.field("Error").write_float(coordinate.error);
    w.field("Height").write_float(coordinate.height);
    w.field("Vec").write_list_len(coordinate.position.len());
    coordinate.position.iter().for_each(|part| w.write_float(*part));
    w.out
}

/// Decodes the coordinate in the payload of an ack. Returns `None` for an empty payload, which means that the sender
/// does not use coordinates.
pub fn decode(payload: &[u8]) -> Result<Option<Coordinate>, Problem> {
    match payload {
        [] => Ok(None),
        _ if payload.len() > MAX_PAYLOAD => {
            Err(problem!("{} bytes where at most {MAX_PAYLOAD} are allowed", payload.len()))
        }
        [VERSION, body @ ..] => {
            let mut r = Reader::new(body);
            let fields = r.read_record().and_then(|record| read_coordinate_fields(&record));
            let (position, error, adjustment, height) = fields.map_err(|error| error.to_string())?;
            if !r.remaining_input().is_empty() {
                return Err(problem!("{} bytes too many", r.remaining_input().len()));
            }
            Coordinate::from_parts(&position, error, adjustment, height).map(Some)
        }
        [version, ..] => Err(problem!("unsupported ping version {version}")),
    }
}

fn read_coordinate_fields(r: &Record) -> Result<(Vec<f64>, f64, f64, f64), DecodeError> {
    let mut position = r.field("Vec");
    let position = (0..position.read_list_len()?).map(|_| position.read_float()).collect::<Result<_, _>>()?;
    let number = |name| r.field(name).read_float();
    Ok((position, number("Error")?, number("Adjustment")?, number("Height")?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::assert_matches;

    /// Payload of an ack that was recorded from a HashiCorp agent (version 0.8.2).
    const CAPTURED: &str = "0184aa41646a7573746d656e74cb3ee9a05cd4aa2d7da54572726f72cb3ff4e5ec73b413fca6486569676874\
                            cb3f06f9ae9ef1821fa356656398cbbef0399b9987a0fecb3ef09ef1738eb81fcb3efbbf02a5d33ef5cb\
                            bec20c8fe05ed00ecbbf013611cafa0277cb3f099c9252a8fcd8cb3ef8ddaa28d3af28cb3ee420990211163f";

    fn captured() -> Vec<u8> {
        let digits = CAPTURED.as_bytes().chunks(2).map(|two| std::str::from_utf8(two).unwrap());
        digits.map(|two| u8::from_str_radix(two, 16).unwrap()).collect()
    }

    #[test]
    fn recorded_payload_is_decoded_and_encoded_unchanged() {
        let coordinate = decode(&captured()).unwrap().unwrap();
        assert!((1.30..1.31).contains(&coordinate.error));
        assert!((43e-6..45e-6).contains(&coordinate.height), "{coordinate:?}");
        assert_eq!(encode(&coordinate), captured());
        assert_eq!(captured().len(), 130);
    }

    fn payload(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        write(&mut bytes);
        bytes
    }

    #[test]
    fn invalid_payloads_are_rejected_with_a_reason() {
        assert_eq!(decode(&[]), Ok(None));
        let error_for = |bytes: &[u8]| decode(bytes).unwrap_err();
        assert_eq!(error_for(&[2, 0x80]), "unsupported ping version 2");
        assert_eq!(error_for(&[VERSION]), "it ends too early");
        assert_eq!(error_for(&[VERSION, 0x80]), "0 dimensions instead of 8");
        assert_eq!(
            error_for(&[VERSION, 0xdf, 0xff, 0xff, 0xff, 0xff]),
            "it ends too early",
            "a map that announces too many entries"
        );
        assert_eq!(error_for(&[captured(), vec![0xc0]].concat()), "1 bytes too many");
        assert_eq!(error_for(&captured()[..129]), "it ends too early");
        let long = [captured(), vec![0; MAX_PAYLOAD]].concat();
        assert_eq!(error_for(&long), "386 bytes where at most 256 are allowed");
        assert_eq!(
            error_for(&payload(|bytes| bytes.extend([0x91; MAX_PAYLOAD - 1]))),
            "there is no map where one belongs"
        );

        let with = |position: &[f64], error: f64| {
            let mut w = Writer::with_type(VERSION);
            w.write_map_len(2);
            w.field("Error").write_float(error);
            w.field("Vec").write_list_len(position.len());
            position.iter().for_each(|part| w.write_float(*part));
            w.out
        };
        assert_matches!(decode(&with(&[0.0; 8], 1.0)), Ok(Some(_)));
        assert_eq!(error_for(&with(&[0.0; 7], 1.0)), "7 dimensions instead of 8");
        for invalid in [f64::NAN, f64::INFINITY, 1e300] {
            assert!(error_for(&with(&[invalid; 8], 1.0)).ends_with("out of range"));
            assert!(error_for(&with(&[0.0; 8], invalid)).ends_with("out of range"));
        }
    }

    proptest! {
        #[test]
        fn decode_reverses_encode(parts in proptest::array::uniform11(0.0..1.5)) {
            let coordinate = Coordinate::from_parts(&parts[..8], parts[8], parts[9], parts[10]).unwrap();
            let bytes = encode(&coordinate);
            prop_assert!(bytes.len() <= MAX_PAYLOAD);
            prop_assert_eq!(decode(&bytes), Ok(Some(coordinate)));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), flips in 0usize..4) {
            let _ = decode(&payload(|p| p.extend(&bytes)));
            let mut damaged = captured();
            for byte in bytes.iter().take(flips) {
                let at = usize::from(*byte) % damaged.len();
                damaged[at] ^= 1 << (byte % 8);
            }
            let _ = decode(&damaged);
        }
    }
}
