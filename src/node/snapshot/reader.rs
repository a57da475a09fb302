//! Parser for whole snapshot files.
//!
//! Parsing never fails. Invalid lines are skipped and counted, and so is an incomplete last line, which a crash can
//! leave behind. A file with unrecognized lines is treated as a snapshot only if at least one of its lines is specific
//! to the snapshot format.

use super::comment;
use super::field::InvalidLine;
use super::line::MAX_LINE_BYTES;
use super::member_lines;
use super::member_parser::MemberParser;
use super::state::SnapshotState;
use super::unhandled;
use super::unhandled_parser::UnhandledParser;
use super::waiting_lines::{self, WaitingParser};

/// Prefixes of lines that occur only in snapshots.
const UNIQUE_PREFIXES: [&str; 5] =
    ["alive: ", "not-alive: ", "event-clock: ", "query-clock: ", "coordinate: "];
/// Prefixes of snapshot lines that also occur in other files, such as settings and word lists.
const COMMON_PREFIXES: [&str; 2] = ["clock: ", "leave"];

/// Incremental parser for a snapshot file. The result does not depend on the size of the chunks.
#[derive(Debug, Default)]
pub struct SnapshotReader {
    state: SnapshotState,
    /// Line that is being read. At most [`MAX_LINE_BYTES`] + 1 bytes are kept, which is enough to detect that a line is
    /// too long.
    line: Vec<u8>,
    members: MemberParser,
    waiting: WaitingParser,
    unhandled: UnhandledParser,
    read: u64,
    /// Size of the complete lines, in bytes.
    length: u64,
    skipped: usize,
    /// Whether the file has a line that occurs only in snapshots.
    is_unique: bool,
    /// Whether the file has a line that never occurs in snapshots.
    has_others: bool,
}

/// Result of reading a snapshot file.
#[derive(Debug)]
pub struct ReplayedSnapshot {
    /// State that results from all valid lines.
    pub state: SnapshotState,
    /// Number of skipped lines, including an incomplete last one.
    pub skipped: usize,
    /// Length of the file up to the end of its last complete line, in bytes. Truncate the file to this length before
    /// appending. Otherwise new text would be joined to the incomplete line, and could corrupt its value.
    pub length: u64,
    /// Whether the file ends with an incomplete line.
    pub is_torn: bool,
    /// Whether the file is a snapshot, possibly a damaged or empty one. If not, the configured path belongs to another
    /// file, which must not be overwritten.
    pub is_snapshot: bool,
}

impl SnapshotReader {
    /// Creates a parser. If `rejoin` is true, the parser ignores `leave` lines.
    pub fn new(rejoin: bool) -> SnapshotReader {
        SnapshotReader { state: SnapshotState::new(rejoin), ..SnapshotReader::default() }
    }

    /// Parses the next bytes of the file.
    pub fn push(&mut self, bytes: &[u8]) {
        for chunk in bytes.split_inclusive(|b| *b == b'\n') {
            self.read += chunk.len() as u64;
            let (text, ends) = match chunk {
                [text @ .., b'\n'] => (text, true),
                text => (text, false),
            };
            let room = MAX_LINE_BYTES + 1 - self.line.len();
            self.line.extend_from_slice(&text[..text.len().min(room)]);
            if ends {
                self.finish_line();
            }
        }
    }

    fn finish_line(&mut self) {
        self.classify_line(false);
        // Text editors may have added a byte order mark.
        let line = self.line.trim_prefix(b"\xef\xbb\xbf");
        let is_valid = match self.members.parse(line) {
            _ if self.line.len() > MAX_LINE_BYTES => false,
            Ok(Some(line)) => self.state.replay_line(line),
            Ok(None) => {
                let comment = line.trim_ascii_end();
                self.waiting.replay_comment(comment, &mut self.state.waiting).is_ok()
                    && self.unhandled.replay_comment(comment, &mut self.state.unhandled).is_ok()
            }
            Err(InvalidLine) => false,
        };
        if !is_valid {
            self.skipped += 1;
        }
        self.length = self.read;
        self.line.clear();
    }

