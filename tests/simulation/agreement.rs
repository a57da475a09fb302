//! Agreement between the membership tables of a cluster, and an upper bound for the time until it is reached.

use crate::world::World;
use serf::membership::{Awareness, Config, Members};
use serf::model::{Incarnation, NodeName, Status};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Interval at which separated groups of members are joined again. See [`settling_bound`].
pub(crate) const REJOIN_EVERY: Duration = Duration::from_secs(5);

/// Address, tags and incarnation of a live member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fact {
    pub addr: SocketAddr,
    /// Encoded tags.
    pub meta: Vec<u8>,
    pub incarnation: Incarnation,
}

/// Live members by name.
pub(crate) type Facts = BTreeMap<NodeName, Fact>;

/// Difference between the table of a member and the actual state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Disagreement {
    /// A live member is missing.
    Missing(NodeName),
    /// A member is listed as alive, but is not running.
    NotRunning(NodeName),
    /// The address, tags or incarnation of a member are out of date.
    Outdated(NodeName),
}

/// Returns the members that are alive according to a membership table.
pub(crate) fn view(members: &Members) -> Facts {
    let alive = members.rows().filter(|r| r.status() == Status::Alive);
    alive
        .map(|r| {
            let fact = Fact { addr: r.addr, meta: r.meta.as_bytes().to_vec(), incarnation: r.incarnation };
            (r.name.clone(), fact)
        })
        .collect()
}

/// Compares the members in a table with the members that are actually alive.
pub(crate) fn compare(truth: &Facts, view: &Facts) -> Result<(), Disagreement> {
    if let Some(name) = view.keys().find(|name| !truth.contains_key(*name)) {
        return Err(Disagreement::NotRunning(name.clone()));
    }
    for (name, fact) in truth {
        match view.get(name) {
            None => return Err(Disagreement::Missing(name.clone())),
            Some(seen) if seen != fact => return Err(Disagreement::Outdated(name.clone())),
            Some(_) => {}
        }
    }
    Ok(())
}

impl World {
    /// Returns the actual state of the cluster: the row of each live member for itself.
    pub(crate) fn truth(&self) -> Facts {
        let live = self.processes.iter().filter(|p| p.is_active()).filter_map(|p| p.node.as_ref());
        live.map(|node| {
            let me = node.members().local_row();
            let fact = Fact { addr: me.addr, meta: me.meta.as_bytes().to_vec(), incarnation: me.incarnation };
            (me.name.clone(), fact)
        })
        .collect()
    }

    /// Checks that the tables of all live members are correct. Otherwise returns the first member with a difference.
    pub(crate) fn agreement(&self) -> Result<(), (NodeName, Disagreement)> {
        let truth = self.truth();
        for process in self.processes.iter().filter(|p| p.is_active()) {
            let Some(node) = &process.node else { continue };
            compare(&truth, &view(node.members())).map_err(|why| (process.name.clone(), why))?;
        }
        Ok(())
    }

    /// Returns whether all live members have the same table digest. This check is cheap, and it always succeeds if the
    /// tables agree.
    fn digests_agree(&self) -> bool {
        let live = self.processes.iter().filter(|p| p.is_active()).filter_map(|p| p.node.as_ref());
        let mut digests = live.map(|node| node.members().digest());
        let first = digests.next();
        digests.all(|digest| Some(digest) == first)
    }

    /// Describes the rows of all live members for the member whose state they disagree about.
    fn explain(&self, why: &Option<(NodeName, Disagreement)>) -> String {
        use Disagreement::{Missing, NotRunning, Outdated};
        let Some((_, Missing(subject) | NotRunning(subject) | Outdated(subject))) = why else {
            return "a graceful leave never ends".to_string();
        };
        let mut lines = String::new();
        for process in self.processes.iter().filter(|p| p.is_active()) {
            let row = process.node.as_ref().and_then(|n| n.members().row(subject));
            let seen = row.map(|r| (r.addr, r.status(), r.incarnation, r.status_ltime));
            lines += &format!("{} sees {subject} as {seen:?}\n", process.name);
        }
        lines
    }

    /// Returns whether no member is in the middle of a graceful leave.
    pub(crate) fn no_member_is_leaving(&self) -> bool {
        !self.processes.iter().any(|p| p.node.as_ref().is_some_and(|n| n.is_leaving()))
    }

    /// Runs the simulation until all tables agree, and returns the time that this took. Panics if it takes longer than
    /// `bound`.
    pub(crate) fn settle_within(&mut self, bound: Duration) -> Duration {
        self.settle_with(bound, |_| {})
    }

    /// Works like [`World::settle_within`], but also calls `repeat` every [`REJOIN_EVERY`].
    pub(crate) fn settle_with(&mut self, bound: Duration, mut repeat: impl FnMut(&mut World)) -> Duration {
        const LOOK_EVERY: Duration = Duration::from_millis(250);
        let start = self.now;
        let mut repeat_at = self.now;
        loop {
            if self.now >= repeat_at {
                repeat_at = self.now + REJOIN_EVERY;
                repeat(self);
            }
            let took = self.now.since(start);
            let worth_a_look = self.no_member_is_leaving() && (self.digests_agree() || took >= bound);
            let verdict = if worth_a_look { self.agreement().map_err(Some) } else { Err(None) };
            match verdict {
                Ok(()) => {
                    self.inspect_all();
                    return took;
                }
                Err(why) if took >= bound => {
                    panic!("no agreement after {took:?}: {why:?}\n{}", self.explain(&why))
                }
                Err(_) => self.run_for(LOOK_EVERY),
            }
        }
    }
}

/// Returns the maximum time after the last fault until the tables of `n` members agree:
///
/// 1. The current probe round ends after the probe interval, multiplied by the maximum local health score.
///
/// 2. Every member that is gone but listed as alive is probed. In each round, every live member probes one other. The
///    probability that none of them picks a given member is (1 − 1/n)ⁿ ≈ 1/e, or about 10⁻⁸ after twenty rounds. Rounds
///    take longer while the local health is poor. Each success improves it by one, so the sum of all scores is added
///    once.
///
/// 3. The suspicion of this member lasts at most the maximum suspicion timeout for n members.
///
/// 4. Steps 2 and 3 can happen twice: a delayed message with a later incarnation can clear the first suspicion,
///    although the member is gone.
///
/// 5. A member that changed its address is accepted after its old address was declared failed. Members that missed
///    this message learn about the conflict and probe the address next, so steps 2 and 3 cover this case as well.
///
/// 6. Push/pull distributes the updates that gossip has missed. This takes one period until every member has
///    synchronized with another one, and a second period for the updates received meanwhile. After each, gossip needs
///    its remaining transmissions (limit ÷ fan-out ticks). Digests make this faster, but the bound does not rely on
///    them.
///
/// 7. Two groups that have declared each other failed need two contacts: one to learn about it, and one to refute it.
///    Members within each group need the same. Separated groups are joined every [`REJOIN_EVERY`].
pub(crate) fn settling_bound(config: &Config, n: usize) -> Duration {
    let health = config.probe_interval * (1..=Awareness::MAX_SCORE + 1).sum::<u32>();
    let probed = config.probe_interval * 20;
    let suspected = config.suspicion_timeouts(n).1;
    let ticks = config.retransmit_limit(n) / config.gossip_nodes as u32 + 1;
    let levelled = config.scaled_push_pull_interval(n) + config.gossip_interval * ticks;
    health + (probed + suspected) * 2 + config.probe_interval * 3 + levelled * 2 + REJOIN_EVERY * 4
}
