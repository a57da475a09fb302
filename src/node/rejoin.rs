//! Rejoin after a crash. The agent contacts the members of its snapshot in random order until one of them responds.
//!
//! The number of parallel attempts doubles each time (1, 2, 4, …), so that a reachable member is found soon even if
//! most of the stored members no longer exist. If no member responds, some addresses are kept as seeds, to which the
//! agent reconnects periodically while it is alone.

use crate::membership::Members;
use crate::model::NodeName;
use crate::wire::seal::SharedKeyring;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

/// Maximum number of previous members that are kept as seeds if none of them responds.
const MAX_SEEDS: usize = 32;
/// Maximum number of members that are contacted in parallel.
const MAX_PARALLEL_JOINS: usize = 64;

/// State of a rejoin.
#[derive(Debug)]
pub struct Rejoin {
    /// Members that have not been contacted yet. The next member to contact is the last entry.
    untried: Vec<(NodeName, SocketAddr)>,
    trying: Vec<(NodeName, SocketAddr)>,
    /// Addresses that have not responded, at most [`MAX_SEEDS`].
    tried: Vec<String>,
}

/// Next step after an attempt to rejoin.
#[derive(Debug)]
pub enum NextAttempt {
    /// A member has responded, so the rejoin is complete.
    Rejoined,
    /// Contact the next members, see [`Rejoin::addresses_to_join`].
    Join(Rejoin),
    /// No member has responded. Keep these addresses as seeds, because after a power failure the other members may
    /// still be starting.
    KeepSeeds(Vec<String>),
}

/// Returns the members to rejoin: those that were `alive` according to the snapshot.
///
/// If this agent was the last member of its cluster, the members that left before it are returned too, because they may
/// be running again. Such a host may also have moved to another cluster, and joining it would merge the two clusters.
/// Only an encryption key prevents that, so this fallback requires encryption.
pub fn choose_former_members(
    mut alive: Vec<(NodeName, SocketAddr)>,
    members: &Members,
    keyring: Option<&SharedKeyring>,
) -> Vec<(NodeName, SocketAddr)> {
    if keyring.is_some() && alive.iter().all(|(name, _)| name == members.local_name()) {
        alive.extend(members.rows_of_left_members().map(|row| (row.name.clone(), row.addr)));
    }
    alive
}

/// Returns whether `addr` belongs to this agent, which must not try to join itself. Comparing names is not enough:
/// after the host is renamed, the snapshot lists this agent under its old name. A loopback address with the agent's
/// port also counts, because the agent may have listened on loopback before.
fn is_own_address(addr: SocketAddr, own: SocketAddr) -> bool {
    let was_closed = addr.ip().is_loopback() && !own.ip().is_loopback() && addr.port() == own.port();
    addr == own || was_closed
}

impl Rejoin {
    /// Starts a rejoin. Returns `None` if this agent is the only member in `previous`.
    pub fn begin(
        mut previous: Vec<(NodeName, SocketAddr)>,
        me: (&NodeName, SocketAddr),
        rng: &mut Rng,
    ) -> Option<Rejoin> {
        previous.retain(|(name, addr)| name != me.0 && !is_own_address(*addr, me.1));
        // Without the random order, all agents that restart after a power failure would contact the same member first.
        rng.shuffle(&mut previous);
        // Contact each address only once, even if the snapshot contains several names for it.
        let mut addrs = BTreeSet::new();
        previous.retain(|(_, addr)| addrs.insert(*addr));
        let trying = vec![previous.pop()?];
        Some(Rejoin { untried: previous, trying, tried: Vec::new() })
    }

    /// Returns the addresses of all previous members. Call this before the first attempt ends.
    pub fn former_addrs(&self) -> BTreeSet<SocketAddr> {
        let mut addrs = BTreeSet::new();
        addrs.extend(self.untried.iter().chain(&self.trying).map(|(_, addr)| *addr));
        addrs
    }

