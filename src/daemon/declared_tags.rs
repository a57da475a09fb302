//! Collects the kinds that members declare for their tags (`wire/tags.rs`). Commands get them with the `stats` reply,
//! because the record of a member is a public type, which cannot gain a field.

use crate::membership::Members;
use crate::model::{TagKind, Text};
use std::collections::BTreeSet;

/// Maximum total size of the names, in bytes. Members can publish any number of tags.
const MAX_NAME_BYTES: usize = 16 * 1024;

/// Names of the declared tags, for each kind.
pub(super) struct DeclaredTags([(TagKind, BTreeSet<Text>); 3]);

impl DeclaredTags {
    /// Collects the declarations of all members that have not left for good.
    pub(super) fn collect(members: &Members) -> DeclaredTags {
        let mut kinds = TagKind::ALL.map(|kind| (kind, BTreeSet::new()));
        let mut bytes = 0;
        for row in members.rows().filter(|row| row.is_active() || row.is_expected()) {
            row.meta.for_each_declared_tag(&mut |name, declared| {
                // A name with a space cannot be listed, because spaces separate the names.
                if let Some((_, names)) = kinds.iter_mut().find(|(kind, _)| *kind == declared)
                    && bytes < MAX_NAME_BYTES
                    && !names.contains(name)
                    && !name.contains(&b' ')
                {
                    bytes += name.len();
                    names.insert(Text::from(name));
                }
            });
        }
        DeclaredTags(kinds)
    }

    /// Returns each kind that has any names, with these names separated by spaces.
    pub(super) fn entries(&self) -> impl Iterator<Item = (TagKind, Vec<u8>)> {
        let join = |names: &BTreeSet<Text>| names.iter().map(Text::as_bytes).collect::<Vec<_>>().join(&b' ');
        self.0.iter().filter(|(_, names)| !names.is_empty()).map(move |(kind, names)| (*kind, join(names)))
    }
}
