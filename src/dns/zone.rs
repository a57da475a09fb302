//! The names below the domain, and the members that each name resolves to.
//!
//! Each member owns several names: its node name, and for each of its tags a tag name, a service name and an election
//! name. A name exists as long as some member in the table owns that name or a name below it. Whether the name resolves
//! to the member depends on the member's status. A service whose members have all failed therefore gets an empty reply
//! instead of NXDOMAIN.
//!
//! A service name stays in the zone even when no member has its tag any more, because a restarted member lacks the tag
//! until its check has run.

use super::name::{self, Domain, MAX_NAME_LEN, split_first_label, strip_parent, suffixes};
use crate::membership::MemberChange;
use crate::model::{
    Availability, DEFAULT_PORT_TAG, Instances, Member, NodeName, ResultTag, Role, Status, Text, parse_port,
};
use crate::telemetry::counters;
use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::rc::Rc;

/// Maximum memory of the zone, in bytes. This is enough for the largest supported cluster with a dozen tags per member.
///
/// Every tag creates several DNS names, which can take a hundred times as much memory as the tag itself. Without a
/// limit, members with hundreds of tiny tags could exhaust the memory.
const MAX_ZONE_BYTES: usize = 256 << 20;
/// Estimated memory of a name in the zone, in bytes.
const NAME_MEMORY: usize = 256;
/// Estimated memory of a reference from a member to a name, in bytes.
const REFERENCE_MEMORY: usize = 32;

/// Maximum number of service names that stay in the zone even if no member provides the service.
const MAX_KEPT_SERVICES: usize = 4096;

/// Kind of name, which is determined by the label before the domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameKind {
    Node,
    Service,
    Tag,
    Leader,
}

const KINDS: [(NameKind, &[u8]); 4] = [
    (NameKind::Node, b"\x04node"),
    (NameKind::Service, b"\x07service"),
    (NameKind::Tag, b"\x03tag"),
    (NameKind::Leader, b"\x06leader"),
];

#[derive(Debug)]
pub(super) struct Host {
    pub member: Member,
    pub is_suspect: bool,
    /// Whether the member was marked as failed while this agent may have been cut off from the cluster. Such a member
    /// may in fact still be running.
    is_unconfirmed: bool,
    /// Fully qualified DNS name of the member, for SRV and PTR records. `None` if the member's name is not a valid DNS
    /// name.
    pub target: Option<Box<[u8]>>,
    /// Keyed hashes of the member's tag names. They are used to filter members if a query asks for several tags.
    tag_hashes: Box<[u64]>,
}

/// Entry in the list of members that a name resolves to.
#[derive(Debug)]
pub(super) struct ListedHost {
    pub host: Rc<Host>,
    /// Copy of the member's address. In a large cluster, reading the address through `host` would cause CPU cache
    /// misses.
    pub ip: IpAddr,
    /// Port for the SRV record, or 0 if there is none.
    pub port: u16,
    /// Whether the member is alive. For a leader name (`<election>.leader`), the member must also have the role
    /// `active`. A member without the flag is in a reply only if no member with the flag is.
    pub is_current: bool,
}

/// Index into the member lists of a name. Each record type has its own list, so that an AAAA query does not have to
/// scan all members with IPv4 addresses.
#[derive(Clone, Copy, Debug)]
pub(super) enum ListKind {
    Ipv4,
    Ipv6,
    Srv,
}

/// Owners and member lists of a name in the zone.
#[derive(Debug, Default)]
struct NameEntry {
    /// Number of members that own this name.
    owners: u32,
    /// Number of times that a member has registered this name or a name below it. The name exists while the count is
    /// above zero.
    references: u32,
    /// Whether this is a service name that stays in the zone even if no member provides the service. Such a name gets
    /// one extra count in `owners`, so that the count never drops to zero.
    is_kept: bool,
    /// Members for each [`ListKind`], ordered by name. The order makes truncated SRV replies the same on all agents.
    lists: [Vec<ListedHost>; 3],
}

struct OwnedName {
    kind: NameKind,
    /// Labels to the left of the kind's label, such as `web` in `web.service.serf`.
    name: Vec<u8>,
    /// `None` if queries for this name never return the member. Otherwise the value for [`ListedHost::is_current`].
    listing: Option<bool>,
    /// Whether A and AAAA queries return the member. An address stands for all instances of a service, so it is not
    /// returned while one of them fails.
    has_address: bool,
    /// Ports for SRV records.
    ports: Vec<u16>,
}