    /// Returns the addresses to join now.
    pub fn addresses_to_join(&self) -> Vec<SocketAddr> {
        for (name, addr) in &self.trying {
            log::info!(target: "serf", "Attempting re-join to previously known node: {name}: {addr}");
        }
        self.trying.iter().map(|(_, addr)| *addr).collect()
    }

    /// Handles the result of joining the addresses from [`Rejoin::addresses_to_join`]. The attempt has succeeded if at
    /// least one member has responded.
    pub fn handle_join_result(mut self, result: Result<(), impl fmt::Display>) -> NextAttempt {
        let Err(error) = result else {
            let names: Vec<String> =
                self.trying.iter().map(|(name, addr)| format!("{name}: {addr}")).collect();
            log::info!(target: "serf", "Re-joined to previously known node: {}", names.join(" or "));
            return NextAttempt::Rejoined;
        };
        log::debug!(target: "serf", "Failed to re-join: {error}");
        let room = MAX_SEEDS - self.tried.len();
        self.tried.extend(self.trying.iter().take(room).map(|(_, addr)| addr.to_string()));
        let next = (2 * self.trying.len()).min(MAX_PARALLEL_JOINS);
        self.trying = self.untried.split_off(self.untried.len().saturating_sub(next));
        if self.trying.is_empty() {
            log::warn!(target: "serf", "Failed to re-join any previously known node; the last one: {error}");
            return NextAttempt::KeepSeeds(self.tried);
        }
        NextAttempt::Join(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn member(n: u8) -> (NodeName, SocketAddr) {
        (NodeName::new(format!("n{n}")).unwrap(), SocketAddr::from(([10, 0, 0, n], 7946)))
    }

    #[test]
    fn each_member_is_contacted_once_and_then_kept_as_a_seed() {
        let me = member(1);
        let mut rng = Rng::with_seed(1);
        let previous: Vec<_> = (1..=40).map(member).collect();
        let mut rejoin = Rejoin::begin(previous, (&me.0, me.1), &mut rng).unwrap();
        let mut tried = BTreeSet::new();
        let mut attempt_sizes = Vec::new();
        let seeds = loop {
            let addrs = rejoin.addresses_to_join();
            attempt_sizes.push(addrs.len());
            assert!(addrs.into_iter().all(|addr| tried.insert(addr)));
            match rejoin.handle_join_result(Err("no response")) {
                NextAttempt::Join(next) => rejoin = next,
                NextAttempt::KeepSeeds(seeds) => break seeds,
                NextAttempt::Rejoined => panic!("no member has responded"),
            }
        };
        assert_eq!((tried.len(), seeds.len()), (39, MAX_SEEDS));
        assert_eq!(attempt_sizes, [1, 2, 4, 8, 16, 8]);
        assert!(!tried.contains(&me.1), "the agent does not join itself");
    }

    #[test]
    fn several_names_at_one_address_cause_one_attempt() {
        let me = member(1);
        let mut rng = Rng::with_seed(1);
        let invented = |n| (NodeName::new(format!("invented-{n}")).unwrap(), member(9).1);
        let previous = (0..1000).map(invented).chain([member(2)]).collect();
        let rejoin = Rejoin::begin(previous, (&me.0, me.1), &mut rng).unwrap();
        assert_eq!((rejoin.trying.len(), rejoin.untried.len()), (1, 1));
    }

    #[test]
    fn one_response_completes_rejoin_and_snapshot_without_others_causes_none() {
        let me = member(1);
        let mut rng = Rng::with_seed(1);
        let rejoin = Rejoin::begin(vec![member(1), member(2), member(3)], (&me.0, me.1), &mut rng).unwrap();
        assert_matches!(rejoin.handle_join_result(Ok::<(), &str>(())), NextAttempt::Rejoined);
        assert!(Rejoin::begin(vec![member(1)], (&me.0, me.1), &mut rng).is_none());
    }
}