    /// Checks whether the current line suggests that the file is a snapshot, or some other kind of file. Lines with
    /// only white space or null bytes are ignored, because a power failure can leave them in any file.
    fn classify_line(&mut self, is_torn: bool) {
        let line = self.line.trim_prefix(b"\xef\xbb\xbf");
        let begins =
            |key: &&str| line.starts_with(key.as_bytes()) || is_torn && key.as_bytes().starts_with(line);
        let is_unique = UNIQUE_PREFIXES.iter().any(begins);
        let is_blank = line.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace());
        self.is_unique |= is_unique && !is_blank;
        let comments = comment::PREFIXES
            .iter()
            .chain(&member_lines::PREFIXES)
            .chain(&waiting_lines::PREFIXES)
            .chain(&unhandled::PREFIXES);
        let is_common = COMMON_PREFIXES.iter().chain(comments).any(begins);
        self.has_others |= !is_unique && !is_blank && !is_common;
    }

    pub fn finish(mut self) -> ReplayedSnapshot {
        self.classify_line(true);
        self.state.finish_replay();
        self.skipped += self.waiting.finish();
        let is_torn = self.length < self.read;
        ReplayedSnapshot {
            state: self.state,
            skipped: if is_torn { self.skipped + 1 } else { self.skipped },
            length: self.length,
            is_torn,
            is_snapshot: self.is_unique || !self.has_others,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::{ClockKind, Line};
    use super::*;
    use crate::model::{LamportTime, NodeName, is_unicast};
    use proptest::prelude::*;
    use std::net::SocketAddr;

    fn read(bytes: &[u8], rejoin: bool) -> ReplayedSnapshot {
        let mut reader = SnapshotReader::new(rejoin);
        reader.push(bytes);
        reader.finish()
    }

    fn alive(snapshot: &ReplayedSnapshot) -> Vec<String> {
        snapshot.state.alive_members().map(|(name, addr)| format!("{name} {addr}")).collect()
    }

    fn clocks(snapshot: &ReplayedSnapshot) -> [u64; 3] {
        let clocks = snapshot.state.clocks();
        [clocks.member.0, clocks.event.0, clocks.query.0]
    }

    #[test]
    fn file_written_by_serf_is_read() {
        let file =
            b"# a comment\nalive: a 10.0.0.1:7946\nalive: b c  10.0.0.2:7946\nalive: v6 [fd00::1]:7946\n\
            alive: m [::ffff:10.0.0.9]:1\nclock: 5\ncoordinate: {}\nevent-clock: 100\nquery-clock: 7\n\
            not-alive: a\nclock: 6\nevent-clock: 99\n";
        let snapshot = read(file, false);
        assert_eq!(alive(&snapshot), ["b c  10.0.0.2:7946", "m 10.0.0.9:1", "v6 [fd00::1]:7946"]);
        // The last line of each kind counts, as in Serf.
        assert_eq!(clocks(&snapshot), [6, 99, 7]);
        assert_eq!((snapshot.skipped, snapshot.length), (0, file.len() as u64));
    }

    #[test]
    fn leave_discards_earlier_lines_unless_rejoin_is_set() {
        let file = b"alive: a 10.0.0.1:7946\nclock: 5\nevent-clock: 9\nleave\nclock: 7\n";
        let left = read(file, false);
        assert_eq!((alive(&left), clocks(&left)), (vec![], [7, 0, 0]));
        let rejoins = read(file, true);
        assert_eq!((alive(&rejoins), clocks(&rejoins)), (vec!["a 10.0.0.1:7946".to_string()], [7, 9, 0]));
    }

    #[test]
    fn invalid_lines_are_skipped_and_counted() {
        let long = format!("alive: {} 10.0.0.1:1", "x".repeat(MAX_LINE_BYTES));
        let lines = [
            "",
            "Leave",
            "alive:",
            "alive: a",
            "alive:  10.0.0.1:1",
            "alive: a 10.0.0.1",
            "alive: a 10.0.0.1:0",
            "alive: a 0.0.0.0:7946",
            "alive: a host:7946",
            "alive: a :7946",
            "alive: a\0b 10.0.0.1:1",
            "not-alive: ",
            "clock: ",
            "clock: +5",
            "clock: -5",
            "clock:  5",
            "clock: 18446744073709551615",
            "event-clock: 99999999999999999999",
            "event-clock: 12event-clock: 13",
            "\0\0\0\0clock: 5",
            &long,
        ];
        for line in lines {
            let snapshot = read(format!("{line}\nclock: 3\n").as_bytes(), false);
            assert_eq!((snapshot.skipped, clocks(&snapshot)[0]), (1, 3), "{line}");
            assert_eq!((alive(&snapshot).len(), clocks(&snapshot)[1]), (0, 0), "{line}");
        }
        assert_eq!(read(b"alive: \xff\xfe 10.0.0.1:1\n", false).skipped, 0);
    }

    #[test]
    fn incomplete_last_line_is_ignored() {
        let snapshot = read(b"event-clock: 12\nevent-clock: 13", false);
        assert_eq!((clocks(&snapshot)[1], snapshot.skipped, snapshot.length), (12, 1, 16));
    }

    #[test]
    fn damaged_snapshots_are_distinguished_from_other_files() {
        let file = b"alive: a 10.0.0.1:7946\nclock: 5\nevent-clock: 9\nquery-clock: 0\nleave\n";
        for cut in 0..file.len() {
            assert!(read(&file[..cut], false).is_snapshot, "{cut}");
        }
        for snapshot in [
            &b"\n\n"[..],
            &[0; 5000],
            b"clock: 5",
            b"# mine\nnot-alive: a\n",
            b"\0\0\0\nnoise\n\x80\xff\nevent-clock: 5event-clock: 6\n",
            b"\xef\xbb\xbfalive: a 10.0.0.1:7946\r\nclock: 5\r\n",
        ] {
            assert!(read(snapshot, false).is_snapshot, "{}", snapshot.escape_ascii());
        }
        for other in [
            &b"{\n  \"role\": \"web\"\n}"[..],
            b"HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=",
            b"#!/bin/sh\n",
            b"learn\nleave\nleaven\n",
            b"cpu:\nclock: 48000\n",
            b"\0\0\0\0\nELF",
            b"x",
            &[b'x'; 5000],
        ] {
            assert!(!read(other, false).is_snapshot, "{}", other.escape_ascii());
        }
    }

    #[test]
    fn byte_order_mark_and_trailing_space_are_ignored() {
        let file = b"\xef\xbb\xbfalive: a 10.0.0.1:7946\r\nclock: 5 \r\n";
        let snapshot = read(file, false);
        assert_eq!((alive(&snapshot), clocks(&snapshot)[0]), (vec!["a 10.0.0.1:7946".to_string()], 5));
        assert_eq!((snapshot.skipped, snapshot.length), (0, file.len() as u64));
    }

    #[test]
    fn names_with_line_feeds_cannot_be_written() {
        let addr = "10.0.0.1:1".parse().unwrap();
        for name in ["x\nleave\n", "a\0b"] {
            let name = NodeName::new(name).unwrap();
            assert!(!Line::Alive(name.clone(), addr).is_writable() && !Line::NotAlive(name).is_writable());
        }
    }

    fn any_line() -> impl Strategy<Value = Line> {
        let name = proptest::collection::vec(
            any::<char>().prop_filter("breaks lines", |c| *c != '\n' && *c != '\0'),
            1..40,
        )
        .prop_map(|chars| NodeName::new(chars.into_iter().collect::<String>()).unwrap());
        let addr = (any::<std::net::IpAddr>(), 1u16..)
            .prop_filter("reachable", |(ip, _)| is_unicast(*ip))
            .prop_map(|(ip, port)| SocketAddr::new(ip.to_canonical(), port));
        let kind = prop_oneof![Just(ClockKind::Member), Just(ClockKind::Event), Just(ClockKind::Query)];
        prop_oneof![
            (name.clone(), addr).prop_map(|(name, addr)| Line::Alive(name, addr)),
            name.prop_map(Line::NotAlive),
            (kind, 0..u64::MAX).prop_map(|(kind, time)| Line::Clock(kind, LamportTime(time))),
            Just(Line::Leave),
        ]
    }

    proptest! {
        #[test]
        fn encoded_lines_are_parsed_to_the_same_value(line in any_line()) {
            prop_assert!(line.is_writable());
            let bytes = line.to_bytes();
            let text = bytes.strip_suffix(b"\n").unwrap();
            prop_assert!(text.len() <= MAX_LINE_BYTES && !text.contains(&b'\n'));
            prop_assert_eq!(Line::parse(text), Ok(Some(line)));
        }

        #[test]
        fn result_does_not_depend_on_chunk_size(
            bytes in proptest::collection::vec(prop_oneof![any::<u8>(), Just(b'\n'), Just(b' ')], 0..400),
            chunk in 1usize..200,
        ) {
            let expected = read(&bytes, false);
            let mut reader = SnapshotReader::new(false);
            bytes.chunks(chunk).for_each(|chunk| reader.push(chunk));
            let chunked = reader.finish();
            prop_assert_eq!(chunked.state, expected.state);
            prop_assert_eq!((chunked.skipped, chunked.length), (expected.skipped, expected.length));
            prop_assert!(expected.length <= bytes.len() as u64);
        }

        #[test]
        fn truncated_file_is_read_up_to_its_last_complete_line(
            lines in proptest::collection::vec(any_line(), 0..20),
            cut in any::<proptest::sample::Index>(),
        ) {
            let text: Vec<u8> = lines.iter().flat_map(Line::to_bytes).collect();
            let cut = cut.index(text.len() + 1);
            let snapshot = read(&text[..cut], false);
            let num_lines = text[..cut].iter().filter(|b| **b == b'\n').count();
            let mut expected_state = SnapshotState::new(false);
            lines.into_iter().take(num_lines).for_each(|line| { expected_state.replay_line(line); });
            expected_state.finish_replay();
            prop_assert_eq!(snapshot.state, expected_state);
            prop_assert!(snapshot.skipped <= 1);
        }
    }
}
