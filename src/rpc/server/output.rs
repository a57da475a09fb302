//! Send buffer of a connection.

use super::member_list::MemberList;
use crate::rpc::codec::Field;
use crate::rpc::record::ReplyHeader;

/// Number of bytes of a member list that are encoded ahead of what the client has read.
const PIECE: usize = 64 * 1024;
/// Maximum capacity that an empty buffer keeps, in bytes.
const MAX_IDLE_CAPACITY: usize = 16 * 1024;

/// Send buffer of an RPC connection. Replies and records are added whole, but the socket may accept them in pieces.
#[derive(Debug, Default)]
pub(super) struct Output {
    bytes: Vec<u8>,
    /// Number of bytes at the start of `bytes` that have already been sent.
    num_sent: usize,
    /// Member list that is being sent, and the output that is queued behind it.
    list: Option<(MemberList, Vec<u8>)>,
}

impl Output {
    /// Returns the bytes that are ready to be sent. This excludes the part of a member list that has not been encoded
    /// yet, and all output that is queued behind the list.
    pub(super) fn unsent_bytes(&self) -> &[u8] {
        self.bytes.get(self.num_sent..).unwrap_or_default()
    }

    /// Returns the number of unsent bytes, without the part of a member list that has not been encoded yet.
    pub(super) fn num_unsent_bytes(&self) -> usize {
        self.unsent_bytes().len() + self.list.as_ref().map_or(0, |(_, following)| following.len())
    }

    /// Returns the allocated capacity of the buffers, in bytes.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.bytes.capacity() + self.list.as_ref().map_or(0, |(_, following)| following.capacity())
    }

    pub(super) fn is_sending_member_list(&self) -> bool {
        self.list.is_some()
    }

    /// Removes `count` bytes that the socket has accepted.
    pub(super) fn consume(&mut self, count: usize) {
        self.num_sent += count.min(self.bytes.len() - self.num_sent);
        if self.num_sent == self.bytes.len() {
            self.num_sent = 0;
            self.bytes.clear();
            self.bytes.shrink_to(MAX_IDLE_CAPACITY);
        } else if self.num_sent > self.bytes.len() / 2 {
            // Removing the sent bytes shifts all unsent bytes to the front, which is costly. Do it only when more than
            // half of the buffer has been sent. On average, each byte is then moved at most once.
            self.bytes.drain(..self.num_sent);
            self.num_sent = 0;
        }
        self.encode_more_members();
    }

    /// Encodes the next part of the member list if fewer than half of [`PIECE`] bytes are unsent.
    fn encode_more_members(&mut self) {
        if self.unsent_bytes().len() < PIECE / 2
            && let Some((list, following)) = &mut self.list
            && !list.encode_next_part(&mut self.bytes, self.num_sent + PIECE)
        {
            self.bytes.append(following);
            self.list = None;
        }
    }

    /// Appends a reply header, followed by the already encoded `body` if there is one.
    pub(super) fn push(&mut self, seq: u64, error: &str, body: Option<&[u8]>) {
        let bytes = self.list.as_mut().map_or(&mut self.bytes, |(_, following)| following);
        ReplyHeader { error: error.to_string(), seq }.write(bytes);
        bytes.extend_from_slice(body.unwrap_or_default());
    }

    /// Appends a header and a member list, which is encoded while the client reads. Must not be called while another
    /// list is being sent.
    pub(super) fn push_member_list(&mut self, seq: u64, list: MemberList) {
        self.push(seq, "", None);
        self.list = Some((list, Vec::new()));
        self.encode_more_members();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::server::member_list::ListBudget;
    use crate::rpc::server::member_list::tests::{members, now};

    #[test]
    fn bytes_are_sent_in_order_in_steps_of_any_size() {
        for step in 1..40 {
            let mut output = Output::default();
            let mut all = Vec::new();
            let mut seen = Vec::new();
            for seq in 0..20 {
                output.push(seq, "", Some(b"\x81\xa1k\xa1v"));
                ReplyHeader { error: String::new(), seq }.write(&mut all);
                all.extend_from_slice(b"\x81\xa1k\xa1v");
                let n = step.min(output.unsent_bytes().len());
                seen.extend_from_slice(&output.unsent_bytes()[..n]);
                output.consume(n);
            }
            seen.extend_from_slice(output.unsent_bytes());
            output.consume(usize::MAX);
            assert!(output.unsent_bytes().is_empty());
            assert_eq!(seen, all);
        }
    }

    #[test]
    fn list_is_encoded_while_client_reads_and_later_data_follows() {
        let list = || MemberList::new(members(20_000), now(), &ListBudget::default()).unwrap();
        let mut whole = Vec::new();
        assert!(!list().encode_next_part(&mut whole, usize::MAX));
        for step in [1_000, 50_000, usize::MAX] {
            let mut output = Output::default();
            output.push(1, "", None);
            output.push_member_list(2, list());
            output.push(3, "", Some(b"\xa1x"));
            output.push(4, "", None);
            assert!(output.is_sending_member_list());
            let mut read = Vec::new();
            while !output.unsent_bytes().is_empty() {
                assert!(output.num_unsent_bytes() < PIECE + 1_000, "{}", output.num_unsent_bytes());
                let count = step.min(output.unsent_bytes().len());
                read.extend_from_slice(&output.unsent_bytes()[..count]);
                output.consume(count);
            }
            assert!(!output.is_sending_member_list());
            assert!(read.windows(whole.len()).any(|part| part == whole), "the list is not interrupted");
            assert!(read.ends_with(b"\xa5Error\xa0\xa3Seq\x04"), "{:x?}", &read[read.len() - 20..]);
        }
    }
}