/// Result of a successful lookup of a name.
#[derive(Default)]
pub(super) struct Selection<'a> {
    /// Entry of the name. `None` if the name exists only because there are names below it.
    entry: Option<&'a NameEntry>,
    /// Entry of the service whose ports the SRV records have, if the query asks for one tag `passing.<service>`.
    service: Option<&'a NameEntry>,
    /// Hashes of the additional tags that a member must have, if the query asks for several tags.
    tag_hashes: Vec<u64>,
    /// Name of the election, if the query asks for its leader (`<election>.leader.<domain>`).
    pub election: Option<&'a [u8]>,
}

impl<'a> Selection<'a> {
    /// Returns the members that the name resolves to for one record type. The caller has to filter them with
    /// [`Selection::contains`], because the query may require additional tags.
    pub(super) fn candidates(&self, list: ListKind) -> &'a [ListedHost] {
        let entry = match list {
            ListKind::Srv => self.service.or(self.entry),
            ListKind::Ipv4 | ListKind::Ipv6 => self.entry,
        };
        entry.map_or(&[], |entry| &entry.lists[list as usize])
    }

    /// Returns whether the name exists only because there are names below it.
    pub(super) fn has_only_descendants(&self) -> bool {
        self.entry.is_none_or(|entry| entry.owners == 0)
    }

    pub(super) fn contains(&self, host: &Host) -> bool {
        self.tag_hashes.iter().all(|hash| host.tag_hashes.contains(hash))
    }

    /// Returns all selected members: those with an IPv4 address, then the others.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &'a ListedHost> {
        let both = self.candidates(ListKind::Ipv4).iter().chain(self.candidates(ListKind::Ipv6));
        both.filter(|listed| self.contains(&listed.host))
    }

    /// Returns the selected instances. Their members are missing from [`Selection::hosts`] if other instances fail.
    pub(super) fn instances(&self) -> impl Iterator<Item = &'a ListedHost> {
        self.candidates(ListKind::Srv).iter().filter(|listed| self.contains(&listed.host))
    }
}

#[derive(Debug)]
pub(super) struct Zone {
    pub domain: Domain,
    hosts: HashMap<NodeName, Rc<Host>>,
    /// Names of each [`NameKind`], without the label of the kind and without the domain.
    names: [HashMap<Box<[u8]>, NameEntry>; 4],
    /// Members that have a DNS name and have not left, by address.
    addresses: BTreeMap<IpAddr, Vec<ListedHost>>,
    /// Sum of `references` over all name entries, plus the SRV records of further instances. It is used to estimate the
    /// memory of the zone.
    references: usize,
    num_kept_services: usize,
    /// Maximum memory of the zone, in bytes. When it is reached, new and changed members are left out.
    pub max_memory: usize,
}

impl Zone {
    pub(super) fn new(domain: Domain) -> Zone {
        Zone {
            domain,
            hosts: HashMap::new(),
            names: Default::default(),
            addresses: BTreeMap::new(),
            references: 0,
            num_kept_services: 0,
            max_memory: MAX_ZONE_BYTES,
        }
    }

    /// Adds a service name to the zone permanently, so that it exists even while no member provides the service.
    pub(super) fn register_service_name(&mut self, service: &Text) {
        let name = name::encode(service.as_bytes()).filter(|_| self.num_kept_services < MAX_KEPT_SERVICES);
        let Some(name) = name else { return };
        let names = &mut self.names[NameKind::Service as usize];
        let entry = names.entry(name.as_slice().into()).or_default();
        if !std::mem::replace(&mut entry.is_kept, true) {
            entry.owners += 1;
            self.num_kept_services += 1;
            suffixes(&name).for_each(|suffix| names.entry(suffix.into()).or_default().references += 1);
        }
    }

    /// Replaces the names of one member.
    pub(super) fn update_member(&mut self, name: NodeName, change: MemberChange) {
        if let Some(old) = self.hosts.remove(&name) {
            let owned = owned_names(&old.member, old.is_unconfirmed);
            self.add_or_remove_names(&old, &owned, false);
        }
        let MemberChange { member: Some(member), is_suspect, is_unconfirmed, .. } = change else { return };
        let names: usize = self.names.iter().map(HashMap::len).sum();
        if names * NAME_MEMORY + self.references * REFERENCE_MEMORY >= self.max_memory {
            return counters::DNS_LEFT_OUT.inc();
        }
        for (check, _) in member.meta.tags().0.iter().filter(|(_, value)| ResultTag::is_check_result(value)) {
            self.register_service_name(check);
        }
        let owned = owned_names(&member, is_unconfirmed);
        let tags = owned.iter().filter(|owned| owned.kind == NameKind::Tag);
        let tag_hashes = tags.map(|tag| self.tag_hash(&tag.name)).collect();
        let target = owned.iter().find(|owned| owned.kind == NameKind::Node);
        let target =
            target.map(|own| [&own.name, KINDS[NameKind::Node as usize].1, &self.domain.0, &[0]].concat());
        let target = target.filter(|target| target.len() <= MAX_NAME_LEN + 1).map(Vec::into_boxed_slice);
        let host = Rc::new(Host { member, is_suspect, is_unconfirmed, target, tag_hashes });
        self.add_or_remove_names(&host, &owned, true);
        self.hosts.insert(name, host);
    }

