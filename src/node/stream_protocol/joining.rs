//! Joins of this agent.

use super::StreamProtocol;
use super::effects::{PendingSync, StreamContext, StreamEffect, StreamPurpose};
use super::join_state::{Join, JoinError, JoinId, JoinOrigin};
use super::join_target::JoinTarget;
use super::table_changes::change_table;
use std::net::SocketAddr;

impl StreamProtocol {
    pub fn next_join_id(&mut self) -> JoinId {
        self.next_join += 1;
        JoinId(self.next_join)
    }

    /// Joins the cluster through all addresses in parallel. `errors` contains one message for each host name that could
    /// not be resolved. [`StreamEffect::Joined`] reports the result.
    pub fn join(
        &mut self,
        id: JoinId,
        targets: Vec<impl Into<JoinTarget>>,
        errors: Vec<String>,
        replay: bool,
        origin: JoinOrigin,
        ctx: &mut StreamContext,
    ) {
        // Refuse to join while this agent is leaving. The join would undo the leave, and the other members would then
        // report a failure when the process exits.
        if ctx.table.members.is_leaving_for_good() {
            return ctx.effects.push(StreamEffect::Joined(id, Err(JoinError::Cancelled)));
        }
        change_table(ctx, |members, now, effects| members.set_alive(now, effects));
        let targets: Vec<JoinTarget> = targets.into_iter().map(Into::into).collect();
        let is_alone = ctx.table.members.num_active() <= 1;
        self.joins.insert(id, Join::new(&targets, errors, replay, origin, is_alone, ctx.now));
        for target in targets {
            contact_address(id, target.addr, ctx);
        }
        self.finish_join_if_complete(id, ctx);
    }

    /// Records that one address of a join has responded. The first such response makes this agent announce its join.
    pub(super) fn handle_address_joined(&mut self, id: JoinId, peer: SocketAddr, ctx: &mut StreamContext) {
        let members = &mut ctx.table.members;
        if let Some(seed) = members.active_row_at(peer).map(|row| row.name.clone()) {
            self.push_pull_schedule.record_result(members, &seed, true, ctx.now);
        }
        let Some(join) = self.joins.get_mut(&id) else { return };
        if join.record_success() && !ctx.table.members.is_leaving_for_good() {
            change_table(ctx, |members, now, effects| members.announce_join(now, effects));
            self.push_pull_schedule.schedule_after_join(ctx.now, ctx.rng);
        }
        self.finish_join_if_complete(id, ctx);
    }

    /// Records that one address of a join has failed. Tries its fallback, or ends the join if no other address is
    /// pending.
    pub(super) fn handle_address_failed(
        &mut self,
        id: JoinId,
        peer: SocketAddr,
        error: String,
        ctx: &mut StreamContext,
    ) {
        if let Some(join) = self.joins.get_mut(&id) {
            if let Some(fallback) = join.record_failure(peer, error) {
                contact_address(id, fallback, ctx);
            }
            self.finish_join_if_complete(id, ctx);
        }
    }

    /// Ends a join if there is a result for each address.
    fn finish_join_if_complete(&mut self, id: JoinId, ctx: &mut StreamContext) {
        if self.joins.get(&id).is_some_and(Join::is_complete)
            && let Some(join) = self.joins.remove(&id)
        {
            let is_alone = ctx.table.members.num_active() <= 1;
            if join.origin == JoinOrigin::Agent {
                ctx.table.members.join_error = join.summarise_errors().filter(|_| is_alone);
            }
            // A seed list may include this agent's own address. If only that address responded, the join counts as
            // successful, so the caller sees no errors. Log them here, because the agent is still alone.
            if let Some(errors) = join.errors_despite_success().filter(|_| is_alone) {
                log::warn!(target: "serf", "This agent is still alone after its join: {errors}");
            }
            ctx.effects.push(StreamEffect::Joined(id, join.into_result()));
        }
    }
}

/// Starts the push/pull with one address of a join.
fn contact_address(id: JoinId, addr: SocketAddr, ctx: &mut StreamContext) {
    // Do not use the dialect of an earlier member at this address, because a different kind of agent may be running
    // there now.
    let to = ctx.table.members.target_for_unknown_peer(addr);
    let purpose = StreamPurpose::Join(id);
    ctx.effects.push(StreamEffect::StartSync(PendingSync::OpenPushPull { to, purpose }));
}
