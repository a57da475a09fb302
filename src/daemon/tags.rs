//! This member's tags, which come from the configuration and from changes at run time.
//!
//! The changes are stored separately, so that a reload of the configuration does not revert them. If a tags file is
//! configured, the configuration contains no tags, and the file contains the result of all changes.
//!
//! The results of health checks and the roles in elections are tags, too, but they are not written to the file. An
//! operator can set such a tag to `maintenance`. Until the operator deletes it, this value hides the result of the
//! check, or excludes the member from the election. Other values are refused, and ignored if an old tags file contains
//! them.

use crate::config::text_file::{self, FileKind, FileProblem, TextFile, first_non_utf8_line};
use crate::model::{Tags, Text};
use crate::node::leader::Role;
use crate::node::scripts::CheckState;
use crate::system::atomic_file;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{fs, io};

/// Value that an operator can set for the tag of a health check or an election.
const MAINTENANCE: &str = Role::Maintenance.as_str();

/// Value that is announced instead of [`MAINTENANCE`] if the tags would exceed their size limit. The value fits into
/// the space that is reserved for the result of a check, so that maintenance is always possible.
const SHORT_MAINTENANCE: &str = "excluded";

/// The current tags and their sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnTags {
    file: Option<PathBuf>,
    configured: Tags,
    set: BTreeMap<Text, Text>,
    deleted: BTreeSet<Text>,
    /// Results of the configured health checks, and this member's roles in elections, by tag name. The value is `None`
    /// if a check has no result yet.
    results: BTreeMap<Text, Option<Text>>,
    /// This member's roles in elections that were removed from the configuration, until their `stop` scripts end.
    ending: BTreeMap<Text, Text>,
}

/// Returns whether a tag value marks the leader of an election, or a member that is starting or ending its leadership.
fn is_leader_role(result: &Text) -> bool {
    *result == Role::Active.as_str() || *result == Role::Changing.as_str()
}

