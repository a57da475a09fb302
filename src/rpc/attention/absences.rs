//! Concerns about members that should be running, but have failed or are shut down.

use super::summary::{AbsentMembers, ExpectedMembers, MAX_NAMES, MemberGroup};
use super::{ClusterSummary, Concern, ConcernKind, Concerns, describe_age};
use crate::membership::Contact;
use crate::model::Text;
use crate::rpc::record::AgentInfo;

/// Wording of the concerns about one kind of absence.
struct Wording {
    kind: ConcernKind,
    /// Word for the keys of the concerns.
    cause: &'static str,
    /// Predicate for one member, which is followed by a time.
    past: &'static str,
    /// Predicate for one member if the time is unknown.
    singular: &'static str,
    plural: &'static str,
    /// Status by which `serf members` selects such members.
    status: &'static str,
}

const FAILURE: Wording = Wording {
    kind: ConcernKind::FailedMember,
    cause: "failed",
    past: "failed",
    singular: "has failed",
    plural: "have failed",
    status: "failed",
};

const SHUTDOWN: Wording = Wording {
    kind: ConcernKind::StoppedMember,
    cause: "shut down",
    past: "was shut down",
    singular: "is shut down",
    plural: "are shut down",
    status: "left",
};

impl Concerns {
    pub(super) fn add_absent_members(&mut self, cluster: &ClusterSummary, agent: &AgentInfo) {
        let ExpectedMembers { min_running, num_running, ref failed, ref shut_down, .. } = cluster.expected;
        self.add_absences(failed, &FAILURE, cluster, |name| {
            if may_be_cut_off(cluster, agent) {
                "Check that its agent runs, and that the two hosts reach each other. See: serf help missing"
                    .into()
            } else {
                format!("Check the host and its agent. {}", advise_prune(name))
            }
        });
        self.add_absences(shut_down, &SHUTDOWN, cluster, advise_prune);
        if cluster.is_selection_empty {
            let advice = "Compare the flag with the tags in: serf members";
            self.add(ConcernKind::TooFewMembers, "No member matches -tag", advice);
        } else if num_running < min_running {
            let verb = if num_running == 1 { "is" } else { "are" };
            let message = format!("Only {num_running} of {min_running} expected members {verb} alive");
            self.add(ConcernKind::TooFewMembers, message, "See: serf help missing");
        }
    }

    /// Adds a concern for each absent member, or a single one if there are many.
    fn add_absences(
        &mut self,
        absent: &AbsentMembers,
        wording: &Wording,
        cluster: &ClusterSummary,
        advise: impl Fn(&Text) -> String,
    ) {
        let AbsentMembers { all, latest, .. } = absent;
        let keys = all.keys(wording.cause);
        if all.count > MAX_NAMES {
            let names = latest.iter().map(|absence| absence.name.clone()).collect();
            let group = MemberGroup { count: all.count, names };
            let loss = describe_lost_services(absent, cluster, |_| true);
            let message = format!("{} members {}: {group}{loss}", all.count, wording.plural);
            let advice = format!("See: serf members -status={}", wording.status);
            return self.0.push(Concern::new(wording.kind, message, advice).with_keys(keys));
        }
        for (name, key) in all.names.iter().zip(keys) {
            let age = latest.iter().find(|absence| absence.name == *name).and_then(|absence| absence.age);
            let when = age
                .map_or(wording.singular.into(), |age| format!("{} {} ago", wording.past, describe_age(age)));
            let loss = describe_lost_services(absent, cluster, |providers| providers.names.contains(name));
            let concern = Concern::new(wording.kind, format!("{name} {when}{loss}"), advise(name));
            self.0.push(concern.with_keys(vec![key]));
        }
    }
}

/// Returns the end of a message that names the checks of absent members which pass on no running member.
/// `is_meant` selects the checks by these absent members. The text is empty if no service is lost.
fn describe_lost_services(
    absent: &AbsentMembers,
    cluster: &ClusterSummary,
    is_meant: impl Fn(&MemberGroup) -> bool,
) -> String {
    let mut lost = MemberGroup::default();
    for (check, providers) in &absent.providers {
        if is_meant(providers) && !cluster.is_provided(check) {
            lost.add(check.as_bytes());
        }
    }
    if lost.count == 0 { String::new() } else { format!(", and no member provides {lost}") }
}

fn advise_prune(name: &Text) -> String {
    // If the name starts with a dash, the suggested command needs `--` so that the name is not parsed as a flag.
    let separator = if name.starts_with("-") { "-- " } else { "" };
    format!("If it will not return: sudo serf force-leave -prune {separator}{}", name.quote_for_shell())
}

/// Returns whether the local agent may itself be cut off from the cluster, for example by a network partition or a
/// wrong encryption key. In that case, the members that it lists as failed may well be healthy.
fn may_be_cut_off(cluster: &ClusterSummary, agent: &AgentInfo) -> bool {
    cluster.num_failed >= cluster.num_running || agent.contact == Some(Contact::Isolated)
}
