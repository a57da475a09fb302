//! Decides the response code and the records for a query.

use super::name::{Domain, MAX_NAME_LEN, parse_reverse_name, strip_parent};
use super::query::{self, HEADER_LEN, OPCODE, Query};
use super::reply::{CLASS_IN, Code, MAX_UDP_LEN, Reply, Section, compression_pointer};
use super::zone::{Host, ListKind, ListedHost, Selection, Zone};
use crate::membership::{Changes, Contact};
use crate::model::choose_leader;
use crate::telemetry::counters;
use fastrand::Rng;
use std::net::IpAddr;

// Types of records and queries.
const A: u16 = 1;
const SOA: u16 = 6;
const PTR: u16 = 12;
const AAAA: u16 = 28;
const SRV: u16 = 33;
const IXFR: u16 = 251;
const AXFR: u16 = 252;
/// Query type or query class that matches any record.
const ANY: u16 = 255;

/// Maximum size of a UDP reply to a client without EDNS, in bytes. Smaller EDNS sizes are raised to this size.
const PLAIN_UDP_LEN: u16 = 512;
/// Priority and weight of all SRV records. haproxy would send nothing to a server with the weight 0.
const PRIORITY_AND_WEIGHT: [u8; 4] = [0, 1, 0, 1];

#[derive(Clone, Debug)]
pub struct ZoneConfig {
    pub domain: Domain,
    /// Time for which clients may cache replies, including negative ones, in seconds.
    pub ttl: u32,
    /// Whether the agent is configured to join other members. If so, unknown names get SERVFAIL instead of NXDOMAIN
    /// until the first join has succeeded.
    pub has_seeds: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Generates replies to DNS queries from its own copy of the membership table.
#[derive(Debug)]
pub struct Responder {
    pub(super) zone: Zone,
    ttl: u32,
    has_seeds: bool,
    contact: Contact,
}

impl Responder {
    pub fn new(ZoneConfig { domain, ttl, has_seeds }: ZoneConfig) -> Responder {
        Responder { zone: Zone::new(domain), ttl, has_seeds, contact: Contact::default() }
    }

    /// Applies changes of the membership table. Unchanged members cause no work.
    pub fn apply_changes(&mut self, changes: Changes) {
        self.contact = changes.contact;
        changes.members.into_iter().for_each(|(name, change)| self.zone.update_member(name, change));
    }

