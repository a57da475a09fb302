//! Detects an agent that is alone because its cluster rejects it, for example after the agent missed a key rotation.
//! New hosts that joined such an agent would form a second cluster.

use super::address::is_other_host;
use super::host::{PeerHistory, RunningAgent, load_keys};
use crate::agent::resolve_addr;
use crate::config::{AgentConfig, KeySource};
use crate::model::{Context, Problem, problem};
use crate::newcomer::{AskUntil, Newcomer, RefusalReason, SeedsError};
use crate::wire::message::Source;
use std::net::SocketAddr;

/// Maximum number of known members to contact when checking whether the cluster rejects this agent. Each attempt can
/// take several seconds.
const MAX_ASKED_PEERS: usize = 4;

/// Result of resolving one seed to its addresses.
type SeedLookup = Result<Vec<SocketAddr>, Problem>;

pub(super) fn check_is_not_excluded(config: &AgentConfig, agent: &RunningAgent) -> Result<(), Problem> {
    let [own] = &agent.members[..] else { return Ok(()) };
    if config.keys == KeySource::None {
        return Ok(());
    }
    let history = PeerHistory::read(config)?;
    let look_up = |seed: &String| -> SeedLookup {
        let mut addrs = resolve_addr(seed, config.bind.port()).context(seed)?;
        addrs.retain(|addr| !history.pruned.contains(addr));
        Ok(addrs)
    };
    let seeds: Vec<SeedLookup> = config.retry_join.iter().map(look_up).collect();
    let peers = choose_peers(own.gossip_addr(), &seeds, &history.former).map_err(|why| {
        problem!(
            "This host is alone, and cannot ask whether its cluster still accepts it, because none of its seeds can be \
             resolved ({why}).\nRepeat this command when the names can be resolved. If this is the first host, add its \
             own address to 'retry_join'."
        )
    })?;
    let Some(Refusal { member, reason }) = find_refusal(config, own.gossip_addr(), &peers)? else {
        return Ok(());
    };
    Err(problem!(
        "This host is alone, because a member that it knows refuses it: {member} {reason}.\nIf this host has missed a \
         change of the key, run 'serf init -reset' and then 'serf init -join'. If that member has left for good, run \
         'serf init -reset' and then 'serf init'."
    ))
}

/// Response of a member that does not accept this host.
pub(super) struct Refusal {
    pub(super) member: SocketAddr,
    pub(super) reason: RefusalReason,
}

/// Asks `peers` whether they would accept an agent at `addr` with this configuration and the stored keys. The first
/// response decides. Peers that do not respond are skipped, because they may be down or not set up yet.
pub(super) fn find_refusal(
    config: &AgentConfig,
    addr: SocketAddr,
    peers: &[SocketAddr],
) -> Result<Option<Refusal>, Problem> {
    let Some(keys) = load_keys(&config.keys)? else { return Ok(None) };
    let source = Source { node: config.node_name.clone(), addr };
    let newcomer = Newcomer::new(keys, config.label.clone(), source, config.bind);
    Ok(match newcomer.ask_seeds(&peers[..peers.len().min(MAX_ASKED_PEERS)], AskUntil::FirstAcceptance) {
        Ok(_) | Err(SeedsError::Unanswered(_)) => None,
        Err(SeedsError::Refused { seed, reason }) => Some(Refusal { member: seed, reason }),
    })
}

/// Chooses the members to ask whether they accept this host. Fails with the first lookup error if no seed can be
/// resolved and no former peer is available.
fn choose_peers(
    own_addr: SocketAddr,
    seeds: &[SeedLookup],
    former_peers: &[SocketAddr],
) -> Result<Vec<SocketAddr>, Problem> {
    let resolved: Vec<SocketAddr> = seeds.iter().flatten().flatten().copied().collect();
    // Ask the configured seeds if there are any, and fall back to the peers from the snapshot. The snapshot is less
    // reliable: after a move to another cluster, it still lists members of the old one.
    let has_other_seed = resolved.iter().any(|addr| is_other_host(*addr, own_addr));
    let known = if has_other_seed { &resolved } else { former_peers };
    let mut peers = Vec::new();
    for peer in known {
        if peers.len() < MAX_ASKED_PEERS && is_other_host(*peer, own_addr) && !peers.contains(peer) {
            peers.push(*peer);
        }
    }
    if peers.is_empty()
        && resolved.is_empty()
        && let Some(why) = seeds.iter().find_map(|seed| seed.as_ref().err())
    {
        return Err(why.clone());
    }
    Ok(peers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn somebody_is_asked_unless_this_is_the_first_host() {
        let hosts = |numbers: &[u8]| -> Vec<SocketAddr> {
            numbers.iter().map(|number| SocketAddr::from(([10, 0, 0, *number], 7946))).collect()
        };
        let found = |numbers: &[u8]| -> SeedLookup { Ok(hosts(numbers)) };
        let unknown = || -> SeedLookup { Err("no such name".into()) };
        let loopback = || -> SeedLookup { Ok(vec![SocketAddr::from(([127, 0, 0, 1], 7946))]) };
        let own_addr = hosts(&[1])[0];
        for (case, seeds, former_peers, expected) in [
            ("first host without seeds", vec![], hosts(&[]), found(&[])),
            ("first host that is its own seed", vec![found(&[1])], hosts(&[]), found(&[])),
            ("first host before the others have names", vec![found(&[1]), unknown()], hosts(&[]), found(&[])),
            ("seeds before the snapshot", vec![unknown(), found(&[1, 2])], hosts(&[3]), found(&[2])),
            ("no seeds", vec![], hosts(&[3]), found(&[3])),
            ("no other seed than itself", vec![found(&[1])], hosts(&[3]), found(&[3])),
            ("no other seed than a loopback address", vec![loopback()], hosts(&[3]), found(&[3])),
            ("unknown seeds with a snapshot", vec![unknown()], hosts(&[3]), found(&[3])),
            ("unknown seeds without a snapshot", vec![unknown()], hosts(&[]), unknown()),
            ("many peers", vec![], hosts(&[2, 2, 1, 3, 4, 5, 6]), found(&[2, 3, 4, 5])),
        ] {
            assert_eq!(choose_peers(own_addr, &seeds, &former_peers), expected, "{case}");
        }
    }
}
