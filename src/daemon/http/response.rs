//! HTTP responses. The body can be created in pieces while the client reads it.

use crate::telemetry::{http_date, wall_clock};
use std::borrow::Cow;

/// Response body that is produced piece by piece.
pub(super) type BodyStream = Box<dyn Iterator<Item = Cow<'static, str>> + Send>;

pub(super) struct Response {
    /// Status code and reason phrase.
    pub(super) status: &'static str,
    content_type: &'static str,
    /// Additional headers, each terminated by CR LF.
    headers: Cow<'static, str>,
    /// Length of the body, or `None` if it is not known in advance. Without a length, the body ends when the agent
    /// closes the connection. Clients can still detect a truncated body, because its JSON is incomplete.
    length: Option<usize>,
    body: BodyStream,
}

impl Response {
    pub(super) fn plain_text(status: &'static str, text: impl Into<String>) -> Response {
        Response { status, ..Response::with_body("text/plain; charset=utf-8", text.into()) }
    }

    /// Creates a response whose body is already complete, so that its length is known.
    pub(super) fn with_body(content_type: &'static str, body: String) -> Response {
        let length = Some(body.len());
        Response { length, ..Response::with_stream(content_type, Box::new(std::iter::once(body.into()))) }
    }

    /// Creates a response whose body is produced piece by piece, without a `Content-Length`.
    pub(super) fn with_stream(content_type: &'static str, pieces: BodyStream) -> Response {
        Response { status: "200 OK", content_type, headers: "".into(), length: None, body: pieces }
    }

    /// Replaces the additional headers. Each header must end with CR LF.
    pub(super) fn with_headers(self, headers: impl Into<Cow<'static, str>>) -> Response {
        Response { headers: headers.into(), ..self }
    }

    /// Serializes the response to a `HEAD` request: the same headers as for `GET`, including `Content-Length`, but no
    /// body.
    pub(super) fn into_head(self) -> BodyStream {
        Response { body: Box::new(std::iter::empty()), ..self }.into_stream()
    }

    /// Returns the bytes of the response: the head, followed by the body.
    pub(super) fn into_stream(self) -> BodyStream {
        let Response { status, content_type, headers, length, body } = self;
        let length = length.map(|length| format!("Content-Length: {length}\r\n")).unwrap_or_default();
        let head = format!(
            "HTTP/1.1 {status}\r\nDate: {}\r\nContent-Type: {content_type}\r\n{length}{headers}Cache-Control: no-store\r\n\
             X-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n",
            http_date(wall_clock::now())
        );
        Box::new(std::iter::once(head.into()).chain(body))
    }
}
