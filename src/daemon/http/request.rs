//! Parser for the head of an HTTP request. Only the parts that the agent needs are kept.

use crate::model::Text;
use httparse::{EMPTY_HEADER, Error, Status};
use percent_encoding::percent_decode;

/// Maximum size of a request head, in bytes. It leaves room for cookies, because browsers also send the cookies of
/// other services on the same host.
pub(super) const MAX_HEAD: usize = 8 * 1024;
const MAX_HEADERS: usize = 64;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Request {
    /// HTTP method, for example `GET`.
    pub(super) method: String,
    /// Path without parameters.
    pub(super) path: String,
    /// Decoded parameters.
    pub(super) parameters: Vec<(Text, Text)>,
    /// Host name that the client used, without the port.
    pub(super) host: Option<String>,
    pub(super) credentials: Credentials,
}

/// Content of the `Authorization` header.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Credentials {
    #[default]
    Missing,
    BearerToken(Vec<u8>),
    /// User name and password, which are meant for a proxy.
    Password,
}

/// Reason why the head of a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadRequest {
    #[error("This is not a request.")]
    Malformed,
    #[error("The request needs exactly one valid Host header.")]
    BadHost,
    #[error("The request is too long.")]
    TooLong,
}

impl BadRequest {
    /// Returns the status code and the reason phrase of the response.
    pub(super) fn status(self) -> &'static str {
        match self {
            BadRequest::Malformed | BadRequest::BadHost => "400 Bad Request",
            BadRequest::TooLong => "431 Request Header Fields Too Large",
        }
    }
}

impl Request {
    /// Parses the head of a request. Returns `None` if the head is incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<Request>, BadRequest> {
        let mut headers = [EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        match parsed.parse(bytes) {
            Ok(Status::Complete(_)) => {}
            Ok(Status::Partial) if bytes.len() < MAX_HEAD => return Ok(None),
            Ok(Status::Partial) | Err(Error::TooManyHeaders) => return Err(BadRequest::TooLong),
            Err(_) => return Err(BadRequest::Malformed),
        }
        let (authority, target) = split_authority_and_path(parsed.path.unwrap_or_default())?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = |name: &'static str| {
            let found = parsed.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
            found.map(|header| header.value.trim_ascii())
        };
        let mut hosts = headers("Host");
        let host = hosts.next();
        if hosts.next().is_some() || host.is_none() && parsed.version == Some(1) {
            return Err(BadRequest::BadHost);
        }
        // A host in the request target takes precedence over the `Host` header (RFC 9112, 3.2.2).
        let host = authority.or(host).filter(|host| !host.is_empty());
        if !host.unwrap_or_default().iter().all(|byte| is_host_byte(*byte)) {
            return Err(BadRequest::BadHost);
        }
        Ok(Some(Request {
            method: parsed.method.unwrap_or_default().to_string(),
            path: if path.is_empty() { "/".into() } else { path.to_string() },
            parameters: query.split('&').filter(|pair| !pair.is_empty()).map(parse_parameter).collect(),
            host: host.map(|host| strip_port(&String::from_utf8_lossy(host)).to_string()),
            credentials: parse_credentials(headers("Authorization").next().unwrap_or_default()),
        }))
    }
}

/// Splits a request target into the authority (host and port) and the path. Clients normally send a target with an
/// authority only to proxies, but servers have to accept it, too.
fn split_authority_and_path(target: &str) -> Result<(Option<&[u8]>, &str), BadRequest> {
    match target {
        // `OPTIONS *` refers to the whole server (RFC 9112, 3.2.4).
        "*" => return Ok((None, "/")),
        _ if target.starts_with('/') => return Ok((None, target)),
        _ => {}
    }
    let (scheme, rest) = target.split_at_checked("http://".len()).ok_or(BadRequest::Malformed)?;
    if !scheme.eq_ignore_ascii_case("http://") {
        return Err(BadRequest::Malformed);
    }
    let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    Ok((Some(host.as_bytes()), path))
}

/// Returns whether this byte is allowed in `host:port` (RFC 3986, 3.2.2).
fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(&byte)
}

/// Decodes a parameter of the form `key=value`. A plus sign is not decoded as a space, because filter values are
/// regular expressions, in which `+` is an operator. Spaces can be written as `%20`.
fn parse_parameter(pair: &str) -> (Text, Text) {
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    let decoded = |text: &str| Text::from(percent_decode(text.as_bytes()).collect::<Vec<u8>>());
    (decoded(key), decoded(value))
}

