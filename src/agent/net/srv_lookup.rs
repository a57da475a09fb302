//! Resolves `srv:NAME`: the members whose hosts and ports are listed in SRV records (RFC 2782).
//!
//! The system's resolver does not return SRV records, so this module queries the system's name servers directly. It
//! uses UDP, and TCP if a reply does not fit into a datagram. The size of replies is limited, and replies that do not
//! belong to the query are ignored.

use super::resolv_conf::ResolvConf;
use crate::config::NO_ANSWER;
use crate::model::{Problem, compact, problem};
use fastrand::Rng;
use simple_dns::rdata::RData;
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, TYPE, header_buffer,
};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

/// Length of the header of a DNS message, in bytes.
const HEADER_BYTES: usize = 12;
/// Maximum duration of the whole lookup, except for the time that the system's resolver takes.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a reply, in bytes. This is enough for hundreds of records.
const MAX_REPLY_BYTES: usize = 16 * 1024;
/// Maximum number of SRV records, and of resulting addresses, per lookup. A few are enough, because a join needs only
/// one member that responds.
const MAX_ADDRESSES: usize = 16;

/// Content of an SRV, A or AAAA record. For A and AAAA records, only `addrs` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SrvTarget {
    priority: u16,
    weight: u16,
    host: String,
    pub(super) port: u16,
    /// Addresses of the host, if the reply contained them.
    pub(super) addrs: Vec<IpAddr>,
}

/// Reply of a name server.
#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Targets(Vec<SrvTarget>),
    /// The reply does not fit into a datagram, or exceeds the maximum size.
    Truncated,
    /// The reply has an error code, such as SERVFAIL or REFUSED.
    ErrorCode(u16),
    /// The reply is a referral or malformed. The text describes the problem.
    Failed(String),
}

/// Resolves a service to the addresses of its hosts, in order of preference. The `addresses` callback is used to
/// resolve each host name.
pub(super) fn resolve_service(
    name: &str,
    addresses: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
) -> Result<Vec<SocketAddr>, Problem> {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut rng = Rng::with_seed(getrandom::u64().map_err(|e| e.to_string())?);
    let targets = query_candidate_names(ResolvConf::load(), name, &[TYPE::SRV], deadline, &mut rng)?;
    if targets.is_empty() {
        return Err("there are no SRV records".into());
    }
    let found = resolve_targets(order_by_priority(targets, &mut rng), deadline, addresses);
    if found.is_empty() { Err("its SRV records lead to no address".into()) } else { Ok(found) }
}

/// Returns the addresses of a host, IPv4 first.
pub(super) fn look_up_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match query_host_addresses(ResolvConf::load(), host, port) {
        Ok(addrs) if addrs.is_empty() => {
            Err(io::Error::other("the name servers have no address for this name"))
        }
        Ok(addrs) => Ok(addrs),
        Err(why) => Err(io::Error::new(NO_ANSWER, why)),
    }
}

fn query_host_addresses(conf: ResolvConf, host: &str, port: u16) -> Result<Vec<SocketAddr>, Problem> {
    let mut rng = Rng::with_seed(getrandom::u64().map_err(|e| e.to_string())?);
    let kinds = [TYPE::A, TYPE::AAAA];
    let targets = query_candidate_names(conf, host, &kinds, Instant::now() + TOTAL_TIMEOUT, &mut rng)?;
    let addrs = targets.into_iter().flat_map(|target| target.addrs);
    Ok(addrs.map(|ip| SocketAddr::new(ip.to_canonical(), port)).take(MAX_ADDRESSES).collect())
}

/// Returns the addresses of the targets, up to [`MAX_ADDRESSES`].
fn resolve_targets(
    targets: Vec<SrvTarget>,
    deadline: Instant,
    addresses: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for SrvTarget { host, port, addrs, .. } in targets.into_iter().take(MAX_ADDRESSES) {
        if Instant::now() >= deadline {
            break;
        }
        if !addrs.is_empty() {
            found.extend(addrs.into_iter().map(|ip| SocketAddr::new(ip.to_canonical(), port)));
            continue;
        }
        match addresses(&host, port) {
            Ok(addrs) => found.extend(addrs),
            Err(why) => log::debug!(target: "serf", "cannot look up {host}: {why}"),
        }
    }
    found.truncate(MAX_ADDRESSES);
    found
}

/// Sorts targets by ascending priority. Targets of the same priority are put in random order, in which a target with a
/// larger weight is more likely to come first (RFC 2782).
fn order_by_priority(targets: Vec<SrvTarget>, rng: &mut Rng) -> Vec<SrvTarget> {
    // Weighted shuffle: sort by the random key `-ln(random) / weight`, so that heavier targets tend to come first.
    // `to_bits` turns the key into a sortable integer, and preserves the order of positive floats.
    let wait = |weight: u16, rng: &mut Rng| (-rng.f64().ln() / f64::from(weight).max(0.01)).to_bits();
    let mut waiting: Vec<_> = targets.into_iter().map(|target| (wait(target.weight, rng), target)).collect();
    compact::sort_by_key(&mut waiting, |(wait, target)| (target.priority, *wait));
    waiting.into_iter().map(|(_, target)| target).collect()
}

