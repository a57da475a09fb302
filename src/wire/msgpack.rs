//! MessagePack in the format of HashiCorp's agents and RPC clients: a record is a map whose keys are the field names of
//! the corresponding Go struct.
//!
//! The reader is a cursor over a complete buffer and never recurses. It accepts both MessagePack's old "raw" type and
//! the newer `str` and `bin` types. Nil stands for any empty value.

use crate::model::{NodeName, Problem, Text};
use rmp::Marker;
use rmp::decode::{NumValueReadError, read_f32, read_f64};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Reason why MessagePack data cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("it ends too early")]
    UnexpectedEnd,
    /// The value has an unexpected type. Contains the name of the expected type.
    #[error("there is no {0} where one belongs")]
    UnexpectedType(&'static str),
    /// A number is out of range, or a list too long.
    #[error("{0} out of range")]
    OutOfRange(&'static str),
    /// The name of a member is invalid.
    #[error("{0}")]
    Name(Problem),
    /// Error in the value of a field. Contains the name of the field and the error.
    #[error("{0}: {1}")]
    InField(&'static str, Box<DecodeError>),
}

impl DecodeError {
    /// Adds the name of the field that contains the invalid value.
    pub(crate) fn in_field(self, field: &'static str) -> DecodeError {
        DecodeError::InField(field, Box::new(self))
    }
}

/// Maximum number of fields in a [`Record`]. The records that agents send have at most eleven fields.
const MAX_FIELDS: usize = 64;
const NIL: &[u8] = &[0xc0];

/// Cursor that decodes consecutive MessagePack values from a buffer.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Reader { rest: bytes }
    }

    /// Returns the remaining input.
    pub(crate) fn remaining_input(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads a raw byte.
    pub(crate) fn read_raw_byte(&mut self) -> Result<u8, DecodeError> {
        // Avoid `ok_or` here. In a size-optimised build, it would construct and drop an error for every byte read.
        let Some((&first, rest)) = self.rest.split_first() else { return Err(DecodeError::UnexpectedEnd) };
        self.rest = rest;
        Ok(first)
    }

    /// Reads `len` raw bytes.
    pub(crate) fn read_raw_bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let Some((taken, rest)) = self.rest.split_at_checked(len) else {
            return Err(DecodeError::UnexpectedEnd);
        };
        self.rest = rest;
        Ok(taken)
    }

    fn read_marker(&mut self) -> Result<Marker, DecodeError> {
        Ok(Marker::from_u8(self.read_raw_byte()?))
    }

    /// Reads a big-endian length of `width` bytes, at most four.
    fn read_length(&mut self, width: usize) -> Result<usize, DecodeError> {
        Ok(self.read_raw_bytes(width)?.iter().fold(0, |n, byte| n << 8 | usize::from(*byte)))
    }

    /// Reads the header and the data of the next value, or fails if `is_expected` rejects its type. Returns the data
    /// and the number of nested values that follow.
    fn read_value_header(
        &mut self,
        expected: &'static str,
        is_expected: impl Fn(Marker) -> bool,
    ) -> Result<(&'a [u8], usize), DecodeError> {
        let Some(&first) = self.rest.first() else { return Err(DecodeError::UnexpectedEnd) };
        if !is_expected(Marker::from_u8(first)) {
            return Err(DecodeError::UnexpectedType(expected));
        }
        let (header_len, data_len, num_values) = value_sizes(self.rest)?;
        self.read_raw_bytes(header_len)?;
        Ok((self.read_raw_bytes(data_len)?, num_values))
    }

    /// Reads the header of a map, and returns the number of its pairs. Nil is an empty map.
    pub(crate) fn read_map_len(&mut self) -> Result<usize, DecodeError> {
        use Marker::*;
        let (_, num_values) =
            self.read_value_header("map", |marker| matches!(marker, FixMap(_) | Map16 | Map32 | Null))?;
        Ok(num_values / 2)
    }

    /// Reads the header of a list, and returns the number of its elements. Nil is an empty list. As in Go, a map is
    /// read as a list of alternating keys and values, because some RPC clients send maps.
    pub(crate) fn read_list_len(&mut self) -> Result<usize, DecodeError> {
        use Marker::*;
        let is_list =
            |marker| matches!(marker, FixArray(_) | Array16 | Array32 | FixMap(_) | Map16 | Map32 | Null);
        self.read_value_header("list", is_list).map(|(_, num_values)| num_values)
    }

    /// Skips the next value if it is nil. Returns whether a value was skipped.
    pub(crate) fn skip_nil(&mut self) -> bool {
        let Some(rest) = self.rest.strip_prefix(NIL) else { return false };
        self.rest = rest;
        true
    }

    /// Reads a MessagePack string or binary value. Nil is read as an empty slice.
    pub(crate) fn read_bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        use Marker::*;
        // Nearly all names and tags are short strings. The general way takes several times as long.
        if let [marker @ 0xa0..=0xbf, rest @ ..] = self.rest
            && let Some((bytes, rest)) = rest.split_at_checked(usize::from(marker & 0x1f))
        {
            self.rest = rest;
            return Ok(bytes);
        }
        let is_text =
            |marker| matches!(marker, FixStr(_) | Str8 | Str16 | Str32 | Bin8 | Bin16 | Bin32 | Null);
        self.read_value_header("text", is_text).map(|(bytes, _)| bytes)
    }

    /// Reads an integer that fits into the type `T`. Nil is zero.
    pub(crate) fn read_int<T: TryFrom<i128>>(&mut self) -> Result<T, DecodeError> {
        let number: i128 = if self.skip_nil() {
            0
        } else {
            rmp::decode::read_int(&mut self.rest).map_err(|error| match error {
                NumValueReadError::TypeMismatch(_) => DecodeError::UnexpectedType("number"),
                _ => DecodeError::UnexpectedEnd,
            })?
        };
        T::try_from(number).map_err(|_| DecodeError::OutOfRange("a number"))
    }

    /// Reads a floating-point number or an integer. Nil is zero.
    pub(crate) fn read_float(&mut self) -> Result<f64, DecodeError> {
        match self.rest.first().map(|first| Marker::from_u8(*first)) {
            Some(Marker::F64) => read_f64(&mut self.rest).map_err(|_| DecodeError::UnexpectedEnd),
            Some(Marker::F32) => {
                read_f32(&mut self.rest).map(f64::from).map_err(|_| DecodeError::UnexpectedEnd)
            }
            _ => Ok(self.read_int::<i64>()? as f64),
        }
    }

    pub(crate) fn read_node_name(&mut self) -> Result<NodeName, DecodeError> {
        NodeName::new(self.read_bytes()?).map_err(DecodeError::Name)
    }

    /// Reads a map whose keys and values are strings.
    pub(crate) fn read_text_map(&mut self) -> Result<BTreeMap<Text, Text>, DecodeError> {
        let mut map = BTreeMap::new();
        for _ in 0..self.read_map_len()? {
            map.insert(self.read_bytes()?.into(), self.read_bytes()?.into());
        }
        Ok(map)
    }

    /// Reads an IP address as it was sent. An IPv4-mapped IPv6 address is not converted to IPv4.
    pub(crate) fn read_ip(&mut self) -> Result<IpAddr, DecodeError> {
        let bytes = self.read_bytes()?;
        let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        let ipv6 = || <[u8; 16]>::try_from(bytes).map(IpAddr::from);
        ipv4.or_else(|_| ipv6()).map_err(|_| DecodeError::UnexpectedType("address of 4 or 16 bytes"))
    }

    /// Reads an IP address, and converts an IPv4-mapped address to IPv4. Returns the unspecified address if the value
    /// is empty.
    pub(crate) fn read_optional_ip(&mut self) -> Result<IpAddr, DecodeError> {
        if self.clone().read_bytes()?.is_empty() {
            self.skip_value()?;
            return Ok(Ipv4Addr::UNSPECIFIED.into());
        }
        self.read_ip().map(|ip| ip.to_canonical())
    }

    pub(crate) fn is_next_a_list(&self) -> bool {
        let first = self.rest.first().map(|first| Marker::from_u8(*first));
        matches!(first, Some(Marker::FixArray(_) | Marker::Array16 | Marker::Array32))
    }

    /// Reads a boolean, which may be encoded as 1 or 0. Nil is `false`.
    pub(crate) fn read_bool(&mut self) -> Result<bool, DecodeError> {
        match self.read_marker()? {
            Marker::True | Marker::FixPos(1) => Ok(true),
            Marker::False | Marker::FixPos(0) | Marker::Null => Ok(false),
            _ => Err(DecodeError::UnexpectedType("flag")),
        }
    }

    /// Skips a value with all nested values. A counter replaces recursion, so that deep nesting cannot overflow the
    /// stack.
    pub(crate) fn skip_value(&mut self) -> Result<(), DecodeError> {
        let mut remaining: usize = 1;
        while remaining > 0 {
            let (header_len, data_len, num_values) = value_sizes(self.rest)?;
            self.read_raw_bytes(header_len.saturating_add(data_len))?;
            remaining = (remaining - 1).saturating_add(num_values);
        }
        Ok(())
    }

    /// Returns a separate reader for the next value, and advances past that value. If the value turns out to be
    /// invalid, the caller can still continue with the following one.
    pub(crate) fn next_value(&mut self) -> Result<Reader<'a>, DecodeError> {
        let start = self.rest;
        self.skip_value()?;
        let (value, _) =
            start.split_at_checked(start.len() - self.rest.len()).ok_or(DecodeError::UnexpectedEnd)?;
        Ok(Reader::new(value))
    }

    /// Returns the fields of a small record, for access by name.
    pub(crate) fn read_record(&mut self) -> Result<Record<'a>, DecodeError> {
        let len = self.read_map_len()?;
        let mut fields = Vec::with_capacity(len.min(MAX_FIELDS));
        for _ in 0..len {
            let name = self.read_bytes()?;
            let value = self.next_value()?;
            if fields.len() < MAX_FIELDS {
                fields.push((name, value));
            }
        }
        Ok(Record(fields))
    }
}

