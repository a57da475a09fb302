//! Parses the URL of an `http` check and the address of a `tcp` check.

use crate::model::{HostPort, Problem, problem};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Field in a URL or an address that stands for the port of an instance.
pub(crate) const PORT_FIELD: &str = "{port}";
/// Environment variable with the port of an instance. Scripts have no field, because `${port}` is shell syntax.
pub(crate) const PORT_VARIABLE: &str = "SERF_CHECK_PORT";

const HTTP_PORT: u16 = 80;
const USER_AGENT: &str = concat!("serf/", env!("CARGO_PKG_VERSION"));

/// Command that error messages suggest for URLs that an `http` check does not support. It forbids redirects, because
/// curl with only `-f` would treat a redirect as a success.
const CURL: &str = "curl -fsSL --max-redirs 0 -o /dev/null";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) server: HostPort,
    pub(crate) protocol: Protocol,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The check passes if the server accepts a connection.
    Tcp,
    /// The check passes if the server replies to this request with a status from 200 to 299.
    Http { request: String },
}

impl Endpoint {
    /// Parses `host:port` or `tcp://host:port`. `port` is the port of the instance, if the check has `ports`.
    pub(crate) fn parse_tcp(template: &str, port: Option<u16>) -> Result<Endpoint, Problem> {
        check_characters(template)?;
        let text = &*fill_in_port(template, port)?;
        let url = text.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("tcp"));
        let text = url.map_or(text, |(_, rest)| rest.trim_suffix('/'));
        if text.contains('/') {
            return Err("expected host:port, such as localhost:5432; for a web page, use `http`".into());
        }
        Ok(Endpoint { server: parse_server(text, 0)?, protocol: Protocol::Tcp })
    }

    /// Parses `http://host:port/path`. The port and the path are optional. `port` is the port of the instance, if the
    /// check has `ports`.
    pub(crate) fn parse_http(template: &str, port: Option<u16>) -> Result<Endpoint, Problem> {
        check_characters(template)?;
        let url = fill_in_port(template, port)?;
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        if scheme.eq_ignore_ascii_case("https") {
            return Err(advise_curl("https://", template));
        }
        if !scheme.eq_ignore_ascii_case("http") {
            return Err("expected a URL such as http://localhost:8080/health".into());
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(advise_curl("a user in the URL", template));
        }
        let server = parse_server(authority, HTTP_PORT)?;
        if server.host.contains(':') != authority.starts_with('[') {
            return Err(
                "put brackets around an IPv6 address, and around no other host, as in http://[::1]:8080/"
                    .into(),
            );
        }
        let path = encode_path(path.trim_prefix('/'));
        // Strip the IPv6 zone from the `Host` header. The zone is meaningful only on this host, and servers reject it.
        let host = server.host.split('%').next().unwrap_or_default().into();
        let host = HostPort { host, port: server.port }.to_string();
        let host = host.trim_suffix(&format!(":{HTTP_PORT}"));
        let request = format!(
            "GET /{path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\nAccept: */*\r\nConnection: close\r\n\r\n"
        );
        Ok(Endpoint { server, protocol: Protocol::Http { request } })
    }

    /// Returns the addresses of the server, or `None` if they require a DNS lookup. `localhost` is resolved without a
    /// lookup, because a container may have no `/etc/hosts`.
    pub(crate) fn known_addresses(&self) -> Option<Vec<SocketAddr>> {
        let HostPort { host, port } = &self.server;
        if host.trim_end_matches('.').eq_ignore_ascii_case("localhost") {
            return Some(vec![(Ipv4Addr::LOCALHOST, *port).into(), (Ipv6Addr::LOCALHOST, *port).into()]);
        }
        self.server.socket_addr().map(|addr| vec![addr])
    }
}

fn check_characters(text: &str) -> Result<(), Problem> {
    match text.chars().position(|c| c.is_whitespace() || c.is_control()) {
        Some(at) => Err(problem!("character {} is a space or a control character", at + 1)),
        None => Ok(()),
    }
}

/// Replaces [`PORT_FIELD`] with the port of an instance. Fails if only one of the two is present.
fn fill_in_port(template: &str, port: Option<u16>) -> Result<String, Problem> {
    match (port, template.contains(PORT_FIELD)) {
        (Some(port), true) => Ok(template.replace(PORT_FIELD, &port.to_string())),
        (None, false) => Ok(template.into()),
        (Some(_), false) => Err(problem!("`ports` needs {PORT_FIELD} here, as in localhost:{PORT_FIELD}")),
        (None, true) => Err(problem!("{PORT_FIELD} needs a list of ports, such as \"ports\": [8080]")),
    }
}

