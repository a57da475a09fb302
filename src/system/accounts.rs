//! Local users and groups, from `/etc/passwd` and `/etc/group`.
//!
//! The files are parsed directly, because lookups through the C library can block on a directory server such as LDAP,
//! and behave differently in glibc and musl builds.

use std::fs;

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    users: String,
    groups: String,
}

/// Parsed line of `/etc/passwd` or `/etc/group`. `last` holds the primary group id of a user, or the member list of a
/// group.
struct Entry<'a> {
    name: &'a str,
    id: u32,
    last: &'a str,
}

fn entries(text: &str) -> impl Iterator<Item = Entry<'_>> {
    text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split(':');
        Some(Entry { name: fields.next()?, id: fields.nth(1)?.parse().ok()?, last: fields.next()? })
    })
}

/// Returns the numeric id of a user or group. `name` is either a number, or a name to look up in the file content
/// `text`.
fn find_id(text: &str, name: &str) -> Option<u32> {
    name.parse().ok().or_else(|| entries(text).find(|entry| entry.name == name).map(|entry| entry.id))
}

/// Returns whether `uid` may belong to a user that is not mapped into this process's user namespace. Linux reports all
/// such users with the same overflow uid.
pub(crate) fn may_be_unmapped(uid: u32) -> bool {
    const OVERFLOW_UID: u32 = 65_534;
    uid == OVERFLOW_UID
        && fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.trim_end().ends_with(" 4294967295"))
}

impl Accounts {
    /// Reads `/etc/passwd` and `/etc/group`. An unreadable file is treated as empty.
    pub(crate) fn read() -> Accounts {
        let read = |path| String::from_utf8_lossy_owned(fs::read(path).unwrap_or_default());
        Accounts { users: read("/etc/passwd"), groups: read("/etc/group") }
    }

    /// Returns the ids of a user and of its primary group.
    pub(crate) fn ids(&self, user: &str) -> Option<(u32, u32)> {
        let uid = find_id(&self.users, user)?;
        Some((uid, entries(&self.users).find(|entry| entry.id == uid)?.last.parse().ok()?))
    }

    pub(crate) fn group_id(&self, group: &str) -> Option<u32> {
        find_id(&self.groups, group)
    }

    /// Returns the ids of the groups that list this user as a member.
    pub(crate) fn supplementary_groups(&self, uid: u32) -> Vec<u32> {
        let user = self.user_name(uid);
        let groups = entries(&self.groups).filter(|entry| entry.last.split(',').any(|member| member == user));
        groups.map(|entry| entry.id).collect()
    }

    /// Returns the name of the user, or the uid as text if the user is unknown.
    pub(crate) fn user_name(&self, uid: u32) -> String {
        entries(&self.users)
            .find(|entry| entry.id == uid)
            .map_or_else(|| uid.to_string(), |entry| entry.name.into())
    }

    /// Returns whether the user `uid` matches `name`, which is either a user or `@group`. Returns `None` if no such
    /// user or group exists.
    pub(crate) fn includes(&self, name: &str, uid: u32) -> Option<bool> {
        let Some(group) = name.strip_prefix('@') else { return Some(find_id(&self.users, name)? == uid) };
        let gid = find_id(&self.groups, group)?;
        let mut members =
            entries(&self.groups).filter(|entry| entry.id == gid).flat_map(|entry| entry.last.split(','));
        let Some(user) = entries(&self.users).find(|entry| entry.id == uid) else { return Some(false) };
        Some(user.last.parse() == Ok(gid) || members.any(|member| member == user.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_match_by_name_or_number() {
        let accounts = Accounts {
            users: "+\nann:x:1000:100:Ann:/home/ann:/bin/sh\nbob:x:1001:1001::/:\n".into(),
            groups: "users:x:100:\nops:x:50:bobby,bob\nbroken\n".into(),
        };
        let cases = [
            ("ann", [1000].as_slice()),
            ("7", &[7]),
            ("@users", &[1000]),
            ("@ops", &[1001]),
            ("@1001", &[1001]),
        ];
        for (name, expected) in cases {
            let found: Vec<u32> =
                [0, 7, 1000, 1001].into_iter().filter(|uid| accounts.includes(name, *uid).unwrap()).collect();
            assert_eq!(found, expected, "{name}");
        }
        assert!(["ops", "@ann", "", "@", "-1"].iter().all(|name| accounts.includes(name, 1000).is_none()));
        assert_eq!(
            (accounts.ids("ann"), accounts.user_name(1001), accounts.user_name(7)),
            (Some((1000, 100)), "bob".into(), "7".into())
        );
    }
}
