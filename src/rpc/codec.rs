//! Encoding and decoding of the records of the RPC protocol.
//!
//! Records are encoded as by HashiCorp's agent: as maps with string keys in alphabetical order, text as `str`
//! (including `str8`), and byte strings as `bin`. Like HashiCorp's decoder, this decoder accepts other forms as well:
//! text and byte strings as raw, `str`, `bin` or a list of numbers; nil for any value; 0 and 1 for booleans; fields in
//! any order; a list instead of a record, and a map instead of a list. Unknown fields are ignored, and missing fields
//! are empty. `wire/frame.rs` finds the end of a value before it is decoded here.

use crate::model::Text;
use crate::wire::msgpack::{DecodeError, Reader};
use std::collections::BTreeMap;

/// Error that explains why a value is not the expected record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RecordError(pub String);

/// Value that can be encoded: a field of a record, a record, or the body of a request or reply.
pub(crate) trait Field: Sized {
    /// Whether the value is transmitted at all. False for requests and replies without a body.
    const PRESENT: bool = true;
    /// Names of the fields if the value is a record, in alphabetical order.
    const NAMES: &[&str] = &[];
    /// MessagePack type of a scalar value. Used only by the protocol compatibility test.
    #[cfg(test)]
    const KIND: &str = "";

    /// Decodes the value. Nil is decoded as an empty value.
    fn read(r: &mut Reader) -> Result<Self, DecodeError>;

    fn write(&self, out: &mut Vec<u8>);

    /// Appends a description of the encoding to `lines`, with one line for each nested value.
    #[cfg(test)]
    fn describe_encoding(at: &str, lines: &mut Vec<String>) {
        lines.push(format!("{at} {}", Self::KIND));
    }
}

/// Empty body, for commands whose reply consists only of a header.
impl Field for () {
    const PRESENT: bool = false;

    fn read(_: &mut Reader) -> Result<(), DecodeError> {
        Ok(())
    }

    fn write(&self, _: &mut Vec<u8>) {}

    #[cfg(test)]
    fn describe_encoding(_: &str, _: &mut Vec<String>) {}
}

/// Encodes a value.
pub(crate) fn encode<T: Field>(value: &T) -> Vec<u8> {
    /// Initial buffer capacity in bytes, large enough for most records.
    const USUAL_LEN: usize = 128;
    let mut out = Vec::with_capacity(USUAL_LEN);
    value.write(&mut out);
    out
}

/// Decodes a value.
pub(crate) fn decode<T: Field>(bytes: &[u8]) -> Result<T, RecordError> {
    T::read(&mut Reader::new(bytes)).map_err(|error| RecordError(error.to_string()))
}

// The following functions ignore errors from `rmp`, because writing to a `Vec` cannot fail. The casts to `u32` are
// safe, because no value reaches 4 GiB.

pub(super) fn write_str(out: &mut Vec<u8>, bytes: &[u8]) {
    // A list of members consists mostly of short strings, for which `rmp` is slow in the build for size.
    match bytes.len() {
        len @ ..32 => out.push(0xa0 | len as u8),
        len => drop(rmp::encode::write_str_len(out, len as u32)),
    }
    out.extend_from_slice(bytes);
}

pub(super) fn write_map_head(out: &mut Vec<u8>, pairs: usize) {
    let _ = rmp::encode::write_map_len(out, pairs as u32);
}

pub(super) fn write_list_head(out: &mut Vec<u8>, items: usize) {
    let _ = rmp::encode::write_array_len(out, items as u32);
}

impl Field for bool {
    #[cfg(test)]
    const KIND: &str = "bool";

    fn read(r: &mut Reader) -> Result<bool, DecodeError> {
        r.read_bool()
    }

    fn write(&self, out: &mut Vec<u8>) {
        let _ = rmp::encode::write_bool(out, *self);
    }
}

macro_rules! number {
    ($($type:ty: $write:ident as $wide:ty;)*) => { $(
        impl Field for $type {
            #[cfg(test)]
            const KIND: &str = "int";

            fn read(r: &mut Reader) -> Result<$type, DecodeError> {
                r.read_int()
            }

            fn write(&self, out: &mut Vec<u8>) {
                let _ = rmp::encode::$write(out, <$wide>::from(*self));
            }
        }
    )* };
}

number! {
    u8: write_uint as u64;
    u16: write_uint as u64;
    u32: write_uint as u64;
    u64: write_uint as u64;
    i32: write_sint as i64;
    i64: write_sint as i64;
}

impl Field for f64 {
    #[cfg(test)]
    const KIND: &str = "float";

    fn read(r: &mut Reader) -> Result<f64, DecodeError> {
        r.read_float()
    }

    fn write(&self, out: &mut Vec<u8>) {
        let _ = rmp::encode::write_f64(out, *self);
    }
}

impl Field for Text {
    #[cfg(test)]
    const KIND: &str = "str";

    fn read(r: &mut Reader) -> Result<Text, DecodeError> {
        Vec::read(r).map(|bytes: Vec<u8>| Text::from(bytes))
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_str(out, self.as_bytes());
    }
}

/// Text that is expected to be UTF-8, such as the name of a command. The decoder replaces invalid bytes.
impl Field for String {
    #[cfg(test)]
    const KIND: &str = "str";

    fn read(r: &mut Reader) -> Result<String, DecodeError> {
        Vec::read(r).map(String::from_utf8_lossy_owned)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_str(out, self.as_bytes());
    }
}

/// Byte strings.
///
/// An empty byte string is encoded with length 0, never as nil. Some Go clients panic on nil, whereas all clients
/// accept an empty byte string. HashiCorp's agent differs: it sends nil for a missing payload, and before version 0.10
/// also for an empty one.
impl Field for Vec<u8> {
    #[cfg(test)]
    const KIND: &str = "bin";