/// Returns the header length, the data length and the number of nested values of the first value in `bytes`. Only the
/// header has to be present in `bytes`.
pub(crate) fn value_sizes(bytes: &[u8]) -> Result<(usize, usize, usize), DecodeError> {
    let mut r = Reader::new(bytes);
    let (data, values) = match r.read_marker()? {
        Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => (0, 0),
        Marker::U8 | Marker::I8 => (1, 0),
        Marker::U16 | Marker::I16 | Marker::FixExt1 => (2, 0),
        Marker::FixExt2 => (3, 0),
        Marker::U32 | Marker::I32 | Marker::F32 => (4, 0),
        Marker::FixExt4 => (5, 0),
        Marker::U64 | Marker::I64 | Marker::F64 => (8, 0),
        Marker::FixExt8 => (9, 0),
        Marker::FixExt16 => (17, 0),
        Marker::FixStr(n) => (usize::from(n), 0),
        Marker::Str8 | Marker::Bin8 => (r.read_length(1)?, 0),
        Marker::Str16 | Marker::Bin16 => (r.read_length(2)?, 0),
        Marker::Str32 | Marker::Bin32 => (r.read_length(4)?, 0),
        Marker::Ext8 => (r.read_length(1)?.saturating_add(1), 0),
        Marker::Ext16 => (r.read_length(2)?.saturating_add(1), 0),
        Marker::Ext32 => (r.read_length(4)?.saturating_add(1), 0),
        Marker::FixArray(n) => (0, usize::from(n)),
        Marker::Array16 => (0, r.read_length(2)?),
        Marker::Array32 => (0, r.read_length(4)?),
        Marker::FixMap(n) => (0, 2 * usize::from(n)),
        Marker::Map16 => (0, 2 * r.read_length(2)?),
        Marker::Map32 => (0, r.read_length(4)?.saturating_mul(2)),
        Marker::Reserved => return Err(DecodeError::UnexpectedType("value")),
    };
    Ok((bytes.len() - r.rest.len(), data, values))
}

