//! Reconnects to failed members, which may be running again without noticing that they were declared failed.
//!
//! The address of such a member may by now belong to an agent with another name, in another cluster. Therefore a ping
//! over TCP first checks the name. A member that has returned with a new name joins by itself.
//!
//! Members that have left are contacted as well, because a leave can be forged. If two parts of a cluster listed each
//! other as left, they would never merge again. The first attempt is made about two seconds after the leave. Occasional
//! attempts follow until the host refuses the connection. A member that has really left does not rejoin this way:
//! either its process has exited, or it does not have this agent in its table.

use super::effects::{Effects, StreamRequest, Target};
use super::push_pull::random_duration;
use super::row::{Row, State};
use super::table::{LocalStatus, Members};
use crate::model::{Moment, NodeName, Versions};
use crate::wire::message::Ping;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::time::Duration;

/// Average number of reconnect intervals between two attempts to contact a member that has left.
const LEFT_RETRY_INTERVALS: u32 = 10;
/// Number of recently failed members from which the target of an extra reconnect attempt is chosen.
const LATEST_FAILURES: usize = 10;
/// Delay before this agent contacts a member that has left, to check that the leave was not forged. After a real leave,
/// the process has usually exited by then. A process that has left but is still running acks without a membership
/// digest, which tells this agent not to sync with it.
const LEAVE_CHECK_DELAY: Duration = Duration::from_secs(2);
/// Approximate number of members that verify each leave by contacting the member that has left.
const VERIFIERS_PER_LEAVE: usize = 5;
/// Minimum time between two attempts to verify a leave. Applies only to members that have never responded to this
/// agent.
const UNPROVEN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of leaves that are processed in one tick.
const MAX_PER_TICK: usize = 256;

/// Reason for an attempt to reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconnectCause {
    /// The reconnect interval has passed.
    Interval,
    /// An immediate reconnect was requested ([`StreamRequest::Search`]), because this agent has lost its only peer in
    /// an election with two hosts.
    Search,
}

#[derive(Clone, Copy, Debug)]
enum NextAttempt {
    At(Moment),
    Immediately,
}

/// Schedule of attempts to reconnect to failed members.
#[derive(Debug)]
pub struct ReconnectSchedule {
    next: NextAttempt,
    latest_cause: ReconnectCause,
}

impl ReconnectSchedule {
    /// Creates a schedule that starts at a random time within the interval, so that the members of a cluster do not
    /// reconnect simultaneously.
    pub fn new(members: &Members, now: Moment, rng: &mut Rng) -> Self {
        let first = now + random_duration(members.config().reconnect_interval, rng);
        ReconnectSchedule { next: NextAttempt::At(first), latest_cause: ReconnectCause::Interval }
    }

    /// Returns the time at which [`ReconnectSchedule::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        match self.next {
            NextAttempt::At(time) => time,
            NextAttempt::Immediately => Moment::ZERO,
        }
    }

    /// Makes the next attempts due at once.
    pub fn begin_search(&mut self) {
        self.next = NextAttempt::Immediately;
        self.latest_cause = ReconnectCause::Search;
    }

    pub fn latest_cause(&self) -> ReconnectCause {
        self.latest_cause
    }

    /// Returns the reconnect attempts that are due. All live members share this work, so each of them makes an attempt
    /// only in some intervals, chosen at random.
    ///
    /// Failed members that have responded in the past get an attempt of their own. In a single draw among all failed
    /// members, they would rarely be picked if an attacker had forged many others.
    pub fn tick(&mut self, members: &Members, now: Moment, rng: &mut Rng) -> Vec<StreamRequest> {
        match self.next {
            NextAttempt::At(time) if now < time => return Vec::new(),
            NextAttempt::At(_) => self.latest_cause = ReconnectCause::Interval,
            NextAttempt::Immediately => {}
        }
        self.next = NextAttempt::At(now + members.config().reconnect_interval);
        if members.local_status() != LocalStatus::Alive {
            return Vec::new();
        }
        // Skip a failed member if an active member responds at its address. The process there has a new name, so the
        // old member will not come back.
        let is_replaced =
            |row: &Row| members.rows_at(row.addr).any(|at| at.is_active() && at.probes.last_ping_acked);
        let failed: Vec<&Row> = members.failed_rows().rev().filter(|row| !is_replaced(row)).collect();
        let mut requests = Vec::new();
        // Make an extra attempt for one of the most recently failed members. If many hosts are gone for good, the
        // regular attempts would rarely pick the members that were just lost in a partition.
        if failed.len() > LATEST_FAILURES && rng.usize(..members.num_active()) < LATEST_FAILURES {
            let last = rng.usize(..LATEST_FAILURES);
            requests.push(reconnect_request(failed[rng.usize(..=last)], members, rng));
        }
        let (proven, others): (Vec<&Row>, _) = failed.into_iter().partition(|row| row.probes.has_responded());
        let mut attempt = |gone, num_alive, rng: &mut Rng| {
            let target = pick_reconnect_target(gone, num_alive, rng);
            requests.extend(target.map(|row| reconnect_request(row, members, rng)));
        };
        attempt(proven, members.num_responsive_hosts(), rng);
        attempt(others, members.num_active(), rng);
        if members.num_active() <= 1 || rng.u32(..LEFT_RETRY_INTERVALS) == 0 {
            let left = members.rows_of_left_members().filter(|row| row.probes.has_responded()).collect();
            attempt(left, members.num_responsive_hosts(), rng);
        }
        requests
    }
}

