//! Lists of members for other programs: names, addresses, and lines for `/etc/hosts`.
//!
//! Members choose their names themselves and may be hostile. A name with a line break is omitted. `/etc/hosts` takes
//! precedence over DNS, so a name in it must also be a valid host name that does not hide another host, such as
//! `localhost` or a website.

use crate::model::{Text, is_dns_name};
use crate::rpc::record::MemberInfo;
use std::collections::BTreeMap;

/// Lines of the output, and the names of the omitted members.
pub(super) type FormattedMembers<'a> = (Vec<Vec<u8>>, Vec<&'a Text>);

/// Lists the names of the members, one per line.
pub(super) fn format_names(members: &[MemberInfo]) -> FormattedMembers<'_> {
    format_matching_members(members, |m| !m.name.as_bytes().contains(&b'\n'), |m| m.name.as_bytes().to_vec())
}

/// Lists the IP addresses of the members, one per line.
pub(super) fn format_addresses(members: &[MemberInfo]) -> FormattedMembers<'_> {
    (members.iter().map(|member| member.addr.0.to_string().into_bytes()).collect(), Vec::new())
}

/// Formats the members as lines for `/etc/hosts`. Names that contain dots are omitted unless `dots` is true, because a
/// member named `example.com` would hijack that domain. `dots` is true if the user has selected the members by name.
pub(super) fn format_hosts_lines(members: &[MemberInfo], dots: bool) -> FormattedMembers<'_> {
    // Host names are case-insensitive, so in `/etc/hosts` a member `WEB` could hijack the name of a member `web`. If
    // several names differ only in case, omit all of them.
    let mut name_counts = BTreeMap::new();
    for member in members {
        *name_counts.entry(member.name.as_bytes().to_ascii_lowercase()).or_insert(0) += 1;
    }
    let fits = |m: &MemberInfo| {
        let name = m.name.as_bytes();
        is_host_name(name)
            && (dots || !name.contains(&b'.'))
            && name_counts.get(&name.to_ascii_lowercase()) == Some(&1)
    };
    format_matching_members(members, fits, |m| {
        [m.addr.0.to_string().as_bytes(), b"\t", m.name.as_bytes()].concat()
    })
}

pub(super) fn format_matching_members<'a>(
    members: &'a [MemberInfo],
    fits: impl Fn(&MemberInfo) -> bool,
    line: impl Fn(&MemberInfo) -> Vec<u8>,
) -> FormattedMembers<'a> {
    let (fit, unfit): (Vec<_>, Vec<_>) = members.iter().partition(|member| fits(member));
    (fit.into_iter().map(line).collect(), unfit.into_iter().map(|member| &member.name).collect())
}

/// Returns whether the text is a host name that is neither an IP address nor a name of the local host.
fn is_host_name(name: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_label =
        |label: &str| label.chars().all(is_plain) && !label.starts_with('-') && !label.ends_with('-');
    let is_of_this_host = name.starts_with("ip6-") || name.split('.').any(|l| l.starts_with("localhost"));
    let is_number =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    is_dns_name(&name) && name.split('.').all(is_label) && !is_of_this_host && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(names: &[&str]) -> Vec<MemberInfo> {
        names.iter().map(|name| MemberInfo { name: (*name).into(), ..MemberInfo::default() }).collect()
    }

    fn shown((lines, left_out): FormattedMembers<'_>) -> (String, usize) {
        (String::from_utf8(lines.join(&b'\n')).unwrap(), left_out.len())
    }

    #[test]
    fn names_with_line_breaks_are_omitted() {
        let some = members(&["a b", "x\ny", "é"]);
        assert_eq!(shown(format_names(&some)), ("a b\né".into(), 1));
    }

    #[test]
    fn unsafe_host_names_are_omitted() {
        let plain = members(&["web-1", "db_2"]);
        assert_eq!(shown(format_hosts_lines(&plain, false)), ("0.0.0.0\tweb-1\n0.0.0.0\tdb_2".into(), 0));
        for name in [
            "a b",
            "a\tb",
            "a\nb",
            "a\n1.2.3.4 b",
            "a#",
            "é",
            "-a",
            "a-",
            "localhost",
            "LocalHost",
            "localhost.localdomain",
            "x.localhost",
            "ip6-loopback",
            "10.0.0.1",
            "127.1",
            "7",
            "a..b",
            ".a",
            "a.",
            &"a".repeat(64),
            &"a.".repeat(127),
        ] {
            assert_eq!(shown(format_hosts_lines(&members(&[name]), true)), (String::new(), 1), "{name:?}");
        }
        let site = members(&["web-1.example.com"]);
        assert_eq!(shown(format_hosts_lines(&site, false)), (String::new(), 1));
        assert_eq!(shown(format_hosts_lines(&site, true)), ("0.0.0.0\tweb-1.example.com".into(), 0));
        assert_eq!(shown(format_hosts_lines(&members(&["DB", "db", "x"]), false)), ("0.0.0.0\tx".into(), 2));
    }
}
