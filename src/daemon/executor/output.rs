//! Captures the output of a script. Only the tail of the output and its total size are kept.

/// Number of bytes kept from the end of a script's output (`maxBufSize` in HashiCorp's Serf). More are kept if the size
/// limit for query responses is higher. The end matters most, because scripts usually print errors last.
pub(crate) const MAX_OUTPUT: usize = 8 * 1024;

/// Maximum length of a check's output as shown in `serf info` and in the log, in characters.
const MAX_SUMMARY: usize = 256;

/// Returns the output of a check as one line.
///
/// For a Nagios plugin, only the summary is kept: the part of the first line before the `|` that starts the performance
/// data. Other scripts usually print errors last, so long output is shortened to its first line and its end.
pub(super) fn summarize_output(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let text = text.trim();
    let first = text.lines().next().unwrap_or_default();
    let chars = |text: &str| text.trim().replace(char::is_control, " ").chars().collect::<Vec<_>>();
    let shown = match first.split_once('|') {
        Some((summary, data)) if data.contains('=') && !summary.trim().is_empty() => chars(summary),
        _ => chars(text),
    };
    if shown.len() <= MAX_SUMMARY {
        return shown.into_iter().collect();
    }
    let head = chars(first).into_iter().take(MAX_SUMMARY / 2).collect::<String>();
    let end = shown.len() - (MAX_SUMMARY - head.chars().count()).min(shown.len());
    format!("{head} … {}", shown.into_iter().skip(end).collect::<String>())
}

/// Buffer for the last part of an output stream.
#[derive(Debug)]
pub(crate) struct OutputTail {
    /// Number of bytes to keep.
    max_bytes: usize,
    /// End of the stream. The buffer grows to twice `max_bytes`, so that old bytes rarely have to be removed.
    bytes: Vec<u8>,
    total_bytes: u64,
}

impl OutputTail {
    pub(crate) fn with_limit(max_bytes: usize) -> OutputTail {
        OutputTail { max_bytes, bytes: Vec::new(), total_bytes: 0 }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.total_bytes += bytes.len() as u64;
        let last = bytes.get(bytes.len().saturating_sub(self.max_bytes)..).unwrap_or_default();
        if self.bytes.len() + last.len() > 2 * self.max_bytes {
            let surplus =
                (self.bytes.len() + last.len()).saturating_sub(self.max_bytes).min(self.bytes.len());
            self.bytes.drain(..surplus);
        }
        self.bytes.extend_from_slice(last);
    }

    /// Returns the last bytes of the stream.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.bytes.get(self.bytes.len().saturating_sub(self.max_bytes)..).unwrap_or_default()
    }

    /// Returns the number of bytes received so far, including those that were discarded.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns whether the start of the stream has been discarded.
    pub(crate) fn is_truncated(&self) -> bool {
        self.total_bytes > self.max_bytes as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn summary_has_one_line_of_limited_length() {
        for (output, expected) in [
            ("", ""),
            (" all\nwell\n", "all well"),
            (
                "DISK OK - free: / 3326 MB (56%); | /=2643MB;5948;5958;0;5968\n/boot 68 MB (69%);\n| /boot=68MB;88",
                "DISK OK - free: / 3326 MB (56%);",
            ),
            ("a | b\nfailed", "a | b failed"),
            ("| a=b", "| a=b"),
        ] {
            assert_eq!(summarize_output(output.as_bytes()), expected, "{output:?}");
        }
        let long =
            summarize_output(format!("DISK CRITICAL\n{}\nno route to host", "é".repeat(1000)).as_bytes());
        assert!(long.starts_with("DISK CRITICAL … é") && long.ends_with("é no route to host"), "{long}");
        assert!(long.chars().count() <= MAX_SUMMARY + 3);
        let one_line = summarize_output("x".repeat(1000).as_bytes());
        assert_eq!(one_line.chars().count(), MAX_SUMMARY + 3);
    }

    #[test]
    fn end_of_long_output_is_kept() {
        let mut tail = OutputTail::with_limit(MAX_OUTPUT);
        assert_eq!((tail.bytes(), tail.total_bytes(), tail.is_truncated()), (&b""[..], 0, false));
        tail.push(&[1; MAX_OUTPUT]);
        assert!(!tail.is_truncated());
        tail.push(&[2]);
        assert!(tail.is_truncated());
        assert_eq!(tail.total_bytes(), MAX_OUTPUT as u64 + 1);
        assert_eq!(tail.bytes().len(), MAX_OUTPUT);
        assert_eq!(tail.bytes()[MAX_OUTPUT - 2..], [1, 2]);
    }

    proptest! {
        #[test]
        fn tail_does_not_depend_on_chunk_sizes(chunks in proptest::collection::vec(0usize..3 * MAX_OUTPUT, 0..12)) {
            let mut tail = OutputTail::with_limit(MAX_OUTPUT);
            let mut all = Vec::new();
            for (i, len) in chunks.into_iter().enumerate() {
                let chunk: Vec<u8> = (0..len).map(|n| (n * 31 + i) as u8).collect();
                tail.push(&chunk);
                all.extend_from_slice(&chunk);
                prop_assert!(tail.bytes.len() <= 2 * MAX_OUTPUT);
            }
            prop_assert_eq!(tail.bytes(), &all[all.len().saturating_sub(MAX_OUTPUT)..]);
            prop_assert_eq!(tail.total_bytes(), all.len() as u64);
        }
    }
}
