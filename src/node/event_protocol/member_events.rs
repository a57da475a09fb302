//! The way of a member event from the membership table to the snapshot and to the event handlers.

use super::{EventContext, EventProtocol, EventRecorder, emit_event};
use crate::membership::SnapshotEntry;
use crate::messaging::event_filter::EventFilter;
use crate::model::{Event, MemberEvent, MemberEventKind, MemberEvents, Moment, NodeName};
use crate::node::snapshot::line::Description;
use crate::node::snapshot::{DepartureEvent, Line};
use std::net::SocketAddr;

impl EventProtocol {
    /// Handles the events from the outbox of the membership table, in order. `claimant` is the address of another
    /// process that claims the name of this agent.
    pub fn handle_member_events(
        &mut self,
        events: impl IntoIterator<Item = MemberEvent>,
        claimant: Option<SocketAddr>,
        ctx: &mut EventContext,
    ) {
        // Write the cluster record before any member. Earlier releases write no such record, so a snapshot with members
        // but without the record would be mistaken for one of theirs.
        self.record_cluster(ctx);
        ctx.output.snapshot_lines.push(Line::Completeness(ctx.members.completeness(ctx.now)));
        ctx.output.snapshot_lines.push(Line::Date(ctx.members.snapshot_time(ctx.now)));
        if let Some(claimant) = claimant {
            self.name_vote.handle_conflict(claimant, ctx.members, ctx.now);
        }
        for DepartureEvent { kind, member } in std::mem::take(&mut self.restored_departures) {
            self.coalesce_member_event(MemberEvent::new(kind, member), ctx);
        }
        for event in events {
            if event.kind == MemberEventKind::Join {
                ctx.output.hashicorp_joined |= !event.member.versions.supports_native_dialect();
            } else if event.kind.is_departure() {
                let finished = self.queries.handle_member_gone(&event.member.name);
                self.finish_queries(finished, ctx);
                // This line comes first, so that a torn write cannot record the departure without it.
                if self.is_left_to_scripts(event.kind) && event.member.name != *ctx.members.local_name() {
                    let departure = DepartureEvent { kind: event.kind, member: event.member.clone() };
                    ctx.output.snapshot_lines.push(Line::Unhandled(Box::new(departure)));
                }
            }
            record_member_event(&event, ctx);
            for event in self.waiting_joins.admit(event, ctx.members, ctx.now) {
                self.coalesce_member_event(event, ctx);
            }
        }
    }

    /// Passes on the joins whose wait for the previous member at their address has ended by the time `due`.
    pub(super) fn release_waiting_joins(&mut self, due: Moment, ctx: &mut EventContext) {
        for event in self.waiting_joins.take_due(due) {
            self.coalesce_member_event(event, ctx);
        }
    }

    fn coalesce_member_event(&mut self, event: MemberEvent, ctx: &mut EventContext) {
        for events in self.member_coalescer.coalesce(event, ctx.now) {
            self.emit_member_events(events, ctx);
        }
    }

    pub(super) fn emit_member_events(&self, events: MemberEvents, ctx: &mut EventContext) {
        // The snapshot may have these departures for a handler that has been removed since.
        if events.kind.is_departure() && !self.is_left_to_scripts(events.kind) {
            let lines = DepartureEvent::split(&events).map(|departure| Line::Settled(Box::new(departure)));
            ctx.output.snapshot_lines.extend(lines);
        }
        emit_event(Event::Members(events), ctx);
    }

    /// Returns whether the script executor reports when the handlers have started for a departure of this kind.
    fn is_left_to_scripts(&self, kind: MemberEventKind) -> bool {
        let matches =
            |filter: &EventFilter| *filter == EventFilter::All || *filter == EventFilter::Member(kind);
        self.recorder == EventRecorder::Scripts && self.handlers.iter().any(matches)
    }

    /// Updates the snapshot for members whose entries have changed without a member event. Call this after
    /// [`EventProtocol::handle_member_events`].
    pub fn handle_relisted_members(&self, names: impl IntoIterator<Item = NodeName>, ctx: &mut EventContext) {
        names.into_iter().for_each(|name| record_listing(&name, ctx));
    }
}

/// Passes a member event to the snapshot.
fn record_member_event(event: &MemberEvent, ctx: &mut EventContext) {
    let member = &event.member;
    let line = match event.kind {
        _ if member.name == *ctx.members.local_name() => Some(Line::from_event(event)),
        MemberEventKind::Join | MemberEventKind::Update => {
            let ltime = ctx.members.row(&member.name).map(|row| row.status_ltime).unwrap_or_default();
            let description = Description { meta: member.meta.clone(), versions: member.versions, ltime };
            Some(Line::Active(member.name.clone(), member.addr, description))
        }
        MemberEventKind::Leave | MemberEventKind::Failed => Some(Line::from_event(event)),
        // Keep a reaped member's address in the snapshot. If this agent has not reached the member since its own
        // restart, the fault may lie with this host's network. The agent then still needs the address to rejoin.
        MemberEventKind::Reap => None,
    };
    ctx.output.snapshot_lines.extend(line);
    if event.kind.is_departure() {
        record_listing(&member.name, ctx);
    }
}

/// Adds a snapshot line with the member's current state in the table: active, failed or left, or no longer listed.
fn record_listing(name: &NodeName, ctx: &mut EventContext) {
    let line = ctx.members.snapshot_entry(name, ctx.now).map(|listing| match listing {
        SnapshotEntry::Active(row) => {
            let description =
                Description { meta: row.meta.clone(), versions: row.versions, ltime: row.status_ltime };
            Line::Active(name.clone(), row.addr, description)
        }
        SnapshotEntry::Departed(departure) => Line::Departed(Box::new(departure)),
        SnapshotEntry::Absent => Line::Unlisted(name.clone()),
    });
    ctx.output.snapshot_lines.extend(line);
}