    /// Adds or removes the names and the address of a member.
    fn add_or_remove_names(&mut self, host: &Rc<Host>, owned: &[OwnedName], is_added: bool) {
        let ip = host.member.addr.ip();
        let step = if is_added { 1 } else { -1 };
        let listed = |port, is_current| ListedHost { host: Rc::clone(host), ip, port, is_current };
        for OwnedName { kind, name, listing, has_address, ports } in owned {
            let further_instances = ports.len().saturating_sub(1) as isize;
            self.references = self.references.wrapping_add_signed(step as isize * further_instances);
            let names = &mut self.names[*kind as usize];
            for suffix in suffixes(name) {
                let entry = names.entry(suffix.into()).or_default();
                let is_owned = suffix.len() == name.len();
                self.references = self.references.wrapping_add_signed(step as isize);
                entry.references = entry.references.wrapping_add_signed(step);
                entry.owners = entry.owners.wrapping_add_signed(if is_owned { step } else { 0 });
                if let Some(is_current) = listing.filter(|_| is_owned) {
                    if *has_address {
                        let family = if ip.is_ipv4() { ListKind::Ipv4 } else { ListKind::Ipv6 };
                        add_or_remove_host(
                            &mut entry.lists[family as usize],
                            listed(0, is_current),
                            is_added,
                        );
                    }
                    for port in ports.iter().filter(|_| host.target.is_some()) {
                        let list = &mut entry.lists[ListKind::Srv as usize];
                        add_or_remove_host(list, listed(*port, is_current), is_added);
                    }
                }
                if entry.references == 0 {
                    names.remove(suffix);
                }
            }
        }
        if host.target.is_some() {
            let list = self.addresses.entry(ip).or_default();
            add_or_remove_host(list, listed(0, true), is_added);
            if list.is_empty() {
                self.addresses.remove(&ip);
            }
        }
    }

    fn tag_hash(&self, tag: &[u8]) -> u64 {
        self.hosts.hasher().hash_one(tag)
    }

    /// Finds the lowest address of a member in this range, and returns all members with that address.
    pub(super) fn members_at_first_address(&self, range: RangeInclusive<IpAddr>) -> Option<&[ListedHost]> {
        self.addresses.range(range).next().map(|(_, list)| list.as_slice())
    }

    /// Looks up a name without the domain. Returns `None` if it does not exist.
    pub(super) fn look_up_name(&self, name: &[u8]) -> Option<Selection<'_>> {
        if name.is_empty() {
            return Some(Selection::default());
        }
        let (kind, name) =
            KINDS.iter().find_map(|(kind, label)| Some((*kind, strip_parent(name, label)?)))?;
        let names = &self.names[kind as usize];
        let select = |name: &[u8]| {
            let (name, entry) = names.get_key_value(name)?;
            let election = (kind == NameKind::Leader && entry.owners > 0).then_some(&**name);
            Some(Selection { entry: Some(entry), election, ..Selection::default() })
        };
        let protocol = || strip_parent(name, b"\x04_tcp").or_else(|| strip_parent(name, b"\x04_udp"));
        match kind {
            _ if name.is_empty() => Some(Selection::default()),
            NameKind::Tag => self.look_up_tags(name),
            NameKind::Service | NameKind::Leader if protocol().is_some() => {
                let name = protocol()?;
                match split_first_label(name) {
                    None => Some(Selection::default()),
                    Some(([b'_', label @ ..], parent)) => {
                        select(&[&[label.len() as u8], label, parent].concat())
                    }
                    // An SRV name starts with an underscore, so this name has no records. It may still be the parent of
                    // an SRV name, and must then exist. For example, `b._tcp` is the parent of `_a.b._tcp`.
                    Some(_) => names
                        .get(name)
                        .filter(|entry| entry.references > entry.owners)
                        .map(|_| Selection::default()),
                }
            }
            _ => select(name),
        }
    }

    /// Looks up a sequence of tags from right to left. Keys and values can contain dots, so each step takes the longest
    /// tag that exists.
    fn look_up_tags(&self, mut name: &[u8]) -> Option<Selection<'_>> {
        let names = &self.names[NameKind::Tag as usize];
        let mut tags: Vec<(&[u8], &NameEntry)> = Vec::new();
        let mut is_ancestor = false;
        while !name.is_empty() {
            is_ancestor |= names.contains_key(name);
            let is_owned = |tag| names.get(tag).filter(|entry| entry.owners > 0).map(|entry| (tag, entry));
            let Some((tag, entry)) = suffixes(name).find_map(is_owned) else {
                return is_ancestor.then(Selection::default);
            };
            tags.push((tag, entry));
            name = &name[..name.len() - tag.len()];
        }
        let size = |entry: &NameEntry| entry.lists.iter().map(Vec::len).sum::<usize>();
        let (rarest, entry) = *tags.iter().min_by_key(|(_, entry)| size(entry))?;
        let service = self.find_only_service(tags.iter().map(|(tag, _)| *tag));
        // The members of the service need not have the rarest tag.
        let others = tags.iter().filter(|(tag, _)| *tag != rarest || service.is_some());
        let tag_hashes = others.map(|(tag, _)| self.tag_hash(tag)).collect();
        Some(Selection { entry: Some(entry), service, tag_hashes, election: None })
    }

    /// Returns the entry of a service if exactly one of the tags has the form `passing.<service>`.
    fn find_only_service<'t>(&self, tags: impl Iterator<Item = &'t [u8]>) -> Option<&NameEntry> {
        let passing = ResultTag::PASSING.as_str().as_bytes();
        let mut checks = tags.filter_map(split_first_label).filter(|(value, _)| *value == passing);
        let (_, service) = checks.next().filter(|_| checks.next().is_none())?;
        self.names[NameKind::Service as usize].get(service).filter(|entry| entry.owners > 0)
    }
}