fn parse_server(text: &str, default_port: u16) -> Result<HostPort, Problem> {
    let mut server = HostPort::parse_destination(text, default_port)?;
    // In a URL, the `%` before an IPv6 zone is written as `%25` (RFC 6874), as in `fe80::1%25eth0`. If only digits
    // follow, as in `fe80::1%251`, leave the text unchanged: the zone is then the interface index 251.
    if let Some((ip, zone)) =
        server.host.split_once("%25").filter(|(_, zone)| zone.contains(|c: char| !c.is_ascii_digit()))
    {
        server.host = format!("{ip}%{zone}");
    }
    if server.port == 0 {
        return Err(problem!("'{text}' needs a port from 1 to 65535 (expected host:port or [v6]:port)"));
    }
    if !server.host.is_ascii() {
        return Err(problem!("'{text}' is not ASCII; write the form of the name that begins with xn--"));
    }
    Ok(server)
}

/// Percent-encodes the non-ASCII bytes of a path, because many servers reject them in a request.
fn encode_path(path: &str) -> String {
    let encode = |byte: u8| if byte.is_ascii() { char::from(byte).into() } else { format!("%{byte:02X}") };
    path.bytes().map(encode).collect()
}

/// Returns an error that suggests a `curl` script for an unsupported URL. A URL with special characters could contain a
/// password or need shell quoting, so the message shows a placeholder instead of such a URL.
fn advise_curl(feature: &str, url: &str) -> Problem {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":/._-".contains(&byte);
    let url = if url.replace(PORT_FIELD, "").bytes().all(is_plain) {
        url.replace(PORT_FIELD, &format!("${{{PORT_VARIABLE}}}"))
    } else {
        "'URL'".into()
    };
    problem!("{feature} is not supported; write \"script\": \"{CURL} {url}\"")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn request_of(endpoint: &Endpoint) -> &str {
        let Protocol::Http { request } = &endpoint.protocol else { panic!("{endpoint:?}") };
        request
    }

    #[test]
    fn url_gives_the_server_the_path_and_the_host_header() {
        for (url, server, path, host) in [
            ("http://localhost", "localhost:80", "/", "localhost"),
            ("HTTP://web:8080/a/b?c=d@e#f", "web:8080", "/a/b?c=d@e", "web:8080"),
            ("http://10.0.0.1:80?next=http://x/", "10.0.0.1:80", "/?next=http://x/", "10.0.0.1"),
            ("http://[::80]:81//ä%20", "[::80]:81", "//%C3%A4%20", "[::80]:81"),
            ("http://[fe80::1%25eth0]/", "[fe80::1%eth0]:80", "/", "[fe80::1]"),
            ("http://[fe80::1%eth0]:81", "[fe80::1%eth0]:81", "/", "[fe80::1]:81"),
            ("http://[fe80::1%251]", "[fe80::1%251]:80", "/", "[fe80::1]"),
            ("http://:81#/x", "127.0.0.1:81", "/", "127.0.0.1:81"),
        ] {
            let endpoint = Endpoint::parse_http(url, None).unwrap();
            assert_eq!(endpoint.server.to_string(), server);
            let expected = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n");
            assert!(request_of(&endpoint).starts_with(&expected), "{endpoint:?}");
        }
    }

    proptest! {
        #[test]
        fn accepted_url_makes_exactly_one_request(
            url in r"http://(web|\[::1\]|10\.0\.0\.1|[a1:@%ä\[\]]{0,5})(:[0-9]{0,5})?([/?#][!-~ä\r\n \x00]{0,12})?"
        ) {
            let Ok(endpoint) = Endpoint::parse_http(&url, None) else { return Ok(()) };
            let request = request_of(&endpoint);
            let mut headers = [httparse::EMPTY_HEADER; 8];
            let mut parsed = httparse::Request::new(&mut headers);
            prop_assert_eq!(parsed.parse(request.as_bytes()), Ok(httparse::Status::Complete(request.len())));
            let names: Vec<_> = parsed.headers.iter().map(|header| header.name).collect();
            prop_assert_eq!(names, ["Host", "User-Agent", "Accept", "Connection"]);
            prop_assert!(request.is_ascii() && !request.contains('#'));
        }
    }
}
