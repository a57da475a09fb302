//! Parser for DNS queries (RFC 1035) with EDNS (RFC 6891). It allocates nothing, follows no compression pointers, and
//! reads each byte at most once.

use super::name::{MAX_LABEL_LEN, MAX_NAME_LEN};

/// Size of the header of a message, in bytes.
pub(super) const HEADER_LEN: usize = 12;
/// Bit in the flags of the header that marks a reply.
pub(super) const REPLY_FLAG: u16 = 0x8000;
/// Bits in the flags of the header that contain the operation. They are zero in an ordinary query.
pub(super) const OPCODE: u16 = 0x7800;
/// Type of the record that contains the parameters of EDNS.
pub(super) const OPT: u16 = 41;

/// Header of a query.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub id: u16,
    pub flags: u16,
    /// EDNS parameters from the first OPT record. They are kept even if the query is invalid, because a client stops
    /// using EDNS if the error reply has no OPT record (RFC 6891 §7).
    pub edns: Option<Edns>,
}

/// Body of a query that asks for exactly one name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query<'a> {
    /// Question section (name, type and class), exactly as the client has sent it.
    pub section: &'a [u8],
    /// Name as the client has spelled it, without the final empty label.
    pub name: &'a [u8],
    pub record_type: u16,
    pub class: u16,
}

/// Parameters of the OPT record. Its options are ignored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edns {
    /// Maximum size of a UDP reply, in bytes.
    pub size: u16,
    pub version: u8,
    pub flags: u16,
}

/// Parses a query into its header and its body. The body is `None` if it is invalid. Returns `None` if the message must
/// be dropped, because it is too short or is itself a reply. If servers answered replies, two of them could send each
/// other errors forever.
pub(super) fn parse(message: &[u8]) -> Option<(Header, Option<Query<'_>>)> {
    let mut reader = Reader(message);
    let mut header = Header { id: reader.read_u16()?, flags: reader.read_u16()?, edns: None };
    let counts = [reader.read_u16()?, reader.read_u16()?, reader.read_u16()?, reader.read_u16()?];
    let query = reader.read_body(counts, &mut header.edns);
    (header.flags & REPLY_FLAG == 0).then_some((header, query))
}

/// Bytes that have not been read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn read_body(
        mut self,
        [names, answers, authorities, additionals]: [u16; 4],
        edns: &mut Option<Edns>,
    ) -> Option<Query<'a>> {
        let mut query = None;
        for _ in 0..names {
            let start = self.0;
            let is_compressed = self.skip_name()?;
            let name = &start[..start.len() - self.0.len() - 1];
            let record_type = self.read_u16()?;
            let class = self.read_u16()?;
            let section = &start[..start.len() - self.0.len()];
            // The first name cannot be compressed, because there is no earlier name to point to.
            let is_valid = names == 1 && !is_compressed && name.len() <= MAX_NAME_LEN;
            query = is_valid.then_some(Query { section, name, record_type, class });
        }
        let first_additional = u32::from(answers) + u32::from(authorities);
        for number in 0..first_additional + u32::from(additionals) {
            let is_root = self.0.first() == Some(&0);
            self.skip_name()?;
            let [kind, size, version, flags, length] =
                [self.read_u16()?, self.read_u16()?, self.read_u16()?, self.read_u16()?, self.read_u16()?];
            if kind == OPT {
                query.take_if(|_| edns.is_some() || !is_root || number < first_additional);
                edns.get_or_insert(Edns { size, version: version as u8, flags });
            }
            self.read_bytes(length.into())?;
        }
        query
    }

    /// Skips a name, and returns whether it ends with a compression pointer.
    fn skip_name(&mut self) -> Option<bool> {
        loop {
            match usize::from(self.read_bytes(1)?[0]) {
                0 => return Some(false),
                length @ ..=MAX_LABEL_LEN => self.read_bytes(length)?,
                0xc0.. => return self.read_bytes(1).map(|_| true),
                _ => return None,
            };
        }
    }

    fn read_u16(&mut self) -> Option<u16> {
        self.read_bytes(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    fn read_bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }
}