/// Adds a member to a list that is sorted by name, or removes it. The order ignores case, so that members that produce
/// the same DNS record are adjacent.
fn add_or_remove_host(list: &mut Vec<ListedHost>, new: ListedHost, is_added: bool) {
    let order = |listed: &ListedHost| {
        let names = [listed, &new].map(|it| it.host.member.name.as_bytes());
        let [own, other] = names.map(|name| name.iter().map(u8::to_ascii_lowercase));
        own.cmp(other).then(listed.port.cmp(&new.port)).then(names[0].cmp(names[1]))
    };
    match list.binary_search_by(order) {
        Err(at) if is_added => {
            // Most lists have only one member, but `Vec` would allocate room for four.
            if list.is_empty() {
                list.reserve_exact(1);
            }
            list.insert(at, new);
        }
        Ok(at) if !is_added => drop(list.remove(at)),
        // The member was already added or removed. This happens if two of its tags differ only in case.
        Ok(_) | Err(_) => {}
    }
}

/// Returns the names that a member owns. Member names and tags that are not valid in DNS are skipped.
fn owned_names(member: &Member, is_unconfirmed: bool) -> Vec<OwnedName> {
    let tags = member.meta.tags();
    let is_alive = member.status == Status::Alive;
    let listing = (is_alive || is_unconfirmed).then_some(is_alive);
    // A member that may still be running keeps the instances that it had while it was alive.
    let assumed_status = if is_unconfirmed { Status::Alive } else { member.status };
    let default_ports =
        Vec::from_iter(tags.value(DEFAULT_PORT_TAG).and_then(|it| parse_port(&it.to_lossy())));
    let with_address =
        |kind, name, listing, ports| OwnedName { kind, name, listing, has_address: true, ports };
    let mut owned = Vec::new();
    if let Some(name) = name::encode(member.name.as_bytes()).filter(|_| member.status != Status::Left) {
        owned.push(with_address(NameKind::Node, name, Some(is_alive), default_ports.clone()));
    }
    for (key, value) in &tags.0 {
        let Some(name) = name::encode(key.as_bytes()) else { continue };
        if let Some(value) = name::encode(value.as_bytes()) {
            owned.push(with_address(
                NameKind::Tag,
                [value, name.clone()].concat(),
                listing,
                default_ports.clone(),
            ));
        }
        let ports = match Availability::of_service(assumed_status, &tags.0, key) {
            Availability::AtPorts(ports) => ports,
            Availability::WithoutPort | Availability::OutOfService => Vec::new(),
        };
        let has_address = *value == ResultTag::PASSING.as_str();
        owned.push(OwnedName { kind: NameKind::Service, name: name.clone(), listing, has_address, ports });
        // Register every participant of the election under the leader name, not only the current leader. This agent may
        // learn the result of a vote before gossip delivers the winner's `active` tag or alive message. The name must
        // already resolve to the winner then.
        let role = ResultTag::parse_role(value);
        let ports = role.map(|_| Instances::from_tags(&tags.0, key).unmarked_ports()).unwrap_or_default();
        owned.push(with_address(
            NameKind::Leader,
            name,
            role.map(|role| is_alive && role == Role::Active),
            ports,
        ));
    }
    owned
}