/// The fields of a record, by name.
#[derive(Debug)]
pub(crate) struct Record<'a>(Vec<(&'a [u8], Reader<'a>)>);

impl<'a> Record<'a> {
    /// Returns a reader for the value of a field. A missing field is read as nil. If the field occurs several times,
    /// its last value is used.
    pub(crate) fn field(&self, name: &str) -> Reader<'a> {
        let found = self.0.iter().rfind(|(found, _)| *found == name.as_bytes());
        found.map_or(Reader::new(NIL), |(_, value)| value.clone())
    }
}

/// Encoder that appends MessagePack values to a buffer. Writing to memory cannot fail.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) out: Vec<u8>,
}

impl Writer {
    /// Creates a writer whose output begins with the message type byte `tag`.
    pub(crate) fn with_type(tag: u8) -> Self {
        Writer { out: vec![tag] }
    }

    /// Creates a writer whose output begins with the type byte `tag` and the header of a map with `fields` entries.
    pub(crate) fn start_message(tag: u8, fields: usize) -> Self {
        let mut w = Writer::with_type(tag);
        w.write_map_len(fields);
        w
    }

    /// Writes the header of a map. The caller then writes `pairs` keys and values.
    pub(crate) fn write_map_len(&mut self, pairs: usize) {
        let _ = rmp::encode::write_map_len(&mut self.out, pairs as u32);
    }