fn strip_port(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(address) => address.split(']').next().unwrap_or(address),
        None => host.split(':').next().unwrap_or(host),
    }
}

/// Parses the value of an `Authorization` header. The name of the scheme is case-insensitive.
fn parse_credentials(value: &[u8]) -> Credentials {
    match value.split_at(value.iter().position(|byte| *byte == b' ').unwrap_or(0)) {
        (scheme, token) if scheme.eq_ignore_ascii_case(b"Bearer") => {
            Credentials::BearerToken(token.trim_ascii().to_vec())
        }
        (scheme, _) if scheme.eq_ignore_ascii_case(b"Basic") => Credentials::Password,
        _ => Credentials::Missing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn request_head_is_parsed() {
        let head = "GET /members?tag.role=web%20%26+x&name&=1 HTTP/1.1\r\nhost: n1:7374\r\nauthorization: bearer s3 cret \r\n\r\n";
        let request = Request::parse(head.as_bytes()).unwrap().unwrap();
        let pair = |key: &str, value: &str| (key.into(), value.into());
        let expected = Request {
            method: "GET".into(),
            path: "/members".into(),
            parameters: vec![pair("tag.role", "web &+x"), pair("name", ""), pair("", "1")],
            host: Some("n1".into()),
            credentials: Credentials::BearerToken(b"s3 cret".to_vec()),
        };
        assert_eq!(request, expected);
        assert_eq!(strip_port("[::1]:80"), "::1");
        assert_eq!(parse_credentials(b"Basic eDp5"), Credentials::Password);
    }

    #[test]
    fn incomplete_head_is_accepted_up_to_size_limit() {
        let whole = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
        for length in 0..whole.len() {
            assert_eq!(Request::parse(&whole.as_bytes()[..length]), Ok(None), "{length}");
        }
        let long = format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(MAX_HEAD));
        assert_eq!(Request::parse(long.as_bytes()), Err(BadRequest::TooLong));
        let many = format!("GET / HTTP/1.1\r\n{}\r\n", "X: y\r\n".repeat(MAX_HEADERS + 1));
        assert_eq!(Request::parse(many.as_bytes()), Err(BadRequest::TooLong));
        for nonsense in
            ["nonsense\r\n\r\n", "GET /\r\n\r\n", "GET / HTTP/2\r\n\r\n", "GET x HTTP/1.1\r\n\r\n"]
        {
            assert_eq!(Request::parse(nonsense.as_bytes()), Err(BadRequest::Malformed), "{nonsense}");
        }
    }

    #[test]
    fn request_needs_exactly_one_valid_host() {
        let read = |target: &str, version: &str, headers: &str| {
            let request = Request::parse(format!("GET {target} HTTP/{version}\r\n{headers}\r\n").as_bytes())?;
            let Request { path, host, .. } = request.unwrap();
            Ok((path, host.unwrap_or_default()))
        };
        for (target, version, headers, path, host) in [
            ("http://n1:7374/members?a=b", "1.1", "Host: n2\r\n", "/members", "n1"),
            ("HTTP://[::1]?a=b", "1.1", "Host: n2\r\n", "/", "::1"),
            ("http://n1", "1.1", "Host:\r\n", "/", "n1"),
            ("/", "1.1", "Host:\r\n", "/", ""),
            ("/", "1.0", "", "/", ""),
            ("/", "1.0", "Host: n1\r\n", "/", "n1"),
        ] {
            assert_eq!(read(target, version, headers), Ok((path.into(), host.into())), "{target} {headers}");
        }
        for (target, version, headers) in [
            ("/", "1.1", ""),
            ("http://n1/", "1.1", ""),
            ("/", "1.1", "Host: n1\r\nhost: n1\r\n"),
            ("/", "1.0", "Host: n1\r\nHost: n2\r\n"),
            ("/", "1.1", "Host: n1/x\r\n"),
            ("http://a@n1/", "1.1", "Host: n1\r\n"),
        ] {
            assert_eq!(read(target, version, headers), Err(BadRequest::BadHost), "{target} {headers}");
        }
    }

    proptest! {
        #[test]
        fn no_request_panics(head in proptest::collection::vec(any::<u8>(), 0..200), target in ".*") {
            let _ = Request::parse(&head);
            let _ = Request::parse(format!("GET /{target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes());
        }
    }
}
