//! This member's tags, which come from the configuration and from changes at run time.
//!
//! Run-time changes are kept separately from the configured tags, so that a reload does not revert them. The tags file
//! stores only the tags that were set, not the deletions. A configured tag that was deleted therefore comes back at the
//! next start. A tag that is set to its configured value is no longer a change, and follows the configuration again.
//!
//! The results of health checks and the roles in elections are tags, too, but they are not written to the file. An
//! operator can set such a tag to `maintenance`. Until the operator deletes it, this value hides the result of the
//! check, or excludes the member from the election. Other values are refused, and ignored if an old tags file contains
//! them. An operator cannot set the tag `NAME_port` of a check with `ports` at all.

use crate::model::compact::CollectMap;
use crate::model::{Instances, Meta, Problem, ResultTag, Tags, Text, port_tag_name, problem};
use std::collections::{BTreeMap, BTreeSet};

/// The current tags and their sources.
#[derive(Clone, Debug, Default)]
pub struct OwnTags {
    configured: Tags,
    set: BTreeMap<Text, Text>,
    deleted: BTreeSet<Text>,
    /// Whether `set` is stored in a tags file.
    is_stored: bool,
    /// Results of the configured health checks, and this member's roles in elections, by tag name. The value is `None`
    /// if a check has no result yet.
    results: BTreeMap<Text, Option<ResultTag>>,
    /// This member's roles in elections that were removed from the configuration. Each role is kept until the
    /// election's `stop` script has ended.
    ending: BTreeMap<Text, ResultTag>,
    /// Tags `NAME_port` of the configured checks with `ports`, with their longest values: a mark on each port.
    longest_ports: Tags,
    /// Current values of these tags. A tag is missing if its check has no result yet.
    ports: Tags,
}

/// Returns whether an operator requests maintenance with this tag value. Only `maintenance` is accepted. Its short form
/// `excluded` is reserved for the agent, which uses it when the tags would exceed the size limit.
fn requests_maintenance(value: &Text) -> bool {
    *value == ResultTag::Maintenance.as_str()
}

impl OwnTags {
    /// Creates the initial tags from those of the configuration and those of the tags file, if there is one.
    pub fn new(configured: Tags, stored: Option<BTreeMap<Text, Text>>) -> OwnTags {
        OwnTags {
            configured,
            is_stored: stored.is_some(),
            set: stored.unwrap_or_default(),
            ..OwnTags::default()
        }
    }