    pub(crate) fn write_list_len(&mut self, elements: usize) {
        let _ = rmp::encode::write_array_len(&mut self.out, elements as u32);
    }

    /// Writes the header of a list. An empty list becomes nil, like an uninitialized list in Go.
    pub(crate) fn write_list_len_or_nil(&mut self, elements: usize) {
        if elements == 0 { self.out.extend_from_slice(NIL) } else { self.write_list_len(elements) }
    }

    /// Writes bytes or a string with MessagePack's old "raw" type, as HashiCorp agents do. The header is written by
    /// hand, because `rmp` would use the newer `str 8` type for some lengths.
    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) {
        let len = bytes.len();
        match u16::try_from(len) {
            Ok(short) if short < 32 => self.out.push(0xa0 | short as u8),
            Ok(long) => {
                self.out.push(0xda);
                self.out.extend_from_slice(&long.to_be_bytes());
            }
            Err(_) => {
                self.out.push(0xdb);
                self.out.extend_from_slice(&(len as u32).to_be_bytes());
            }
        }
        self.out.extend_from_slice(bytes);
    }

    /// Writes bytes. An empty slice becomes nil, as in Go.
    pub(crate) fn write_bytes_or_nil(&mut self, bytes: &[u8]) {
        if bytes.is_empty() { self.out.push(0xc0) } else { self.write_bytes(bytes) }
    }

    pub(crate) fn write_uint(&mut self, n: impl Into<u64>) {
        let _ = rmp::encode::write_uint(&mut self.out, n.into());
    }

    pub(crate) fn write_bool(&mut self, flag: bool) {
        self.out.push(if flag { 0xc3 } else { 0xc2 });
    }

    pub(crate) fn write_float(&mut self, number: f64) {
        let _ = rmp::encode::write_f64(&mut self.out, number);
    }

    /// Writes an IP address as four or sixteen bytes.
    pub(crate) fn write_ip(&mut self, ip: IpAddr) {
        match ip {
            IpAddr::V4(ip) => self.write_bytes(&ip.octets()),
            IpAddr::V6(ip) => self.write_bytes(&ip.octets()),
        }
    }

    /// Writes a map whose keys and values are strings.
    pub(crate) fn write_text_map(&mut self, texts: &BTreeMap<Text, Text>) {
        self.write_map_len(texts.len());
        texts.iter().flat_map(|(key, value)| [key, value]).for_each(|text| self.write_bytes(text.as_bytes()));
    }

    /// Writes the name of a field.
    pub(crate) fn field(&mut self, name: &str) -> &mut Self {
        self.write_bytes(name.as_bytes());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn texts_in_old_and_new_format_are_read() {
        for bytes in [
            &[0xa2, b'h', b'i'][..],
            &[0xd9, 2, b'h', b'i'],
            &[0xda, 0, 2, b'h', b'i'],
            &[0xdb, 0, 0, 0, 2, b'h', b'i'],
            &[0xc4, 2, b'h', b'i'],
            &[0xc5, 0, 2, b'h', b'i'],
            &[0xc6, 0, 0, 0, 2, b'h', b'i'],
        ] {
            assert_eq!(Reader::new(bytes).read_bytes(), Ok(&b"hi"[..]));
            assert_eq!(Reader::new(&bytes[..bytes.len() - 1]).read_bytes(), Err(DecodeError::UnexpectedEnd));
        }
        assert_eq!(Reader::new(&[0xc0]).read_bytes(), Ok(&[][..]));
        assert_eq!(Reader::new(&[5]).read_bytes(), Err(DecodeError::UnexpectedType("text")));
    }

    #[test]
    fn unsigned_numbers_of_every_width_are_read_and_negative_ones_rejected() {
        let read = |bytes: &[u8]| Reader::new(bytes).read_int::<u64>();
        assert_eq!(read(&[0xd0, 5]), Ok(5));
        assert_eq!(read(&[0xd1, 0, 5]), Ok(5));
        assert_eq!(read(&[0xd2, 0, 0, 0, 5]), Ok(5));
        assert_eq!(read(&[0xd3, 0, 0, 0, 0, 0, 0, 0, 5]), Ok(5));
        assert_eq!(read(&[0xd3, 0x80, 0, 0, 0, 0, 0, 0, 5]), Err(DecodeError::OutOfRange("a number")));
        assert_eq!(read(&[0xd0, 0xff]), Err(DecodeError::OutOfRange("a number")));
        assert_eq!(read(&[0xff]), Err(DecodeError::OutOfRange("a number")));
        assert_eq!(read(&[0xcb, 0, 0, 0, 0, 0, 0, 0, 0]), Err(DecodeError::UnexpectedType("number")));
        assert_eq!(Reader::new(&[0xcd, 1, 0]).read_int::<u8>(), Err(DecodeError::OutOfRange("a number")));
    }

    #[test]
    fn signed_and_floating_numbers_are_read() {
        let signed = |bytes: &[u8]| Reader::new(bytes).read_int::<i64>();
        for (n, bytes) in [
            (5, &[5][..]),
            (-1, &[0xff]),
            (-32, &[0xe0]),
            (-128, &[0xd0, 0x80]),
            (200, &[0xcc, 200]),
            (-2, &[0xd1, 0xff, 0xfe]),
            (-2, &[0xd2, 0xff, 0xff, 0xff, 0xfe]),
            (i64::MIN, &[0xd3, 0x80, 0, 0, 0, 0, 0, 0, 0]),
            (i64::MAX, &[0xcf, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
            (0, &[0xc0]),
        ] {
            assert_eq!(signed(bytes), Ok(n), "{bytes:x?}");
        }
        assert_eq!(signed(&[0xcf, 0x80, 0, 0, 0, 0, 0, 0, 0]), Err(DecodeError::OutOfRange("a number")));
        assert_eq!(signed(&[0xd1, 0]), Err(DecodeError::UnexpectedEnd));
        assert_eq!(Reader::new(&[0xca, 0x3f, 0x80, 0, 0]).read_float(), Ok(1.0));
        assert_eq!(Reader::new(&[0xcb, 0xbf, 0xf0, 0, 0, 0, 0, 0, 0]).read_float(), Ok(-1.0));
        assert_eq!(Reader::new(&[0xff]).read_float(), Ok(-1.0));
        assert_eq!(Reader::new(&[0xa0]).read_float(), Err(DecodeError::UnexpectedType("number")));
    }

    #[test]
    fn deeply_nested_values_are_skipped_without_recursion() {
        let mut deep = vec![0x91; 1 << 20];
        assert_eq!(Reader::new(&deep).skip_value(), Err(DecodeError::UnexpectedEnd));
        deep.push(0xc0);
        let mut reader = Reader::new(&deep);
        assert_eq!(reader.skip_value(), Ok(()));
        assert!(reader.remaining_input().is_empty());
        // Nested lists whose headers announce four billion elements each.
        let announced = [0xdd, 0xff, 0xff, 0xff, 0xff].repeat(100);
        assert_eq!(Reader::new(&announced).skip_value(), Err(DecodeError::UnexpectedEnd));
    }

    proptest! {
        #[test]
        fn numbers_and_bytes_round_trip(n in any::<u64>(), byte in any::<u8>(), length in 0usize..70_000) {
            let bytes = vec![byte; length];
            let mut writer = Writer::default();
            writer.write_uint(n);
            writer.write_bytes_or_nil(&bytes);
            writer.write_bool(true);
            let mut reader = Reader::new(&writer.out);
            let mut skipped = reader.clone();
            prop_assert_eq!(reader.read_int(), Ok(n));
            prop_assert_eq!(reader.read_bytes(), Ok(&bytes[..]));
            prop_assert_eq!(reader.read_bool(), Ok(true));
            prop_assert!(reader.remaining_input().is_empty());
            for _ in 0..3 {
                prop_assert_eq!(skipped.skip_value(), Ok(()));
            }
            prop_assert!(skipped.remaining_input().is_empty());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = Reader::new(&bytes).skip_value();
            let _ = Reader::new(&bytes).read_record().and_then(|record| record.field("").read_int::<u64>());
        }
    }
}