/// Selects one of the failed or left members, or none.
///
/// The probability of selecting one is the number of distinct hosts in `gone` divided by `num_alive`. Together, the
/// live members thus contact each host about once per interval, regardless of the cluster size (Serf's `reconnect`).
///
/// Only one member per host is considered, because a sync with it also provides the state of the other members there.
/// This also prevents a host with thousands of members from receiving nearly all attempts.
fn pick_reconnect_target<'a>(mut gone: Vec<&'a Row>, num_alive: usize, rng: &mut Rng) -> Option<&'a Row> {
    let mut hosts = BTreeSet::new();
    rng.shuffle(&mut gone);
    gone.retain(|row| hosts.insert(row.addr.ip()));
    let chance = gone.len() as f64 / num_alive.max(1) as f64;
    rng.choice(gone).filter(|_| rng.f64() < chance)
}

/// Returns the request to reconnect to a failed or left member. The request first verifies the member's name with a TCP
/// ping, if the member supports TCP pings.
fn reconnect_request(row: &Row, members: &Members, rng: &mut Rng) -> StreamRequest {
    let node = row.name.clone();
    let has_left = matches!(row.state, State::Left);
    if !has_left && !row.supports_tcp_ping() {
        return StreamRequest::JoinAddress { display_name: node.to_string(), to: row.target() };
    }
    // For a member that has left, always use this program's own wire format. Only in that format does the ack show
    // whether the member still has this agent in its table. The stored protocol versions cannot be trusted here,
    // because whoever forged the leave could have forged them too.
    let to = if has_left { Target::for_member(row.addr, &Versions::OURS) } else { row.target() };
    let ping = Ping { seq_no: rng.u32(..), node, source: members.local_source() };
    StreamRequest::Reconnect { to, ping, has_left }
}

/// Contacts members shortly after they have left, to detect forged leaves.
#[derive(Debug, Default)]
pub(super) struct LeaveVerifier {
    /// Last leave that was processed.
    last: Option<(Moment, NodeName)>,
    /// Earliest time for the next check of a leave. This rate limit applies only to members that have never responded.
    next_unproven: Moment,
}

impl LeaveVerifier {
    /// Returns the time at which [`LeaveVerifier::tick`] has to be called next.
    pub(super) fn next_deadline(&self, members: &Members) -> Moment {
        members
            .next_left_member(self.last.as_ref())
            .map_or(Moment::NEVER, |(since, _)| *since + LEAVE_CHECK_DELAY)
    }

    /// Contacts members that have recently left, to verify that their leave was not forged. Each leave is checked by a
    /// few random members.
    ///
    /// A member that has never responded to this agent could itself be forged, so such checks are rate-limited. They
    /// are still needed: shortly after a join, many real members have not pinged each other yet.
    pub(super) fn tick(&mut self, members: &Members, now: Moment, rng: &mut Rng, effects: &mut Effects) {
        for _ in 0..MAX_PER_TICK {
            let next = members
                .next_left_member(self.last.as_ref())
                .filter(|(since, _)| *since + LEAVE_CHECK_DELAY <= now);
            let Some((since, name)) = next.cloned() else { break };
            if let Some(row) = members.witnessed_row(&name).filter(|row| row.name != *members.local_name()) {
                let is_proven = row.probes.has_responded();
                let among = if is_proven { members.num_responsive_hosts() } else { members.num_active() };
                let is_asked = members.local_status() == LocalStatus::Alive
                    && rng.usize(..among.max(1)) < VERIFIERS_PER_LEAVE;
                if is_asked && (is_proven || self.next_unproven <= now) {
                    effects.streams.push(reconnect_request(row, members, rng));
                    if !is_proven {
                        self.next_unproven = now + UNPROVEN_INTERVAL;
                    }
                }
            }
            self.last = Some((since, name));
        }
    }
}