impl OwnTags {
    /// Loads the initial tags from the configuration or from the tags file. A missing file counts as empty. `warn`
    /// receives warnings about the content of the file.
    pub(crate) fn restore(
        configured: Tags,
        file: Option<PathBuf>,
        mut warn: impl FnMut(String),
    ) -> io::Result<OwnTags> {
        let mut own = OwnTags { file, configured, ..OwnTags::default() };
        if let Some(path) = &own.file {
            if fs::metadata(path).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
                return Ok(own);
            }
            let file = TextFile::read(path, FileKind::Tags, false).map_err(io::Error::other)?;
            own.set = parse_tags_file(&file.text)
                .map_err(|problem| io::Error::other(file.error_message(problem)))?;
            if let Some(line) = first_non_utf8_line(&file.text) {
                warn(format!(
                    "'{}', line {line}: not UTF-8; each such byte is shown as U+FFFD",
                    path.display()
                ));
            }
            log::info!(target: "agent", "Restored {} tag(s) from {}", own.set.len(), path.display());
        }
        Ok(own)
    }

    /// Returns the tags that are announced to the cluster.
    pub(crate) fn effective_tags(&self) -> Tags {
        let shown = |name: &Text, maintenance: &str| match self.results.get(name).cloned().flatten() {
            // A leader in maintenance keeps announcing its role until the election's `stop` script has ended.
            result if self.is_in_maintenance(name) && !result.as_ref().is_some_and(is_leader_role) => {
                Some(maintenance.into())
            }
            result => result,
        };
        let mut tags = self.tags_with_results(|name| shown(name, MAINTENANCE));
        if tags.encode().is_err() {
            tags = self.tags_with_results(|name| shown(name, SHORT_MAINTENANCE));
        }
        // The tag of an election that is no longer configured is omitted if it exceeds the size limit. This is safe,
        // because a second leader would still need the votes of the other members.
        let all = Tags(tags.0.clone().into_iter().chain(self.ending.clone()).collect());
        if all.encode().is_ok() { all } else { tags }
    }

    /// Returns this member's tags, calling `result` to get the value of each tag of a health check or an election.
    fn tags_with_results(&self, result: impl Fn(&Text) -> Option<Text>) -> Tags {
        let mut tags = self.apply_overrides(&self.configured);
        for name in self.results.keys() {
            tags.0.remove(name);
            tags.0.extend(result(name).map(|value| (name.clone(), value)));
        }
        tags
    }

    /// Returns whether an operator has set the tag of a check or an election to `maintenance`.
    pub(super) fn is_in_maintenance(&self, name: &Text) -> bool {
        self.set.get(name).is_some_and(|value| value.as_bytes() == MAINTENANCE.as_bytes())
    }

    /// Returns an error if the tags would exceed the size limit with the longest possible results of all checks.
    fn check_size(&self) -> io::Result<()> {
        let tags = self.tags_with_results(|_| Some(CheckState::LONGEST.into()));
        tags.encode().map(drop).map_err(io::Error::other)
    }

    /// Stores the results of the health checks and the roles in elections. Returns whether anything has changed.
    pub(crate) fn update_results(&mut self, mut results: BTreeMap<Text, Text>) -> bool {
        let mut is_new = false;
        for (name, result) in &mut self.results {
            let found = results.remove(name);
            is_new |= *result != found;
            *result = found;
        }
        results.retain(|_, result| is_leader_role(result));
        is_new |= self.ending != results;
        self.ending = results;
        is_new
    }

    /// Applies the run-time changes to the configured tags.
    fn apply_overrides(&self, configured: &Tags) -> Tags {
        let mut tags = configured.clone();
        tags.0.retain(|key, _| !self.deleted.contains(key));
        tags.0.extend(self.set.clone());
        tags
    }

    /// Deletes tags, then sets others. Returns the tags to announce to the cluster. Deleting the tag of a health check
    /// takes the check out of maintenance.
    pub(crate) fn set_and_delete(
        &mut self,
        set: BTreeMap<Text, Text>,
        delete: Vec<Text>,
    ) -> io::Result<Tags> {
        let mut new = self.clone();
        for key in delete {
            new.set.remove(&key);
            // Record the deletion even if the tag is not configured now, because a reload may add the tag.
            if !new.results.contains_key(&key) {
                new.deleted.insert(key);
            }
        }
        let is_result = |(key, value): &(&Text, &Text)| {
            self.results.contains_key(*key) && value.as_bytes() != MAINTENANCE.as_bytes()
        };
        if let Some((key, value)) = set.iter().find(is_result) {
            return Err(io::Error::other(format!(
                "tag '{key}' has the result of a check or election and cannot be set to '{value}'; it can be set to \
                 '{MAINTENANCE}', until it is deleted"
            )));
        }
        for (key, value) in set {
            new.deleted.remove(&key);
            new.set.insert(key, value);
        }
        new.check_size()?;
        *self = new;
        Ok(self.effective_tags())
    }

    /// Returns a copy that uses a new configuration and keeps the run-time changes. Returns an error if the tags exceed
    /// the size limit. `names` contains the names of all checks and elections. `warn` receives a warning for each
    /// run-time tag that has one of these names.
    pub(crate) fn with_config<'a>(
        &self,
        configured: Tags,
        names: impl IntoIterator<Item = &'a Text>,
        mut warn: impl FnMut(String),
    ) -> io::Result<OwnTags> {
        let results = names.into_iter().map(|name| (name.clone(), None)).collect();
        let mut new = OwnTags { configured, results, ..self.clone() };
        let known = self.results.iter().filter_map(|(name, result)| Some((name.clone(), result.clone()?)));
        new.update_results(known.chain(self.ending.clone()).collect());
        new.check_size()?;
        for (name, value) in new.results.keys().filter_map(|name| new.set.get_key_value(name)) {
            warn(match new.is_in_maintenance(name) {
                true => format!("'{name}' is in maintenance; 'serf tags -delete {name}' ends that"),
                false => {
                    format!("Tag '{name}={value}' is ignored: the tag has the result of a check or election")
                }
            });
        }
        Ok(new)
    }

    /// Writes the tags file, if one is configured.
    pub(crate) fn write_file(&self) -> io::Result<()> {
        let Some(path) = &self.file else { return Ok(()) };
        let content = format_tags_file(&self.apply_overrides(&self.configured));
        atomic_file::replace(path, &content).map_err(|why| {
            io::Error::other(format!(
                "Failed to write tags file: {}: {why}. Others see the new tags, which are lost when this agent ends",
                path.display()
            ))
        })
    }
}

/// Parses the content of a tags file. As in HashiCorp's Serf, `null` counts as an empty file or an empty value.
fn parse_tags_file(text: &[u8]) -> Result<BTreeMap<Text, Text>, FileProblem> {
    let tags: Option<BTreeMap<Text, Option<Text>>> = text_file::parse_json(text)?;
    let tags = tags.unwrap_or_default().into_iter();
    Ok(tags.map(|(key, value)| (key, value.unwrap_or_default())).collect())
}

