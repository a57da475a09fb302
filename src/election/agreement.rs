//! Finds mistakes in the configuration of a group that can lead to two leaders, or to none.
//!
//! A member that leads, or may do so soon, sends its settings to the voters from time to time, and they respond with
//! theirs. So the leader compares its settings with those of all voters, and each voter with those of the leader.

use super::contest::Election;
use super::exchange::Voters;
use super::group::Electorate;
use super::step::StepContext;
use crate::model::format_duration;
use crate::wire::ballot::{SharedSettings, VOTERS_OF_PAIR, to_millis};
use std::time::Duration;

/// Interval at which a member that leads, or may lead soon, sends its settings to the voters.
pub(super) const SETTINGS_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which the settings of another member are forgotten.
const SETTINGS_LIFETIME: Duration = Duration::from_secs(16);

pub(super) fn own_settings(election: &Election, lease: Duration) -> SharedSettings {
    let candidacy = &election.candidacy;
    SharedSettings {
        voters: encode_voters(candidacy.rules.voters),
        lease_ms: if candidacy.is_witness { 0 } else { to_millis(lease) },
        // `spare_time` is left out of the shared settings, because members can safely use different values.
        stop_time_ms: to_millis(candidacy.rules.stop_time),
        address_digest: candidacy.address_digest,
    }
}

/// Updates the configuration warnings of an election, and logs the new ones. If several members have the same problem,
/// the warning names only the first.
pub(super) fn update_warnings(election: &mut Election, ctx: &StepContext<'_>) {
    let group = &election.group;
    let own = own_settings(election, ctx.lease);
    let mut warnings = Vec::new();
    let size = election.group_size(|_| true);
    match election.candidacy.rules.voters {
        Voters::Count(voters) if size > voters => warnings.push(describe_surplus(group, size, voters)),
        Voters::Pair if size > 2 => warnings.push(format!(
            "{size} members vote, but a pair has two hosts; give the election of each pair its own name, or replace \
             \"pair\" with \"voters\": {size} on all of them"
        )),
        Voters::Unset | Voters::Count(_) | Voters::Pair => {}
    }
    if let Some(peer) = group.voters().find(|peer| peer.has_foreign_tag) {
        warnings.push(format!(
            "'{}' counts as a voter because of its tag '{}', whose value is no role; rename the tag, or set it to \
             'witness'",
            peer.name, election.candidacy.name
        ));
    }
    let differing = group.voters().find_map(|peer| {
        let (other, at) = peer.record.settings?;
        (are_in_conflict(own, other) && !ctx.check_due_or_schedule(at + SETTINGS_LIFETIME))
            .then_some((&peer.name, other))
    });
    if let Some((name, other)) = differing {
        let differs_only_in_address = SharedSettings { address_digest: own.address_digest, ..other } == own;
        warnings.push(if differs_only_in_address {
            format!(
                "'{name}' has another \"address\" than this member; configure all of them alike, or give the election \
                 of each group its own name"
            )
        } else {
            let [other, own] = [other, own].map(describe_settings);
            format!("'{name}' has {other}, but this member has {own}; configure all of them alike")
        });
    }
    if election.is_pair() {
        election.pair.add_warnings(&election.candidacy, &mut warnings);
    }
    election.address_health.add_warnings(&election.candidacy, &mut warnings);
    for warning in warnings.iter().filter(|warning| !election.warnings.contains(warning)) {
        log::warn!(target: "agent", "Election '{}': {warning}", election.candidacy.name);
    }
    election.warnings = warnings;
}

/// Returns the warning for a group of `size` members that is larger than the setting `voters`.
///
/// A voter that was replaced before its failure was detected still counts. Raising the setting would then make the
/// larger majority permanent, so the warning advises that only if too many voters are alive.
fn describe_surplus(group: &Electorate, size: usize, voters: usize) -> String {
    let surplus = format!("{size} members vote, but \"voters\" is {voters}");
    match group.voters().find(|peer| peer.has_failed) {
        Some(failed) if group.num_alive() <= voters => format!(
            "{surplus}, because the failed member '{}' still counts; if it has been replaced, remove it with \
             'sudo serf force-leave -prune NAME'",
            failed.name
        ),
        _ => format!("{surplus}, which can lead to two leaders; raise it on all of them"),
    }
}

/// Returns whether the election settings of two members conflict. If either member is a witness (it votes but never
/// leads), only the group sizes are compared.
fn are_in_conflict(own: SharedSettings, other: SharedSettings) -> bool {
    let includes_witness = own.lease_ms == 0 || other.lease_ms == 0;
    if !includes_witness {
        return own != other;
    }
    match (decode_voters(own.voters), decode_voters(other.voters)) {
        // A two-host election (`pair`) must not have a witness, so this combination is always a conflict.
        (Voters::Pair, _) | (_, Voters::Pair) => true,
        (Voters::Count(own), Voters::Count(other)) => own != other,
        (Voters::Unset, _) | (_, Voters::Unset) => false,
    }
}

fn encode_voters(voters: Voters) -> u32 {
    match voters {
        Voters::Unset => 0,
        Voters::Count(count) => count as u32,
        Voters::Pair => VOTERS_OF_PAIR,
    }
}

fn decode_voters(number: u32) -> Voters {
    match number {
        0 => Voters::Unset,
        VOTERS_OF_PAIR => Voters::Pair,
        count => Voters::Count(count as usize),
    }
}

fn describe_settings(SharedSettings { voters, lease_ms, stop_time_ms, .. }: SharedSettings) -> String {
    let time = |millis: u32| format_duration(Duration::from_millis(millis.into()));
    let voters = match decode_voters(voters) {
        Voters::Unset => "no \"voters\"".to_string(),
        Voters::Pair => "\"pair\"".to_string(),
        Voters::Count(count) => format!("\"voters\" {count}"),
    };
    match lease_ms {
        0 => voters,
        _ => format!("{voters}, \"stop_time\" {} and a lease of {}", time(stop_time_ms), time(lease_ms)),
    }
}
