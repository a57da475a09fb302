//! DNS names. They are stored as in a DNS message (a length byte before each label), but in lower case and without the
//! final empty label.

use crate::model::{Problem, problem};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Maximum length of a name without the final empty label, in bytes (RFC 1035).
pub(super) const MAX_NAME_LEN: usize = 254;
/// Maximum length of a label, in bytes.
pub(super) const MAX_LABEL_LEN: usize = 63;
/// Maximum length of the domain, in characters. The limit leaves room for the names below the domain.
const MAX_DOMAIN_LEN: usize = 128;

/// DNS domain that the agent serves, such as `serf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain(pub(super) Vec<u8>);

impl FromStr for Domain {
    /// Error message that describes what a valid domain looks like.
    type Err = Problem;

    fn from_str(text: &str) -> Result<Domain, Problem> {
        let text = text.trim_suffix('.');
        encode(text.as_bytes()).filter(|_| text.len() <= MAX_DOMAIN_LEN).map(Domain).ok_or_else(|| {
            problem!(
                "a name such as 'serf' or 'serf.example.com': letters, digits, '-' and '_', at most \
                 {MAX_LABEL_LEN} between two dots and {MAX_DOMAIN_LEN} in all"
            )
        })
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels: Vec<&[u8]> = labels(&self.0).collect();
        f.write_str(&String::from_utf8_lossy(&labels.join(&b'.')))
    }
}

/// Encodes a dotted name such as `web.serf`. Returns `None` if clients would reject the text as a host name.
pub(super) fn encode(text: &[u8]) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len() + 1);
    for label in text.split(|byte| *byte == b'.') {
        let is_plain = label.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        if !is_plain || !(1..=MAX_LABEL_LEN).contains(&label.len()) {
            return None;
        }
        name.push(label.len() as u8);
        name.extend(label.iter().map(u8::to_ascii_lowercase));
    }
    (name.len() <= MAX_NAME_LEN).then_some(name)
}

/// Returns the first label of a name, and the parent of the name.
pub(super) fn split_first_label(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = name.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

/// Returns a name and all its ancestors except the root, beginning with the name.
pub(super) fn suffixes(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(name), |name| Some(split_first_label(name)?.1))
        .take_while(|name| !name.is_empty())
}

fn labels(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    suffixes(name).filter_map(|name| Some(split_first_label(name)?.0))
}

/// Returns the labels before `parent`, or `None` if the name is neither `parent` nor below it.
pub(super) fn strip_parent<'a>(name: &'a [u8], parent: &[u8]) -> Option<&'a [u8]> {
    // Matching bytes are not enough, because a label can contain bytes that look like the start of another label. So
    // also check that the suffix begins at a real label boundary.
    name.strip_suffix(parent).filter(|_| suffixes(name).any(|suffix| suffix.len() == parent.len()))
}

/// Parses a name below `in-addr.arpa` or `ip6.arpa` into the range of addresses that it covers. Returns `None` for
/// other names, and for names that are not the usual notation of an address or a network.
pub(super) fn parse_reverse_name(name: &[u8]) -> Option<RangeInclusive<IpAddr>> {
    let (parts, is_ipv4) = match strip_parent(name, b"\x07in-addr\x04arpa") {
        Some(parts) => (parts, true),
        None => (strip_parent(name, b"\x03ip6\x04arpa")?, false),
    };
    let (radix, part_bits, mut free_bits) = if is_ipv4 { (10, 8, 32u32) } else { (16, 4, 128) };
    let mut first = 0u128;
    let parts: Vec<&[u8]> = labels(parts).collect();
    for part in parts.iter().rev() {
        let is_usual = part.len() == 1 || is_ipv4 && matches!(part, [b'1'..=b'9', ..]);
        let number = u8::from_str_radix(str::from_utf8(part).ok().filter(|_| is_usual)?, radix).ok()?;
        free_bits = free_bits.checked_sub(part_bits)?;
        first |= u128::from(number) << free_bits;
    }
    if parts.is_empty() {
        return None;
    }
    let ip = |bits: u128| {
        if is_ipv4 { IpAddr::from(Ipv4Addr::from(bits as u32)) } else { IpAddr::from(Ipv6Addr::from(bits)) }
    };
    Some(ip(first)..=ip(first | ((1 << free_bits) - 1)))
}