/// Returns the content of a tags file, in the format of HashiCorp's Serf. Bytes that are not UTF-8 are written
/// unchanged, and `parse_tags_file` accepts them.
fn format_tags_file(tags: &Tags) -> Vec<u8> {
    fn quote(text: &Text) -> Vec<u8> {
        let mut quoted = vec![b'"'];
        for chunk in text.as_bytes().utf8_chunks() {
            let valid = serde_json::Value::from(chunk.valid()).to_string();
            quoted.extend_from_slice(&valid.as_bytes()[1..valid.len() - 1]);
            quoted.extend_from_slice(chunk.invalid());
        }
        quoted.push(b'"');
        quoted
    }
    let lines: Vec<_> = tags
        .0
        .iter()
        .map(|(key, value)| [&b"\n  "[..], &quote(key), b": ", &quote(value)].concat())
        .collect();
    let end: &[u8] = if lines.is_empty() { b"}" } else { b"\n}" };
    [b"{", &lines.join(&b',')[..], end].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn tags(pairs: &[&str]) -> Tags {
        Tags::from_pairs(pairs).unwrap()
    }

    fn change(own: &mut OwnTags, set: &[&str], delete: &[&str]) -> Result<String, String> {
        let delete = delete.iter().map(|key| Text::from(*key)).collect();
        own.set_and_delete(tags(set).0, delete).map(|t| t.to_string()).map_err(|e| e.to_string())
    }

    #[test]
    fn changes_at_run_time_survive_reload() {
        let mut own = OwnTags::restore(tags(&["role=web", "rack=1", "dc=a"]), None, drop).unwrap();
        assert_eq!(
            change(&mut own, &["role=db", "new=x"], &["rack", "none"]),
            Ok("dc=a,new=x,role=db".into())
        );
        // Tags are deleted before others are set.
        assert_eq!(change(&mut own, &["new=y"], &["new"]), Ok("dc=a,new=y,role=db".into()));
        let reloaded = own.with_config(tags(&["role=web", "rack=2", "none=1", "dc=b"]), &[], drop).unwrap();
        assert_eq!(reloaded.effective_tags(), tags(&["dc=b", "new=y", "role=db"]));
        let back = reloaded.with_config(Tags::default(), &[], drop).unwrap();
        assert_eq!(back.effective_tags(), tags(&["new=y", "role=db"]));
    }

    #[test]
    fn tags_are_unchanged_if_new_ones_are_too_large() {
        let mut own = OwnTags::restore(tags(&["a=b"]), None, drop).unwrap();
        let long = format!("long={}", "x".repeat(600));
        assert!(change(&mut own, &[&long], &["a"]).unwrap_err().contains("exceeds limit of 512 bytes"));
        assert!(own.with_config(tags(&[&long]), &[], drop).is_err());
        assert_eq!(own.effective_tags(), tags(&["a=b"]));
    }

    #[test]
    fn check_results_are_announced_but_not_stored() {
        let path = std::env::temp_dir().join(format!("serf-checked-tags-{}", std::process::id()));
        let restore = || OwnTags::restore(Tags::default(), Some(path.clone()), drop).unwrap();
        let check = Text::from("web");
        let mut own = restore().with_config(Tags::default(), [&check], drop).unwrap();
        let result = || BTreeMap::from([(Text::from("web"), Text::from("passing"))]);
        assert!(own.update_results(result()) && !own.update_results(result()));
        assert!(
            change(&mut own, &["a=b", "web=mine"], &[]).unwrap_err().contains("can be set to 'maintenance'")
        );
        assert_eq!(change(&mut own, &["a=b"], &[]), Ok("a=b,web=passing".into()));
        let long = |length| format!("long={}", "x".repeat(length));
        let fits = |length: &usize| tags(&[&long(*length), "web=passing"]).encode().is_ok();
        let full = long((0..512).rev().find(fits).unwrap());
        assert!(change(&mut own, &[&full], &["a"]).is_err(), "'critical' is longer than 'passing'");
        own.write_file().unwrap();
        assert_eq!(restore().effective_tags(), tags(&["a=b"]));
        assert_eq!(own.with_config(Tags::default(), &[], drop).unwrap().effective_tags(), tags(&["a=b"]));

        // Maintenance survives a restart, and ends when the tag is deleted.
        assert_eq!(change(&mut own, &["web=maintenance"], &[]), Ok("a=b,web=maintenance".into()));
        assert!(own.update_results(BTreeMap::from([("web".into(), "critical".into())])));
        own.write_file().unwrap();
        let again = |warnings: &mut Vec<String>| {
            restore().with_config(Tags::default(), [&check], |why| warnings.push(why)).unwrap()
        };
        let mut warnings = Vec::new();
        assert_eq!(again(&mut warnings).effective_tags(), tags(&["a=b", "web=maintenance"]));
        assert!(warnings[0].contains("is in maintenance"), "{warnings:?}");
        assert_eq!(change(&mut own, &[], &["web"]), Ok("a=b,web=critical".into()));

        // A value that was set before the check existed is ignored.
        std::fs::write(&path, r#"{"web": "passing"}"#).unwrap();
        let mut warnings = Vec::new();
        assert_eq!(again(&mut warnings).effective_tags(), Tags::default());
        assert!(warnings[0].contains("'web=passing' is ignored"), "{warnings:?}");
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn role_is_announced_if_the_tags_are_full_or_the_election_is_removed() {
        let role = |role: &str| BTreeMap::from([(Text::from("vip"), Text::from(role))]);
        let shown =
            |own: &OwnTags| own.effective_tags().value("vip").map(Text::to_string).unwrap_or_default();
        let mut own = OwnTags::default().with_config(Tags::default(), [&"vip".into()], drop).unwrap();
        own.update_results(role("active"));
        (0..512)
            .rev()
            .find(|length| change(&mut own, &[&format!("long={}", "x".repeat(*length))], &[]).is_ok());
        change(&mut own, &["vip=maintenance"], &[]).unwrap();
        assert_eq!(shown(&own), "active");
        own.update_results(role("maintenance"));
        assert_eq!((shown(&own).as_str(), own.effective_tags().encode().is_ok()), ("excluded", true));
        change(&mut own, &[], &["long"]).unwrap();
        assert_eq!(shown(&own), "maintenance");

        change(&mut own, &[], &["vip"]).unwrap();
        own.update_results(role("active"));
        own = own.with_config(Tags::default(), &[], drop).unwrap();
        assert_eq!(shown(&own), "active");
        assert!(own.update_results(role("changing")) && shown(&own) == "changing");
        assert!(own.update_results(BTreeMap::new()) && shown(&own).is_empty());
    }

    #[test]
    fn tags_file_is_written_and_loaded_again() {
        let directory = std::env::temp_dir().join(format!("serf-own-tags-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let path = directory.join("tags.json");
        let restore = || OwnTags::restore(Tags::default(), Some(path.clone()), drop);
        let mut own = restore().unwrap();
        assert_eq!(own.effective_tags(), Tags::default());
        change(&mut own, &["role=web", "a=b"], &[]).unwrap();
        own.write_file().unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{\n  \"a\": \"b\",\n  \"role\": \"web\"\n}");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        change(&mut own, &[], &["a"]).unwrap();
        own.write_file().unwrap();
        assert_eq!(restore().unwrap().effective_tags(), tags(&["role=web"]));
        // The RPC protocol allows a tag with an empty name, as HashiCorp's Serf does.
        own.set_and_delete([(Text::default(), "x".into())].into(), vec![]).unwrap();
        own.write_file().unwrap();
        assert_eq!(restore().unwrap().effective_tags().to_string(), "=x,role=web");
        own.set_and_delete(BTreeMap::new(), vec![Text::default()]).unwrap();
        own.write_file().unwrap();
        assert_eq!(restore().unwrap().effective_tags(), tags(&["role=web"]));

        for (content, expected) in [
            ("[]", ", line 1: expected an object, found list"),
            ("{\n\"a\": 1}", ", line 2, column 6: expected a text, found integer `1`"),
            ("{\"a\": \"b\",}", ", line 1, column 11: trailing comma"),
            ("", ": the file is empty (expected a JSON object of texts, such as {\"role\": \"web\"})"),
        ] {
            std::fs::write(&path, content).unwrap();
            let error = restore().unwrap_err().to_string();
            assert_eq!(error, format!("Error in tags file '{}'{expected}", path.display()));
        }
        for (content, restored) in [(&b"null"[..], tags(&[])), (b"\xef\xbb\xbf{\"a\": null}", tags(&["a="]))]
        {
            std::fs::write(&path, content).unwrap();
            assert_eq!(restore().unwrap().effective_tags(), restored);
        }

        // The tags change even if the file can no longer be written.
        std::fs::remove_dir_all(&directory).unwrap();
        assert_eq!(change(&mut own, &["b=c"], &[]), Ok("b=c,role=web".into()));
        let error = own.write_file().unwrap_err().to_string();
        assert!(
            error.starts_with("Failed to write tags file: /") && error.ends_with("lost when this agent ends")
        );
    }

    /// Files may contain Latin-1 text, which must not be replaced by U+FFFD.
    #[test]
    fn invalid_utf8_in_tags_file_is_preserved() {
        let path = std::env::temp_dir().join(format!("serf-latin-tags-{}", std::process::id()));
        std::fs::write(&path, b"{\"city\": \"K\xf6ln\", \"n\": \"\\\"1\\u00e9\"}").unwrap();
        let mut own = OwnTags::restore(Tags::default(), Some(path.clone()), drop).unwrap();
        change(&mut own, &["role=web"], &[]).unwrap();
        own.write_file().unwrap();
        let expected = b"{\n  \"city\": \"K\xf6ln\",\n  \"n\": \"\\\"1\xc3\xa9\",\n  \"role\": \"web\"\n}";
        assert_eq!(
            std::fs::read(&path).unwrap().escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
        let again = OwnTags::restore(Tags::default(), Some(path.clone()), drop).unwrap();
        assert_eq!(again.effective_tags(), own.effective_tags());
        std::fs::remove_file(&path).unwrap();
    }
}
