//! Encoder for replies. It adds whole records while they fit into the size that the client accepts.

use super::query::{HEADER_LEN, Header, OPCODE, OPT, Query, REPLY_FLAG};
use crate::telemetry::counters;

/// Class of all records: the Internet.
pub(super) const CLASS_IN: u16 = 1;
/// Maximum size of a UDP reply to a client that supports EDNS, in bytes. It is enough for about a hundred SRV records
/// with their addresses. Most clients request a smaller size, to avoid IP fragmentation.
pub(super) const MAX_UDP_LEN: u16 = 8192;
/// Size of a record without its owner name and its data, in bytes.
const RECORD_HEADER_LEN: usize = 10;
/// Size of the OPT record of a reply, in bytes.
const OPT_LEN: usize = 1 + RECORD_HEADER_LEN;

// Flags of the header.
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
const RECURSION_DESIRED: u16 = 0x0100;
/// EDNS flag that a reply has to copy from the query, even if the reply has no signatures (RFC 3225).
const DNSSEC_OK: u16 = 0x8000;

/// Response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    NoError = 0,
    FormatError = 1,
    ServerFailure = 2,
    NoSuchName = 3,
    NotImplemented = 4,
    Refused = 5,
    BadVersion = 16,
}

/// Section of a reply. Records have to be added in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Answer,
    Authority,
    Additional,
}

pub(super) struct Reply<'a> {
    bytes: &'a mut Vec<u8>,
    header: Header,
    has_query: bool,
    /// Maximum size of the reply without the OPT record, in bytes.
    limit: usize,
    ttl: u32,
    /// Number of records in each section.
    counts: [u16; 3],
    is_truncated: bool,
}

/// Returns a compression pointer to this position in the message, or `None` if the position exceeds 14 bits.
pub(super) fn compression_pointer(position: usize) -> Option<[u8; 2]> {
    (position < 0x4000).then(|| (0xc000 | position as u16).to_be_bytes())
}

impl<'a> Reply<'a> {
    /// Begins a reply of at most `limit` bytes in the buffer `bytes`, discarding its previous content.
    pub(super) fn new(
        bytes: &'a mut Vec<u8>,
        header: Header,
        query: Option<&Query<'_>>,
        limit: usize,
        ttl: u32,
    ) -> Reply<'a> {
        bytes.clear();
        bytes.extend_from_slice(&[0; HEADER_LEN]);
        bytes.extend_from_slice(query.map_or(&[], |query| query.section));
        let limit = limit - if header.edns.is_some() { OPT_LEN } else { 0 };
        Reply { bytes, header, has_query: query.is_some(), limit, ttl, counts: [0; 3], is_truncated: false }
    }

    /// Returns how many answers with this many bytes of data still fit.
    pub(super) fn room_for_answers(&self, data_len: usize) -> usize {
        (self.limit - self.bytes.len()) / (2 + RECORD_HEADER_LEN + data_len)
    }

    pub(super) fn has_answers(&self) -> bool {
        self.counts[Section::Answer as usize] > 0
    }

    /// Adds an answer for the name of the query. Returns the position of its data, or `None` if it does not fit.
    pub(super) fn add_answer(&mut self, record_type: u16, data: &[&[u8]]) -> Option<usize> {
        self.add_record(Section::Answer, &compression_pointer(HEADER_LEN)?, record_type, data)
    }

    /// Adds a record. Returns the position of its data, or `None` if it does not fit. The reply is marked as truncated
    /// only if an answer does not fit, because clients can query additional records separately.
    pub(super) fn add_record(
        &mut self,
        section: Section,
        owner: &[u8],
        record_type: u16,
        data: &[&[u8]],
    ) -> Option<usize> {
        let data_len: usize = data.iter().map(|part| part.len()).sum();
        let position = self.bytes.len() + owner.len() + RECORD_HEADER_LEN;
        if position + data_len > self.limit {
            self.is_truncated |= section == Section::Answer;
            return None;
        }
        let [t0, t1] = record_type.to_be_bytes();
        let [c0, c1] = CLASS_IN.to_be_bytes();
        let [s0, s1, s2, s3] = self.ttl.to_be_bytes();
        let [l0, l1] = (data_len as u16).to_be_bytes();
        self.bytes.extend_from_slice(owner);
        self.bytes.extend_from_slice(&[t0, t1, c0, c1, s0, s1, s2, s3, l0, l1]);
        data.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.counts[section as usize] += 1;
        Some(position)
    }

    /// Completes the reply, and counts it in the metrics.
    pub(super) fn finish(self, code: Code) {
        // The AD, CD and Z flags are not copied from the query, because nginx drops replies that have them set.
        let mut flags = REPLY_FLAG | self.header.flags & (OPCODE | RECURSION_DESIRED) | code as u16 & 0xf;
        match code {
            Code::NoError | Code::NoSuchName => flags |= AUTHORITATIVE,
            Code::ServerFailure => counters::DNS_FAILED.inc(),
            Code::Refused | Code::NotImplemented | Code::BadVersion => counters::DNS_REFUSED.inc(),
            Code::FormatError => counters::DNS_MALFORMED.inc(),
        }
        if self.is_truncated {
            flags |= TRUNCATED;
            counters::DNS_TRUNCATED.inc();
        }
        let [answers, authorities, mut additionals] = self.counts;
        if let Some(edns) = self.header.edns {
            let fields = [OPT, MAX_UDP_LEN, (code as u16 >> 4) << 8, edns.flags & DNSSEC_OK, 0];
            self.bytes.push(0);
            self.bytes.extend_from_slice(fields.map(u16::to_be_bytes).as_flattened());
            additionals += 1;
        }
        let fields = [self.header.id, flags, self.has_query.into(), answers, authorities, additionals];
        self.bytes[..HEADER_LEN].copy_from_slice(fields.map(u16::to_be_bytes).as_flattened());
    }
}
