//! Parses the response to an HTTP check, and decides from its status code whether the check passes. This module does no
//! I/O.

use crate::model::{Problem, problem};
use httparse::{EMPTY_HEADER, ParserConfig, Response, Status};

/// Maximum number of bytes to read per response, including the headers and any interim (1xx) responses.
const MAX_REPLY_BYTES: usize = 64 * 1024;
/// Maximum length, in characters, of each server-supplied text (reason phrase or redirect URL) in a check result.
const MAX_SHOWN_CHARS: usize = 100;

/// Result of an attempt, with the reason why it has passed or failed.
pub(super) type Verdict = Result<String, Problem>;

pub(super) struct Reply {
    /// Bytes that have not been parsed yet.
    head: Vec<u8>,
    wanted_bytes: usize,
}

impl Reply {
    pub(super) fn new() -> Reply {
        Reply { head: Vec::new(), wanted_bytes: MAX_REPLY_BYTES }
    }

    /// Returns the maximum number of bytes that are still to be read.
    pub(super) fn wanted_bytes(&self) -> usize {
        self.wanted_bytes
    }

    pub(super) fn count(&mut self, bytes: &[u8]) {
        self.wanted_bytes = self.wanted_bytes.saturating_sub(bytes.len());
    }

    /// Appends received bytes to the response head. Returns the check result once the headers of the final (non-1xx)
    /// response are complete.
    pub(super) fn add_head(&mut self, bytes: &[u8]) -> Option<Verdict> {
        self.count(bytes);
        for (at, byte) in bytes.iter().enumerate() {
            self.head.push(*byte);
            // Parse after the first four bytes, to reject a server that does not speak HTTP. After that, parse only at
            // the blank line that ends the headers, so that a slowly arriving head is not parsed over and over.
            let is_due = self.head.len() == "HTTP".len()
                || self.head.ends_with(b"\n\r\n")
                || self.head.ends_with(b"\n\n");
            if is_due && let Some(verdict) = self.parse_head(bytes.len() - at - 1) {
                return Some(verdict);
            }
        }
        (self.wanted_bytes == 0).then(|| Err(problem!("the headers exceed {} KiB", MAX_REPLY_BYTES / 1024)))
    }

    /// Parses the buffered response head, and returns the check result if there is one yet. `following` is the number
    /// of bytes that have already been received after the head.
    fn parse_head(&mut self, following: usize) -> Option<Verdict> {
        let mut headers = vec![EMPTY_HEADER; self.head.split(|byte| *byte == b'\n').count()];
        let mut response = Response::new(&mut headers);
        let parsed = ParserConfig::default()
            .allow_multiple_spaces_in_response_status_delimiters(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response(&mut response, &self.head);
        match (parsed, response.code) {
            (Ok(Status::Partial), _) if !self.head.trim_ascii().is_empty() => None,
            (Ok(Status::Complete(_)), Some(100..=199)) => {
                self.head.clear();
                None
            }
            (Ok(Status::Complete(_)), Some(code)) => {
                // Stop reading at the end of the body instead of waiting for the server to close. Some servers ignore
                // `Connection: close`, and serve no other client until this one disconnects.
                if let Some(length) = body_length(code, &response) {
                    self.wanted_bytes = self.wanted_bytes.min(length.saturating_sub(following));
                }
                Some(judge(code, &response))
            }
            _ => {
                self.wanted_bytes = 0;
                Some(Err("the response is not valid HTTP; for another protocol, use `tcp`".into()))
            }
        }
    }
}

fn find_header<'a>(response: &Response<'_, 'a>, name: &str) -> Option<&'a [u8]> {
    response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
}

fn body_length(code: u16, response: &Response<'_, '_>) -> Option<usize> {
    if matches!(code, 204 | 304) {
        return Some(0);
    }
    str::from_utf8(find_header(response, "content-length")?).ok()?.parse().ok()
}

fn judge(code: u16, response: &Response<'_, '_>) -> Verdict {
    let status = format!("{code} {}", printable(response.reason.unwrap_or_default().as_bytes()));
    let status = status.trim_end();
    match (code, find_header(response, "location")) {
        (200..=299, _) => Ok(status.into()),
        (300..=399, Some(target)) => Err(problem!(
            "{status}, a redirect to {}; check a URL that does not redirect, such as the application's own port",
            hide_parameters(target)
        )),
        _ => Err(Problem::new(status)),
    }
}

/// Returns the URL as printable text, with its parameters cut off. Parameters often contain a token, and the URL ends
/// up in alerts.
fn hide_parameters(url: &[u8]) -> String {
    match url.iter().position(|byte| b"?;#".contains(byte)) {
        Some(start) => printable(&url[..=start]) + "...",
        None => printable(url),
    }
}

/// Truncates text from the server and replaces everything but printable ASCII with `?`, so that the text cannot control
/// a terminal or forge log lines.
fn printable(text: &[u8]) -> String {
    let replace = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '?' };
    text.iter().take(MAX_SHOWN_CHARS).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn receive(text: &[u8], piece: usize) -> Option<Result<String, String>> {
        let mut reply = Reply::new();
        text.chunks(piece).find_map(|bytes| reply.add_head(bytes)).map(|it| it.map_err(|why| why.to_string()))
    }

    #[test]
    fn body_is_read_up_to_its_length_or_the_limit() {
        for (text, wanted) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab", Some(3)),
            ("HTTP/1.1 204 No Content\r\n\r\n", Some(0)),
            ("SSH-2.0\r\n", Some(0)),
            ("HTTP/1.1 503 Busy\r\nContent-Length: 999999\r\n\r\n", None),
            ("HTTP/1.0 200 OK\r\n\r\n", None),
        ] {
            let mut reply = Reply::new();
            assert!(reply.add_head(text.as_bytes()).is_some(), "{text}");
            assert_eq!(reply.wanted_bytes(), wanted.unwrap_or(MAX_REPLY_BYTES - text.len()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn final_status_alone_decides_however_the_reply_is_split(
            interim in "(HTTP/1\\.1 1[0-9]{2} Wait\r\n(Link: x\r\n)?\r\n){0,3}",
            code in 200..600_u16,
            rest in "( [ -~ä]{0,9})?\r?\n((Location:|Content-Length:|odd)[ -~ä\x1b]{0,9}\r?\n){0,4}\r?\n",
            body in ".{0,9}",
            piece in 1..99_usize,
        ) {
            let head = format!("{interim}HTTP/1.1 {code}{rest}");
            prop_assert_eq!(receive(&head.as_bytes()[..head.len() - 1], piece), None);
            let verdict = receive((head + &body).as_bytes(), piece).unwrap();
            prop_assert_eq!(verdict.is_ok(), code < 300);
            let (Ok(reason) | Err(reason)) = verdict;
            prop_assert!(reason.starts_with(&code.to_string()), "{}", reason);
            prop_assert!(reason.is_ascii() && !reason.contains(char::is_control));
        }

        #[test]
        fn other_bytes_never_pass(start in "(HTTP/1\\.1 [013-9]00)?", rest in "(\r|\n|.){0,40}", piece in 1..9_usize) {
            prop_assert!(!matches!(receive((start + &rest).as_bytes(), piece), Some(Ok(_))));
        }
    }
}