/// Queries `name` with and without the search domains, in the order that `resolv.conf` specifies. Returns the records
/// of the first name that has any. Returns an empty list if the servers report that no such records exist.
fn query_candidate_names(
    mut conf: ResolvConf,
    name: &str,
    kinds: &[TYPE],
    deadline: Instant,
    rng: &mut Rng,
) -> Result<Vec<SrvTarget>, Problem> {
    let mut error = None;
    for candidate in conf.candidate_names(name) {
        let mut found = Vec::new();
        for kind in kinds {
            match query_servers(&mut conf, &candidate, *kind, deadline, rng) {
                Ok(targets) => found.extend(targets),
                Err(why) => error = error.or(Some(why)),
            }
        }
        if !found.is_empty() {
            return Ok(found);
        }
    }
    error.map_or(Ok(Vec::new()), Err)
}

/// Queries the name servers in turn until one replies. That server is tried first for the rest of the lookup, so that a
/// dead server causes only one timeout.
///
/// systemd-resolved replies to a name without a dot, such as `db`, with an error code. If all servers do that, the name
/// is treated as nonexistent. This applies only if there is a search domain: the query for `db.example.com` then still
/// reports a real server failure.
fn query_servers(
    conf: &mut ResolvConf,
    name: &str,
    kind: TYPE,
    deadline: Instant,
    rng: &mut Rng,
) -> Result<Vec<SrvTarget>, Problem> {
    let mut error = Problem::from("no time is left to ask a name server");
    let mut has_only_error_codes = true;
    for (index, server) in (0..conf.attempts).flat_map(|_| conf.servers.iter().enumerate()) {
        let now = Instant::now();
        if now >= deadline {
            return Err(error);
        }
        let until = deadline.min(now + conf.timeout);
        let query = Query::new(name, kind, rng);
        let reply = if conf.use_tcp { Ok(Reply::Truncated) } else { query.send_over_udp(*server, until) };
        let reply = match reply {
            Ok(Reply::Truncated) => query.send_over_tcp(*server, deadline.min(Instant::now() + conf.timeout)),
            reply => reply,
        };
        has_only_error_codes &= matches!(reply, Ok(Reply::ErrorCode(_)));
        error = match reply {
            Ok(Reply::Targets(targets)) => {
                conf.servers.rotate_left(index);
                return Ok(targets);
            }
            Ok(Reply::ErrorCode(code)) => problem!("name server {server}: it fails with code {code}"),
            Ok(Reply::Failed(why)) => problem!("name server {server}: {why}"),
            Ok(Reply::Truncated) => problem!("name server {server}: its reply is too long"),
            Err(why) => problem!("name server {server}: {why}"),
        };
    }
    let is_bare = !name.contains('.') && conf.candidate_names(name).len() > 1;
    if is_bare && has_only_error_codes { Ok(Vec::new()) } else { Err(error) }
}

struct Query {
    kind: TYPE,
    id: u16,
    bytes: Vec<u8>,
}

impl Query {
    fn new(name: &str, kind: TYPE, rng: &mut Rng) -> Query {
        let mut packet = new_query(rng.u16(..), Name::new_unchecked(name), kind);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        // Writing to memory cannot fail.
        Query { kind, id: packet.id(), bytes: packet.build_bytes_vec().unwrap_or_default() }
    }

    fn send_over_udp(&self, server: SocketAddr, deadline: Instant) -> io::Result<Reply> {
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        // After `connect`, the system drops datagrams from other addresses.
        socket.connect(server)?;
        socket.send(&self.bytes)?;
        let mut message = [0; MAX_REPLY_BYTES];
        loop {
            socket.set_read_timeout(Some(time_left(deadline)?))?;
            match socket.recv(&mut message) {
                Ok(len) => {
                    if let Some(reply) = self.parse_reply(message.get(..len).unwrap_or_default()) {
                        return Ok(reply);
                    }
                }
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(e) => return Err(e),
            }
        }
    }

    fn send_over_tcp(&self, server: SocketAddr, deadline: Instant) -> io::Result<Reply> {
        let mut socket = TcpStream::connect_timeout(&server, time_left(deadline)?)?;
        socket.set_write_timeout(Some(time_left(deadline)?))?;
        let len = (self.bytes.len() as u16).to_be_bytes();
        socket.write_all(&[&len[..], &self.bytes].concat())?;
        let mut len = [0; 2];
        read_exact_before(&mut socket, &mut len, deadline)?;
        let len = usize::from(u16::from_be_bytes(len));
        if len > MAX_REPLY_BYTES {
            return Ok(Reply::Truncated);
        }
        let mut message = vec![0; len];
        read_exact_before(&mut socket, &mut message, deadline)?;
        Ok(self.parse_reply(&message).unwrap_or_else(|| Reply::Failed("it replies to another query".into())))
    }