    fn read(r: &mut Reader) -> Result<Vec<u8>, DecodeError> {
        if r.is_next_a_list() {
            (0..r.read_list_len()?).map(|_| r.read_int()).collect()
        } else {
            r.read_bytes().map(<[u8]>::to_vec)
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let _ = rmp::encode::write_bin(out, self);
    }
}

/// Value that can be an item of a list. `u8` is not an [`Item`], because a list of bytes is a byte string.
pub(crate) trait Item: Field {}

impl Item for f64 {}
impl Item for u32 {}
impl Item for Text {}

impl<T: Item> Field for Vec<T> {
    /// Decodes a list. Memory is not reserved in advance, because the length in the header cannot be trusted.
    fn read(r: &mut Reader) -> Result<Vec<T>, DecodeError> {
        (0..r.read_list_len()?).map(|_| T::read(r)).collect()
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_list_head(out, self.len());
        self.iter().for_each(|item| item.write(out));
    }

    #[cfg(test)]
    fn describe_encoding(at: &str, lines: &mut Vec<String>) {
        T::describe_encoding(&format!("{at}[]"), lines);
    }
}

impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        let mut map = BTreeMap::new();
        for _ in 0..r.read_map_len()? {
            map.insert(K::read(r)?, V::read(r)?);
        }
        Ok(map)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_map_head(out, self.len());
        for (key, value) in self {
            key.write(out);
            value.write(out);
        }
    }

    #[cfg(test)]
    fn describe_encoding(at: &str, lines: &mut Vec<String>) {
        V::describe_encoding(&format!("{at}.*"), lines);
    }
}

/// Optional value. `None` is encoded as nil.
impl<T: Field> Field for Option<T> {
    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        if r.skip_nil() { Ok(None) } else { T::read(r).map(Some) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(out),
            None => out.push(rmp::Marker::Null.to_u8()),
        }
    }

    #[cfg(test)]
    fn describe_encoding(at: &str, lines: &mut Vec<String>) {
        T::describe_encoding(at, lines);
    }
}

/// Function that reads the value of the field with the given name. Returns false if the record has no such field.
type ReadField<'f> = dyn FnMut(&str, &mut Reader) -> Result<bool, DecodeError> + 'f;

/// Reads a record field by field. A client may send a record as a list instead of a map. For this case, `listed` gives
/// the field names in list order, which is the order of the struct in HashiCorp's Go code.
pub(super) fn read_record(r: &mut Reader, listed: &[&str], field: &mut ReadField) -> Result<(), DecodeError> {
    if r.is_next_a_list() {
        let len = r.read_list_len()?;
        // The client has sent the record as a list, but this record type defines no field order. Reject the request.
        // Skipping the items instead would run it with all its options silently ignored.
        if listed.is_empty() && len > 0 {
            return Err(DecodeError::UnexpectedType("map"));
        }
        for at in 0..len {
            match listed.get(at) {
                Some(name) if field(name, r)? => {}
                _ => r.skip_value()?,
            }
        }
        return Ok(());
    }
    for _ in 0..r.read_map_len()? {
        let name = str::from_utf8(r.read_bytes()?).unwrap_or_default();
        if !field(name, r)? {
            r.skip_value()?;
        }
    }
    Ok(())
}

pub(super) fn write_field<T: Field>(name: &str, value: &T, out: &mut Vec<u8>) {
    write_str(out, name.as_bytes());
    value.write(out);
}

/// Declares a record type. List the fields in alphabetical order, each preceded by its name on the wire. For requests
/// that clients may send as a list instead of a map, `listed` gives the field order of HashiCorp's Go struct. A record
/// without fields is a request without a body.
macro_rules! record {
    (
        $(#[$doc:meta])* $vis:vis $name:ident { $($(#[$field_doc:meta])* $wire:literal $field:ident : $type:ty),* $(,)? }
        $(listed $($listed:literal)*)?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        $vis struct $name { $($(#[$field_doc])* pub $field: $type),* }

        impl crate::rpc::codec::Field for $name {
            const NAMES: &[&str] = &[$($wire),*];

            fn read(r: &mut crate::wire::msgpack::Reader) -> Result<Self, crate::wire::msgpack::DecodeError> {
                let mut record = $name::default();
                crate::rpc::codec::read_record(r, &[$($($listed),*)?], &mut |name, r| {
                    match name {
                        $( $wire => {
                            let value = crate::rpc::codec::Field::read(r);
                            record.$field = value.map_err(|error| error.in_field($wire))?;
                        } )*
                        _ => return Ok(false),
                    }
                    Ok(true)
                })?;
                Ok(record)
            }

            fn write(&self, out: &mut Vec<u8>) {
                crate::rpc::codec::write_map_head(out, Self::NAMES.len());
                $( crate::rpc::codec::write_field($wire, &self.$field, out); )*
            }

            #[cfg(test)]
            fn describe_encoding(at: &str, lines: &mut Vec<String>) {
                $( lines.push(format!("{at} or a list: {}", [$($listed),*].join(" "))); )?
                $( <$type as crate::rpc::codec::Field>::describe_encoding(&format!("{at}.{}", $wire), lines); )*
            }
        }
    };
    ($(#[$doc:meta])* $vis:vis $name:ident;) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq)]
        $vis struct $name;

        impl crate::rpc::codec::Field for $name {
            const PRESENT: bool = false;

            fn read(_: &mut crate::wire::msgpack::Reader) -> Result<Self, crate::wire::msgpack::DecodeError> {
                Ok($name)
            }

            fn write(&self, _: &mut Vec<u8>) {}

            #[cfg(test)]
            fn describe_encoding(_: &str, _: &mut Vec<String>) {}
        }
    };
}
pub(super) use record;
