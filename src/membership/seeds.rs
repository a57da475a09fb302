//! Seeds: addresses through which this agent can find the cluster. A seed is kept for as long as it is
//! configured. The agent contacts seeds whenever members seem to be missing.
//!
//! The module `reconnect` contacts failed members only until they are removed from the table. After a longer partition,
//! both parts of the cluster consider themselves complete. The only sign of the other part is a seed whose address
//! belongs to no active member. Therefore:
//!
//! * At random intervals of 0.5 to 1.5 reconnect intervals, the agent checks whether to contact a seed. It does so if
//!   the address of a seed is unknown or belongs to no active member, if the agent is alone, or if there are failed
//!   members.
//! * All active members together contact each missing seed about once per interval. The probability for each member is
//!   the number of missing seeds divided by the number of active members. It is at least 1 in
//!   [`MAX_INTERVALS_BETWEEN_ATTEMPTS`], so that attempts are made even if only a few members have seeds. An agent that
//!   is alone always tries.
//! * An attempt first resolves a missing seed again, because its address may have changed. Then the agent syncs with
//!   one of the addresses that belong to no active member.
//!
//! If all seeds are in the same part of a partition, only the members of the other part make attempts. A seed that no
//! longer exists causes occasional failed connections until it is removed from the settings.

use super::effects::StreamRequest;
use super::push_pull::random_duration;
use super::table::{LocalStatus, Members};
use crate::model::{Moment, SeedAddress};
use crate::telemetry::counters;
use fastrand::Rng;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of seeds. If there are more, the oldest of the seeds that came from the snapshot are removed.
pub(crate) const MAX_SEEDS: usize = 1024;
/// Upper bound for the average time between this agent's attempts to contact a seed, in reconnect intervals. It applies
/// while members seem to be missing.
pub(crate) const MAX_INTERVALS_BETWEEN_ATTEMPTS: u32 = 10;
/// Maximum number of addresses per seed.
const MAX_ADDRESSES: usize = 64;
/// Maximum time to wait for the DNS lookup of a seed.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Source of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedOrigin {
    /// The seed was configured by a user. Only a reload removes it.
    Configured,
    /// The seed is the address of a former member from the snapshot. It is used only if this agent is alone or members
    /// have failed.
    FromSnapshot,
}

#[derive(Debug)]
pub(super) struct Seed {
    text: String,
    origin: SeedOrigin,
    /// Addresses from the last successful lookup.
    addrs: Vec<SocketAddr>,
    /// Whether the last successful lookup has returned only addresses of this agent.
    is_own: bool,
}

/// List of seeds, and the schedule for contacting them.
#[derive(Debug)]
pub struct Seeds {
    pub(super) known: Vec<Seed>,
    /// Configured seeds that cannot be parsed. They are never contacted, but they show that the user expects this agent
    /// to join a cluster.
    malformed: Vec<String>,
    next: Moment,
    /// Time at which the current DNS lookup started, if one is in progress.
    lookup_started_at: Option<Moment>,
}

impl Seeds {
    /// Creates an empty list. The first check is at a random time within the interval, so that the members of a cluster
    /// do not contact their seeds simultaneously.
    pub fn new(members: &Members, now: Moment, rng: &mut Rng) -> Self {
        let next = now + random_duration(members.config().reconnect_interval, rng);
        Seeds { known: Vec::new(), malformed: Vec::new(), next, lookup_started_at: None }
    }

    /// Adds seeds, given as host names or addresses.
    pub fn add(&mut self, texts: impl IntoIterator<Item = String>, origin: SeedOrigin) {
        for text in texts {
            if SeedAddress::parse(&text, 0).is_err() {
                if origin == SeedOrigin::Configured && !self.malformed.contains(&text) {
                    self.malformed.push(text);
                }
                continue;
            }
            if let Some(seed) = self.known.iter_mut().find(|seed| seed.text == text) {
                if origin == SeedOrigin::Configured {
                    seed.origin = origin;
                }
                continue;
            }
            if self.known.len() >= MAX_SEEDS {
                counters::SEEDS_DROPPED.inc();
                match self.known.iter().position(|seed| seed.origin == SeedOrigin::FromSnapshot) {
                    Some(oldest) => drop(self.known.remove(oldest)),
                    None => continue,
                }
            }
            self.known.push(Seed { text, origin, addrs: Vec::new(), is_own: false });
        }
    }