    /// Returns the tags that are announced to the cluster.
    pub fn effective_tags(&self) -> Tags {
        let with_words = |word: fn(ResultTag) -> &'static str| {
            self.tags_with_results(&self.ports, |name| self.announced_result(name).map(word))
        };
        let mut tags = with_words(ResultTag::as_str);
        if tags.encode().is_err() {
            tags = with_words(ResultTag::as_short_str);
        }
        // Keep announcing this member's role in a removed election until the `stop` script has ended, but only if the
        // tags still fit the size limit. Omitting the role cannot cause a second leader, because leadership is decided
        // by votes and not by tags.
        let ending = self.ending.iter().map(|(name, role)| (name.clone(), role.as_str().into()));
        let all = Tags(tags.0.clone().into_iter().chain(ending).collect_map());
        if all.encode().is_ok() { all } else { tags }
    }

    /// Encodes the effective tags, and declares which of them belong to checks and elections.
    pub fn encode(&self) -> Result<Meta, Problem> {
        let is_result = |name: &Text| self.results.contains_key(name) || self.ending.contains_key(name);
        Meta::declare(&self.effective_tags(), is_result).map_err(Problem::new)
    }

    /// Returns what the tag of a health check or an election shows, or `None` if the tag is omitted.
    fn announced_result(&self, name: &Text) -> Option<ResultTag> {
        let result = self.results.get(name).copied().flatten();
        // A leader in maintenance keeps announcing its role until the election's `stop` script has ended.
        if self.is_in_maintenance(name) && !result.is_some_and(ResultTag::claims_leadership) {
            return Some(ResultTag::Maintenance);
        }
        result
    }

    /// Returns this member's tags, calling `result` to get the value of each tag of a health check or an election.
    /// `ports` has the values of the tags `NAME_port` that checks publish.
    fn tags_with_results(&self, ports: &Tags, result: impl Fn(&Text) -> Option<&'static str>) -> Tags {
        // Apply the run-time changes to the configured tags.
        let mut tags = self.configured.clone();
        tags.0.retain(|key, _| !self.deleted.contains(key));
        tags.0.extend(self.set.clone());
        tags.0.retain(|key, _| !self.is_port_tag(key));
        for name in self.results.keys() {
            tags.0.remove(name);
            let Some(value) = result(name) else { continue };
            tags.0.insert(name.clone(), value.into());
            // A result never appears without its ports, because readers would then use the unrelated tag `port`.
            let port_tag = port_tag_name(name);
            if let Some(all_marked) = self.longest_ports.0.get(&port_tag) {
                let value = ports.0.get(&port_tag).unwrap_or(all_marked).clone();
                tags.0.insert(port_tag, value);
            }
        }
        tags
    }

    /// Returns whether a check with `ports` publishes this tag.
    fn is_port_tag(&self, name: &Text) -> bool {
        self.longest_ports.0.contains_key(name)
    }

    /// Returns whether an operator has set the tag of a check or an election to `maintenance`.
    pub fn is_in_maintenance(&self, name: &Text) -> bool {
        self.set.get(name).is_some_and(requests_maintenance)
    }

    /// Returns the names of all checks and elections if all of them are in maintenance, and otherwise no names.
    pub fn host_maintenance(&self) -> Vec<Text> {
        let is_complete = self.results.keys().all(|name| self.is_in_maintenance(name));
        self.results.keys().filter(|_| is_complete).cloned().collect()
    }

    /// Restores the result of [`OwnTags::host_maintenance`] from before a restart. Call this before
    /// [`OwnTags::with_config`]. It has no effect unless the stored tags still have all these names in maintenance.
    pub fn restore_host_maintenance(&mut self, names: Vec<Text>) {
        self.results = names.into_iter().map(|name| (name, None)).collect_map();
    }

    /// Returns an error if the tags would exceed the size limit with the longest possible results of all checks.
    fn check_size(&self) -> Result<(), Problem> {
        let tags =
            self.tags_with_results(&self.longest_ports, |_| Some(ResultTag::LONGEST_OF_CHECK.as_str()));
        tags.encode().map_err(Problem::new)?;
        if !self.is_stored || self.deleted.is_empty() {
            return Ok(());
        }
        let after_restart = OwnTags { deleted: BTreeSet::new(), ..self.clone() }.check_size();
        after_restart.map_err(|why| {
            problem!("{why}, because deleted tags of the configuration return at the next start")
        })
    }

    /// Stores the results of the health checks and the roles in elections. Returns whether anything has changed.
    pub fn update_results(&mut self, mut results: BTreeMap<Text, ResultTag>) -> bool {
        let mut is_new = false;
        for (name, result) in &mut self.results {
            let found = results.remove(name);
            is_new |= *result != found;
            *result = found;
        }
        results.retain(|_, result| result.claims_leadership());
        is_new |= self.ending != results;
        self.ending = results;
        is_new
    }

    /// Stores the tags `NAME_port` of the checks with `ports`. Returns whether anything has changed.
    pub fn update_ports(&mut self, ports: Tags) -> bool {
        let is_new = self.ports != ports;
        self.ports = ports;
        is_new
    }

    /// Returns the tags `NAME_port` to announce between a reload and the next results. The ports that are announced
    /// without a mark now stay so, which keeps these instances in service without a gap.
    fn ports_to_keep(&self, longest_ports: &Tags) -> Tags {
        let announced = self.effective_tags();
        let keep = |(name, longest): (&Text, &Text)| {
            let mut instances = Instances::parse(longest)?;
            instances.unmark_as_in(&Instances::parse(announced.value(name)?)?);
            Some((name.clone(), instances.to_string().into()))
        };
        Tags(longest_ports.0.iter().filter_map(keep).collect_map())
    }

    /// Deletes tags, then sets others. Returns the tags to announce to the cluster. Deleting the tag of a health check
    /// takes the check out of maintenance.
    pub fn set_and_delete(&mut self, set: BTreeMap<Text, Text>, delete: Vec<Text>) -> Result<Tags, Problem> {
        let mut new = self.clone();
        for key in delete {
            new.set.remove(&key);
            // Remember the deletion even if there is no such tag yet, so that the tag stays deleted if a reload adds
            // it.
            if !new.results.contains_key(&key) && !new.is_port_tag(&key) {
                new.deleted.insert(key);
            }
        }
        let is_result =
            |(key, value): &(&Text, &Text)| self.results.contains_key(*key) && !requests_maintenance(value);
        if let Some((key, value)) = set.iter().find(is_result) {
            return Err(problem!(
                "tag '{key}' has the result of a check or election and cannot be set to '{value}'; it can be set to \
                 '{}', until it is deleted",
                ResultTag::Maintenance.as_str()
            ));
        }
        if let Some(key) = set.keys().find(|key| self.is_port_tag(key)) {
            return Err(problem!(
                "tag '{key}' has the ports of a check and cannot be set; change `ports` in the configuration"
            ));
        }
        for (key, value) in set {
            new.deleted.remove(&key);
            if new.configured.value(&key) == Some(&value) {
                new.set.remove(&key);
            } else {
                new.set.insert(key, value);
            }
        }
        new.check_size()?;
        *self = new;
        Ok(self.effective_tags())
    }

    /// Returns a copy with the tags of a new configuration, keeping the changes made at run time. Fails if the tags
    /// exceed the size limit.
    ///
    /// `names` lists all checks and elections. If the whole host is in maintenance, new ones start in maintenance.
    /// `longest_ports` has the tags `NAME_port` of the checks with `ports`, with their longest values. `warn` is called
    /// if a tag that was set at run time has the name of any of these, or hides the configuration.
    pub fn with_config<'a>(
        &self,
        configured: Tags,
        names: impl IntoIterator<Item = &'a Text>,
        longest_ports: Tags,
        mut warn: impl FnMut(String),
    ) -> Result<OwnTags, Problem> {
        let results = names.into_iter().map(|name| (name.clone(), None)).collect_map();
        let ports = self.ports_to_keep(&longest_ports);
        let mut new = OwnTags { configured, results, longest_ports, ports, ..self.clone() };
        let known = self.results.iter().filter_map(|(name, result)| Some((name.clone(), (*result)?)));
        new.update_results(known.chain(self.ending.clone()).collect_map());
        let old_maintenance = self.host_maintenance();
        if !old_maintenance.is_empty() && !new.results.is_empty() {
            // `serf maintenance off` would not delete the tag of a check or election that no longer exists.
            new.set.retain(|name, _| !old_maintenance.contains(name));
            for name in new.results.keys() {
                new.deleted.remove(name);
                new.set.insert(name.clone(), ResultTag::Maintenance.as_str().into());
            }
        }
        new.check_size()?;
        for (name, value) in new.results.keys().filter_map(|name| new.set.get_key_value(name)) {
            warn(if new.is_in_maintenance(name) {
                format!("'{name}' is in maintenance; 'serf tags -delete {name}' ends that")
            } else {
                format!(
                    "Tag '{name}={value}' is ignored: the tag has the result of a check or election; 'serf tags \
                     -delete {name}' removes the old value"
                )
            });
        }
        for (name, value) in new.set.iter().filter(|(name, _)| new.is_port_tag(name)) {
            warn(format!(
                "Tag '{name}={value}' is ignored: the tag has the ports of a check; 'serf tags -delete {name}' \
                 removes the old value"
            ));
        }
        let changed_at_run_time = new.set.keys().chain(&new.deleted);
        changed_at_run_time
            .filter_map(|name| new.describe_hidden_change(name, &self.configured))
            .for_each(warn);
        Ok(new)
    }

    /// Returns a warning if a tag that was set or deleted at run time hides the configuration. `previous` has the tags
    /// that were configured until now.
    ///
    /// An edit can also come with a restart, after which the earlier configuration is unknown. So a set tag that
    /// differs from its configured value is always reported.
    fn describe_hidden_change(&self, name: &Text, previous: &Tags) -> Option<String> {
        let configured = self.configured.value(name);
        let shown = self.set.get(name);
        let is_notable = configured != previous.value(name) || configured.is_some() && shown.is_some();
        if !is_notable || configured == shown || self.results.contains_key(name) || self.is_port_tag(name) {
            return None;
        }
        let state = shown.map_or("deleted".into(), |value| format!("'{value}'"));
        let remedy = configured.map_or(format!("-delete {name}"), |value| format!("-set {name}={value}"));
        Some(format!(
            "The tag '{name}' stays {state}, because 'serf tags' overrides the configuration; 'serf tags {remedy}' \
             ends that"
        ))
    }

    /// Returns the tags for the tags file.
    pub fn tags_to_store(&self) -> Tags {
        Tags(self.set.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckState, Role};

    fn tags(pairs: &[&str]) -> Tags {
        Tags::from_pairs(pairs).unwrap()
    }

    fn change(own: &mut OwnTags, set: &[&str], delete: &[&str]) -> Result<String, String> {
        let delete = delete.iter().map(|key| Text::from(*key)).collect();
        own.set_and_delete(tags(set).0, delete).map(|tags| tags.to_string()).map_err(|why| why.to_string())
    }

    #[test]
    fn changes_at_run_time_survive_reload() {
        let mut own = OwnTags::new(tags(&["role=web", "rack=1", "dc=a"]), None);
        assert_eq!(
            change(&mut own, &["role=db", "new=x"], &["rack", "none"]),
            Ok("dc=a,new=x,role=db".into())
        );
        // Tags are deleted before others are set.
        assert_eq!(change(&mut own, &["new=y"], &["new"]), Ok("dc=a,new=y,role=db".into()));
        let reloaded = own
            .with_config(tags(&["role=web", "rack=2", "none=1", "dc=b"]), &[], Tags::default(), drop)
            .unwrap();
        assert_eq!(reloaded.effective_tags(), tags(&["dc=b", "new=y", "role=db"]));
        let back = reloaded.with_config(Tags::default(), &[], Tags::default(), drop).unwrap();
        assert_eq!(back.effective_tags(), tags(&["new=y", "role=db"]));
    }

    #[test]
    fn reload_applies_a_changed_tag_or_names_the_command_that_does() {
        // The host starts with `role=web`. Each step sets the tag to a value, or deletes it.
        for (steps, reloaded, shown, remedy) in [
            ("spare web", "role=db", "role=db", None),
            ("delete web", "role=db", "role=db", None),
            ("db", "role=db", "role=db", None),
            ("spare", "role=web", "role=spare", Some("'serf tags -set role=web'")),
            ("delete", "", "", None),
            ("spare", "role=db", "role=spare", Some("'serf tags -set role=db'")),
            ("delete", "role=db", "", Some("'serf tags -set role=db'")),
            ("spare", "", "role=spare", Some("'serf tags -delete role'")),
        ] {
            let mut own = OwnTags::new(tags(&["role=web"]), Some(BTreeMap::new()));
            for step in steps.split(' ') {
                match step {
                    "delete" => change(&mut own, &[], &["role"]).unwrap(),
                    value => change(&mut own, &[&format!("role={value}")], &[]).unwrap(),
                };
            }
            assert_ne!(own.tags_to_store(), tags(&["role=web"]), "{steps}");
            let configured = Tags::from_pairs(reloaded.split_whitespace()).unwrap();
            let mut warning = None;
            let own = own.with_config(configured, &[], Tags::default(), |text| warning = Some(text)).unwrap();
            let case = format!("{steps}; {reloaded}: {warning:?}");
            assert_eq!(own.effective_tags().to_string(), shown, "{case}");
            assert_eq!(warning.is_some(), remedy.is_some(), "{case}");
            assert!(warning.unwrap_or_default().contains(remedy.unwrap_or_default()), "{case}");
        }
    }

    #[test]
    fn change_is_refused_if_the_tags_would_be_too_large_after_a_restart() {
        let [old, new] = ["old", "new"].map(|key| format!("{key}={}", "x".repeat(260)));
        let replace = |stored| change(&mut OwnTags::new(tags(&[&old]), stored), &[&new], &["old"]);
        assert!(replace(None).is_ok());
        assert!(replace(Some(BTreeMap::new())).unwrap_err().contains("at the next start"));
    }

    #[test]
    fn tags_are_unchanged_if_new_ones_are_too_large() {
        let mut own = OwnTags::new(tags(&["a=b"]), None);
        let long = format!("long={}", "x".repeat(600));
        assert!(change(&mut own, &[&long], &["a"]).unwrap_err().contains("exceeds limit of 512 bytes"));
        assert!(own.with_config(tags(&[&long]), &[], Tags::default(), drop).is_err());
        assert_eq!(own.effective_tags(), tags(&["a=b"]));
    }

    #[test]
    fn check_results_are_announced_but_not_stored() {
        let restore = |stored: Tags| OwnTags::new(Tags::default(), Some(stored.0));
        let check = Text::from("web");
        let mut own =
            OwnTags::default().with_config(Tags::default(), [&check], Tags::default(), drop).unwrap();
        let result = || BTreeMap::from([(Text::from("web"), ResultTag::PASSING)]);
        assert!(own.update_results(result()) && !own.update_results(result()));
        assert!(
            change(&mut own, &["a=b", "web=mine"], &[]).unwrap_err().contains("can be set to 'maintenance'")
        );
        assert!(change(&mut own, &["web=excluded"], &[]).is_err(), "only the agent uses the short form");
        assert_eq!(change(&mut own, &["a=b"], &[]), Ok("a=b,web=passing".into()));
        let long = |length| format!("long={}", "x".repeat(length));
        let fits = |length: &usize| tags(&[&long(*length), "web=passing"]).encode().is_ok();
        let full = long((0..512).rev().find(fits).unwrap());
        assert!(change(&mut own, &[&full], &["a"]).is_err(), "'critical' is longer than 'passing'");
        assert_eq!(own.tags_to_store(), tags(&["a=b"]));
        assert_eq!(
            own.with_config(Tags::default(), &[], Tags::default(), drop).unwrap().effective_tags(),
            tags(&["a=b"])
        );

        // Maintenance survives a restart, and ends when the tag is deleted.
        assert_eq!(change(&mut own, &["web=maintenance"], &[]), Ok("a=b,web=maintenance".into()));
        assert!(own.update_results(BTreeMap::from([("web".into(), ResultTag::Check(CheckState::Critical))])));
        let again = |stored: Tags, warnings: &mut Vec<String>| {
            restore(stored)
                .with_config(Tags::default(), [&check], Tags::default(), |why| warnings.push(why))
                .unwrap()
        };
        let mut warnings = Vec::new();
        assert_eq!(
            again(own.tags_to_store(), &mut warnings).effective_tags(),
            tags(&["a=b", "web=maintenance"])
        );
        assert!(warnings[0].contains("is in maintenance"), "{warnings:?}");
        assert_eq!(change(&mut own, &[], &["web"]), Ok("a=b,web=critical".into()));

        // A value that was set before the check existed is ignored.
        let mut warnings = Vec::new();
        assert_eq!(again(tags(&["web=passing"]), &mut warnings).effective_tags(), Tags::default());
        assert!(warnings[0].contains("'web=passing' is ignored"), "{warnings:?}");
    }

    #[test]
    fn new_check_starts_in_maintenance_only_if_the_whole_host_is_in_maintenance() {
        for (before, set, after, expected) in [
            ("api web", "api web", "api db web", "api db web"),
            ("web", "web", "db", "db"),
            ("api web", "api web", "web", "web"),
            ("api web", "web", "api db web", "web"),
            ("api web", "web", "db web", "web"),
            ("", "", "db", ""),
        ] {
            let names = |words: &str| words.split_whitespace().map(Text::from).collect::<Vec<_>>();
            let in_maintenance =
                |words| names(words).into_iter().map(|name| (name, "maintenance".into())).collect_map();
            let stored = OwnTags::new(Tags::default(), Some(in_maintenance(set)));
            let running = stored.with_config(Tags::default(), &names(before), Tags::default(), drop).unwrap();
            let mut restarted = stored.clone();
            restarted.restore_host_maintenance(running.host_maintenance());
            // An earlier release can end a maintenance without updating the stored names.
            let mut outdated = stored;
            outdated.restore_host_maintenance(names(before));
            for own in [running, restarted, outdated] {
                let new = own.with_config(Tags::default(), &names(after), Tags::default(), drop).unwrap();
                assert_eq!(new.tags_to_store().0, in_maintenance(expected), "{before}; {set}; {after}");
            }
        }
    }

    #[test]
    fn role_is_announced_if_the_tags_are_full_or_the_election_is_removed() {
        let role = |role: Role| BTreeMap::from([(Text::from("vip"), ResultTag::from(role))]);
        let shown =
            |own: &OwnTags| own.effective_tags().value("vip").map(Text::to_string).unwrap_or_default();
        let mut own =
            OwnTags::default().with_config(Tags::default(), [&"vip".into()], Tags::default(), drop).unwrap();
        own.update_results(role(Role::Active));
        (0..512)
            .rev()
            .find(|length| change(&mut own, &[&format!("long={}", "x".repeat(*length))], &[]).is_ok());
        change(&mut own, &["vip=maintenance"], &[]).unwrap();
        assert_eq!(shown(&own), "active");
        own.update_results(role(Role::Maintenance));
        assert_eq!((shown(&own).as_str(), own.effective_tags().encode().is_ok()), ("excluded", true));
        change(&mut own, &[], &["long"]).unwrap();
        assert_eq!(shown(&own), "maintenance");

        change(&mut own, &[], &["vip"]).unwrap();
        own.update_results(role(Role::Active));
        own = own.with_config(Tags::default(), &[], Tags::default(), drop).unwrap();
        assert_eq!(shown(&own), "active");
        assert!(own.update_results(role(Role::Changing)) && shown(&own) == "changing");
        assert!(own.update_results(BTreeMap::new()) && shown(&own).is_empty());
    }

    #[test]
    fn maintenance_in_an_election_can_end_while_the_tags_are_full() {
        let mut own =
            OwnTags::default().with_config(Tags::default(), [&"vip".into()], Tags::default(), drop).unwrap();
        let is_accepted =
            |length: &usize| change(&mut own, &[&format!("long={}", "x".repeat(*length))], &[]).is_ok();
        (0..512).rev().find(is_accepted).unwrap();
        change(&mut own, &["vip=maintenance"], &[]).unwrap();
        own.update_results(BTreeMap::from([("vip".into(), ResultTag::Maintenance)]));
        // The tag keeps its role until the election has processed the deletion.
        let tags = own.set_and_delete(BTreeMap::new(), vec!["vip".into()]).unwrap();
        assert_eq!(tags.encode().err(), None);
    }

    fn with_ports(own: &OwnTags, longest: &str, warn: impl FnMut(String)) -> OwnTags {
        let mut own = own.with_config(Tags::default(), [&"web".into()], tags(&[longest]), warn).unwrap();
        own.update_results(BTreeMap::from([("web".into(), ResultTag::PASSING)]));
        own
    }

    #[test]
    fn ports_of_a_check_replace_a_stored_tag_and_cannot_be_set() {
        let stored = OwnTags::new(Tags::default(), Some(tags(&["web_port=80"]).0));
        let mut warnings = Vec::new();
        let mut own = with_ports(&stored, "web_port=!81,!82", |text| warnings.push(text));
        assert!(warnings.len() == 1 && warnings[0].contains("'web_port=80' is ignored"), "{warnings:?}");
        let mut starting = own.clone();
        starting.update_results(BTreeMap::new());
        assert_eq!(starting.effective_tags(), Tags::default());
        let in_maintenance = change(&mut starting, &["web=maintenance"], &[]);
        assert_eq!(in_maintenance, Ok("web=maintenance,web_port=!81,!82".into()));
        let ports = || tags(&["web_port=81,!82"]);
        assert!(own.update_ports(ports()) && !own.update_ports(ports()));
        assert!(change(&mut own, &["web_port=maintenance"], &[]).unwrap_err().contains("change `ports`"));
        assert_eq!(change(&mut own, &[], &["web_port"]), Ok("web=passing,web_port=81,!82".into()));
        assert_eq!(own.tags_to_store(), Tags::default());
    }

    #[test]
    fn reload_keeps_announcing_the_ports_that_stay() {
        let own = OwnTags::new(tags(&["web_port=81"]), None);
        let mut own = with_ports(&own, "web_port=!81,!82,!83", drop);
        assert_eq!(own.effective_tags().to_string(), "web=passing,web_port=81,!82,!83");
        own.update_ports(tags(&["web_port=81,!82,83"]));
        let own = with_ports(&own, "web_port=!82,!83,!84", drop);
        assert_eq!(own.effective_tags().to_string(), "web=passing,web_port=!82,83,!84");
        let own = with_ports(&own, "web_port=!91", drop);
        assert_eq!(own.effective_tags().to_string(), "web=passing,web_port=!91");
        let own = own.with_config(Tags::default(), [&"web".into()], Tags::default(), drop).unwrap();
        assert_eq!(own.effective_tags().to_string(), "web=passing");
    }

    #[test]
    fn all_marks_fit_while_the_tags_are_full() {
        let mut own = with_ports(&OwnTags::default(), "web_port=!81,!82", drop);
        own.update_ports(tags(&["web_port=81,82"]));
        let is_accepted =
            |length: &usize| change(&mut own, &[&format!("long={}", "x".repeat(*length))], &[]).is_ok();
        (0..512).rev().find(is_accepted).unwrap();
        own.update_results(BTreeMap::from([("web".into(), ResultTag::Check(CheckState::Critical))]));
        own.update_ports(tags(&["web_port=!81,!82"]));
        own.encode().unwrap();
    }
}