    /// Writes the reply to a message into `buffer`. Returns `None` if the message gets no reply.
    pub fn handle_query<'a>(
        &self,
        message: &[u8],
        transport: Transport,
        rng: &mut Rng,
        buffer: &'a mut Vec<u8>,
    ) -> Option<&'a [u8]> {
        let Some((header, query)) = query::parse(message) else {
            counters::DNS_MALFORMED.inc();
            return None;
        };
        counters::DNS_QUERIES.inc();
        let edns = query.and_then(|query| query.edns);
        let limit = match transport {
            Transport::Udp => edns.map_or(0, |edns| edns.size).clamp(PLAIN_UDP_LEN, MAX_UDP_LEN),
            Transport::Tcp => u16::MAX,
        };
        let mut reply = Reply::new(buffer, header, query.as_ref(), limit.into(), self.ttl);
        let code = match query {
            _ if header.flags & OPCODE != 0 => Code::NotImplemented,
            None => Code::FormatError,
            Some(_) if edns.is_some_and(|edns| edns.version > 0) => Code::BadVersion,
            Some(Query { class: CLASS_IN | ANY, record_type: AXFR | IXFR, .. }) => Code::Refused,
            Some(query @ Query { class: CLASS_IN | ANY, .. }) => self.resolve_query(&query, rng, &mut reply),
            Some(_) => Code::Refused,
        };
        reply.finish(code);
        Some(buffer)
    }

    fn resolve_query(&self, query: &Query<'_>, rng: &mut Rng, reply: &mut Reply<'_>) -> Code {
        let mut name = [0; MAX_NAME_LEN];
        let name = &mut name[..query.name.len()];
        name.copy_from_slice(query.name);
        // Lowercasing does not change the length bytes: they are at most 63, which is below all ASCII letters.
        name.make_ascii_lowercase();
        let Some(relative) = strip_parent(name, &self.zone.domain.0) else {
            return self.resolve_reverse_name(name, query.record_type, reply);
        };
        let selection = self.zone.look_up_name(relative);
        // Before the first join, reply with an error instead of a negative reply. A resolver would cache a negative
        // reply, whereas after an error it retries or queries another agent.
        let is_denial =
            |selection: &Selection| !selection.has_only_descendants() && selection.hosts().next().is_none();
        if self.has_seeds && self.contact == Contact::NeverJoined && selection.as_ref().is_none_or(is_denial)
        {
            return Code::ServerFailure;
        }
        if let Some(selection) = &selection {
            self.add_records(selection, query.record_type, rng, reply);
        }
        if !reply.has_answers() {
            let is_requested = relative.is_empty() && matches!(query.record_type, SOA | ANY);
            self.add_soa(
                if is_requested { Section::Answer } else { Section::Authority },
                relative.len(),
                reply,
            );
        }
        if selection.is_some() { Code::NoError } else { Code::NoSuchName }
    }

    /// Resolves a reverse lookup for the address of a member. A query for a network that contains such an address gets
    /// an empty reply, because resolvers query the network before the address. All other queries are refused.
    fn resolve_reverse_name(&self, name: &[u8], record_type: u16, reply: &mut Reply<'_>) -> Code {
        let Some(range) = parse_reverse_name(name) else { return Code::Refused };
        let is_address = range.start() == range.end();
        let Some(members) = self.zone.members_at_first_address(range) else { return Code::Refused };
        if is_address && matches!(record_type, PTR | ANY) {
            let mut targets = members.iter().filter_map(|listed| listed.host.target.as_deref());
            targets.try_for_each(|target| reply.add_answer(PTR, &[target]).map(drop));
        } else {
            self.add_soa(Section::Authority, 0, reply);
        }
        Code::NoError
    }

    /// Adds the SOA record of the zone whose name begins at `offset` in the name of the query. The record determines
    /// how long resolvers cache a negative reply. Its other values only matter for zone transfers, which are refused.
    fn add_soa(&self, section: Section, offset: usize, reply: &mut Reply<'_>) {
        let Some(zone) = compression_pointer(HEADER_LEN + offset) else { return };
        let numbers = [1, 3600, 600, 86_400, self.ttl].map(u32::to_be_bytes);
        reply.add_record(section, &zone, SOA, &[&zone, b"\x0ahostmaster", &zone, numbers.as_flattened()]);
    }

    fn add_records(&self, selection: &Selection<'_>, record_type: u16, rng: &mut Rng, reply: &mut Reply<'_>) {
        let leader = selection.is_election.then(|| self.find_leader(selection));
        // If the only other member has failed, this agent may be the one that is disconnected. The failed member is
        // therefore still returned if the reply would otherwise be empty.
        let only_confirmed =
            self.contact == Contact::LostOnlyPeer && selection.hosts().any(|host| !host.is_unconfirmed);
        let is_wanted = |listed: &&ListedHost| match leader {
            Some(leader) => leader.is_some_and(|leader| leader.member.name == listed.host.member.name),
            None => selection.contains(&listed.host) && !(only_confirmed && listed.host.is_unconfirmed),
        };
        if record_type == SRV {
            return add_srv_records(&mut selection.candidates(ListKind::Srv).iter().filter(is_wanted), reply);
        }
        for (list, listed_type) in [(ListKind::Ipv4, A), (ListKind::Ipv6, AAAA)] {
            let candidates = selection.candidates(list);
            // A query of type ANY gets only one type of record (RFC 8482).
            if !candidates.is_empty()
                && (record_type == listed_type || record_type == ANY && !reply.has_answers())
            {
                // Start at a random member, so that each member has the same chance to appear in a truncated reply.
                let (before, after) = candidates.split_at(rng.usize(..candidates.len()));
                add_address_records(
                    &mut after.iter().chain(before).filter(is_wanted),
                    listed_type,
                    rng,
                    reply,
                );
            }
        }
    }

    /// Returns the leader of an election, as `serf leader` does. Returns `None` if this agent is isolated, because the
    /// other members may have elected a new leader.
    fn find_leader<'a>(&self, selection: &Selection<'a>) -> Option<&'a Host> {
        let is_cut_off = matches!(self.contact, Contact::Isolated | Contact::LostOnlyPeer);
        choose_leader(selection.hosts().filter(|_| !is_cut_off), |host| (host.is_suspect, &host.member.name))
    }
}

/// Returns an address as 16 bytes. An IPv4 address is in the last four.
fn ipv6_octets(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// Adds A or AAAA records in random order. Members that share an address get one record.
fn add_address_records(
    members: &mut dyn Iterator<Item = &ListedHost>,
    record_type: u16,
    rng: &mut Rng,
    reply: &mut Reply<'_>,
) {
    let length = if record_type == A { 4 } else { 16 };
    // Collect one address more than fits, so that the reply is marked as truncated if there are too many.
    let wanted = reply.room_for_answers(length) + 1;
    let mut addresses: Vec<u128> = Vec::new();
    while addresses.len() < wanted {
        let known = addresses.len();
        addresses
            .extend((&mut *members).take(wanted).map(|listed| u128::from_be_bytes(ipv6_octets(listed.ip))));
        if addresses.len() == known {
            break;
        }
        addresses.sort_unstable();
        addresses.dedup();
    }
    rng.shuffle(&mut addresses);
    addresses
        .iter()
        .try_for_each(|ip| reply.add_answer(record_type, &[&ip.to_be_bytes()[16 - length..]]).map(drop));
}

/// Adds SRV records in the order of the members' names. If all of them fit, adds as many of their addresses as
/// possible.
fn add_srv_records(members: &mut dyn Iterator<Item = &ListedHost>, reply: &mut Reply<'_>) {
    let mut added = Vec::new();
    for ListedHost { host, ip, port } in members {
        let Some(target) = host.target.as_deref() else { continue };
        // The target must not be compressed (RFC 2782).
        let Some(data) = reply.add_answer(SRV, &[&PRIORITY_AND_WEIGHT, &port.to_be_bytes(), target]) else {
            return;
        };
        added.push((*ip, target, compression_pointer(data + PRIORITY_AND_WEIGHT.len() + size_of_val(port))));
    }
    for (ip, target, pointer) in added {
        // Point to the SRV target, because haproxy compares it with the name of the address record byte by byte.
        let owner = pointer.as_ref().map_or(target, |pointer| pointer);
        let (record_type, start) = if ip.is_ipv4() { (A, 12) } else { (AAAA, 0) };
        reply.add_record(Section::Additional, owner, record_type, &[&ipv6_octets(ip)[start..]]);
    }
}