    pub fn remove(&mut self, texts: &[String]) {
        self.known.retain(|seed| !texts.contains(&seed.text));
        self.malformed.retain(|text| !texts.contains(text));
    }

    /// Records whether a lookup of a seed has returned only addresses of this agent.
    pub fn set_is_own(&mut self, text: &str, is_own: bool) {
        if let Some(seed) = self.known.iter_mut().find(|seed| seed.text == text) {
            seed.is_own = is_own;
        }
    }

    /// Returns whether any configured seed may refer to another agent. A seed that has not been resolved yet counts as
    /// another agent.
    pub fn may_include_other_agents(&self) -> bool {
        !self.malformed.is_empty()
            || self.known.iter().any(|seed| seed.origin == SeedOrigin::Configured && !seed.is_own)
    }

    /// Returns the time at which [`Seeds::tick`] has to be called next. `Moment::NEVER` if there are no seeds.
    pub fn next_deadline(&self) -> Moment {
        if self.known.is_empty() { Moment::NEVER } else { self.next }
    }

    /// Makes the next check due at once.
    pub fn make_due_now(&mut self) {
        self.next = Moment::ZERO;
    }

    /// Returns the seed to resolve, if an attempt is due. The caller passes the result to
    /// [`Seeds::handle_lookup_result`].
    pub fn tick(&mut self, members: &Members, now: Moment, rng: &mut Rng) -> Option<String> {
        if now < self.next_deadline() {
            return None;
        }
        let interval = members.config().reconnect_interval;
        self.next = now + interval / 2 + random_duration(interval, rng);
        if members.local_status() != LocalStatus::Alive
            || self.lookup_started_at.is_some_and(|at| now < at + LOOKUP_TIMEOUT)
        {
            return None;
        }
        let alone = members.num_active() <= 1;
        let is_missing = |seed: &&Seed| {
            let is_used = alone || seed.origin == SeedOrigin::Configured;
            is_used && (seed.addrs.is_empty() || seed.addrs.iter().any(|a| !members.has_active_member_at(*a)))
        };
        let missing: Vec<&Seed> = self.known.iter().filter(is_missing).collect();
        if missing.is_empty() && members.num_failed() == 0 && !alone {
            return None;
        }
        let chance = missing.len().max(1) as f64 / members.num_active() as f64;
        if rng.f64() >= chance.max(1.0 / f64::from(MAX_INTERVALS_BETWEEN_ATTEMPTS)) {
            return None;
        }
        let seed = rng.choice(missing).or_else(|| rng.choice(&self.known))?;
        self.lookup_started_at = Some(now);
        Some(seed.text.clone())
    }

    /// Stores the addresses of a seed, and returns the one to sync with. If the lookup has failed, `addrs` is empty and
    /// the previous addresses are used.
    pub fn handle_lookup_result(
        &mut self,
        text: &str,
        addrs: Vec<SocketAddr>,
        members: &Members,
        rng: &mut Rng,
    ) -> Option<StreamRequest> {
        self.lookup_started_at = None;
        let seed = self.known.iter_mut().find(|seed| seed.text == text)?;
        if !addrs.is_empty() {
            seed.addrs = addrs.into_iter().take(MAX_ADDRESSES).collect();
        }
        let others: Vec<SocketAddr> =
            seed.addrs.iter().filter(|a| !members.has_active_member_at(**a)).copied().collect();
        let addr = rng.choice(others)?;
        Some(StreamRequest::JoinAddress {
            display_name: seed.text.clone(),
            to: members.target_for_unknown_peer(addr),
        })
    }
}