    /// Parses a reply. Returns `None` if the message is not a reply to this query.
    fn parse_reply(&self, message: &[u8]) -> Option<Reply> {
        let is_reply = header_buffer::has_flags(message, PacketFlag::RESPONSE).ok()?;
        if !is_reply || header_buffer::id(message).ok()? != self.id {
            return None;
        }
        // Some servers leave out the question when they refuse a query. Such a reply states nothing about the name.
        if header_buffer::questions(message).ok()? == 0 {
            return match header_buffer::rcode(message).ok()? {
                RCODE::NoError | RCODE::NameError => None,
                code => Some(Reply::ErrorCode(code.into())),
            };
        }
        // Other replies repeat the name and the type of the query, in any letter case.
        let question = message.get(HEADER_BYTES..self.bytes.len())?;
        if !question.eq_ignore_ascii_case(self.bytes.get(HEADER_BYTES..)?) {
            return None;
        }
        if header_buffer::has_flags(message, PacketFlag::TRUNCATION).ok()? {
            return Some(Reply::Truncated);
        }
        let Ok(packet) = Packet::parse(message) else {
            return Some(Reply::Failed("its reply cannot be read".into()));
        };
        let expected_flags = [PacketFlag::AUTHORITATIVE_ANSWER, PacketFlag::RECURSION_AVAILABLE];
        let is_referral = packet.answers.is_empty()
            && packet.additional_records.is_empty()
            && !expected_flags.into_iter().any(|flag| packet.has_flags(flag));
        Some(match packet.rcode() {
            RCODE::NoError if is_referral => Reply::Failed("it refers to others".into()),
            RCODE::NoError | RCODE::NameError => Reply::Targets(match self.kind {
                TYPE::SRV => parse_srv_targets(&packet, |_| true),
                _ => {
                    let addrs = extract_addresses(&packet.answers, |_| true).into_iter();
                    addrs.map(|ip| SrvTarget { addrs: vec![ip], ..SrvTarget::default() }).collect()
                }
            }),
            code => Reply::ErrorCode(code.into()),
        })
    }
}

/// Creates a message that requests the records of a name.
pub(super) fn new_query(id: u16, name: Name<'_>, kind: TYPE) -> Packet<'_> {
    let kind = QTYPE::TYPE(kind);
    let class = QCLASS::CLASS(CLASS::IN);
    let mut packet = Packet::new_query(id);
    packet.questions.push(simple_dns::Question::new(name, kind, class, false));
    packet
}

/// Returns the targets of those SRV records in a message for which `is_wanted` returns true.
pub(super) fn parse_srv_targets(
    message: &Packet<'_>,
    is_wanted: impl Fn(&ResourceRecord<'_>) -> bool,
) -> Vec<SrvTarget> {
    let records = || message.answers.iter().chain(&message.additional_records);
    let services = records().filter(|record| is_wanted(record)).filter_map(|record| match &record.rdata {
        // An SRV record with an empty target states that the service does not exist.
        RData::SRV(srv) if !srv.target.get_labels().is_empty() => Some(srv),
        _ => None,
    });
    let target = |srv: &simple_dns::rdata::SRV<'_>| SrvTarget {
        priority: srv.priority,
        weight: srv.weight,
        host: srv.target.to_string(),
        port: srv.port,
        addrs: extract_addresses(records(), |record| record.name == srv.target),
    };
    services.map(target).collect()
}

/// Returns the addresses of the A and AAAA records for which `is_wanted` returns true.
fn extract_addresses<'r, 'm: 'r>(
    records: impl IntoIterator<Item = &'r ResourceRecord<'m>>,
    is_wanted: impl Fn(&ResourceRecord<'_>) -> bool,
) -> Vec<IpAddr> {
    let wanted = records.into_iter().filter(|record| is_wanted(record));
    let addrs = wanted.filter_map(|record| match &record.rdata {
        RData::A(a) => Some(IpAddr::from(Ipv4Addr::from(a.address))),
        RData::AAAA(a) => Some(IpAddr::from(Ipv6Addr::from(a.address))),
        _ => None,
    });
    addrs.take(MAX_ADDRESSES).collect()
}

/// Returns the time left before the given deadline, or a timeout error if the deadline has passed.
fn time_left(until: Instant) -> io::Result<Duration> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::Error::new(ErrorKind::TimedOut, "no reply in time")) } else { Ok(left) }
}

fn read_exact_before(socket: &mut TcpStream, mut buffer: &mut [u8], deadline: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        socket.set_read_timeout(Some(time_left(deadline)?))?;
        match socket.read(buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(len) => buffer = buffer.get_mut(len..).unwrap_or_default(),
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
