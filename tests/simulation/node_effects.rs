//! Delivery of what the state machines of a simulated member send: to each other, and to the [`Outbox`].

use super::{Node, Outbox, OutgoingDatagram};
use serf::membership::{SeedOrigin, Transmit};
use serf::messaging::NotifyId;
use serf::messaging::dissemination::ReceivedPacket;
use serf::model::Moment;
use serf::node::datagram_protocol::{DatagramContext, DatagramProtocol};
use serf::node::event_protocol::{EventContext, EventProtocol};
use serf::node::inputs::{DatagramInput, EventInput};
use serf::node::output::{DatagramOutput, EventOutput, StreamOutput};
use serf::node::packing::pack_datagram;
use serf::node::rejoin::NextAttempt;
use serf::node::snapshot::Line;
use serf::node::stream_protocol::{JoinError, JoinId, JoinOrigin, StreamContext, StreamEffect, response_ack};
use serf::node::table::Outgoing;
use serf::node::{Rejoin, StreamProtocol, Table};
use std::net::SocketAddr;

impl Node {
    /// Handles received datagrams and inputs of other state machines, and runs the timers of the datagram protocol.
    pub(super) fn process_batch(
        &mut self,
        packets: Vec<(SocketAddr, ReceivedPacket)>,
        inputs: Vec<DatagramInput>,
        now: Moment,
        out: &mut Outbox,
    ) {
        let is_broadcast = |input: &&DatagramInput| matches!(input, DatagramInput::Broadcast(_));
        out.queued += inputs.iter().filter(is_broadcast).count() as u64;
        self.run_datagram_protocol(now, out, |protocol, table, context, output| {
            let rest = protocol.handle_inputs(packets, inputs, &table.members, context, output);
            protocol.apply_updates(rest, table, context, output);
        });
    }

    fn run_datagram_protocol(
        &mut self,
        now: Moment,
        out: &mut Outbox,
        step: impl FnOnce(&mut DatagramProtocol, &mut Table, &mut DatagramContext, &mut DatagramOutput),
    ) {
        let (events, queries) = self.event_protocol.lamport_times();
        let mut context = DatagramContext { clocks: [events, queries], now, rng: &mut self.rngs.datagrams };
        let mut output = DatagramOutput::default();
        step(&mut self.datagram_protocol, &mut self.table, &mut context, &mut output);
        self.deliver_datagram_output(output, now, out);
    }

    /// Runs a step of the event protocol.
    pub(super) fn run_event_protocol(
        &mut self,
        now: Moment,
        out: &mut Outbox,
        step: impl FnOnce(&mut EventProtocol, &mut EventContext),
    ) {
        let mut output = EventOutput::default();
        let members = &self.table.members;
        let rng = &mut self.rngs.events;
        let date = members.system_time(now);
        step(&mut self.event_protocol, &mut EventContext { members, now, date, rng, output: &mut output });
        self.deliver_event_output(output, now, out);
    }

    pub(super) fn run_stream_protocol(
        &mut self,
        now: Moment,
        out: &mut Outbox,
        step: impl FnOnce(&mut StreamProtocol, &mut StreamContext),
    ) {
        let mut output = StreamOutput::default();
        let mut effects = Vec::new();
        let mut table = &mut self.table;
        let rng = &mut self.rngs.streams;
        let mut context =
            StreamContext { table: &mut table, now, rng, output: &mut output, effects: &mut effects };
        step(&mut self.stream_protocol, &mut context);
        self.deliver_stream_output(output, now, out);
        self.execute_stream_effects(effects, now, out);
    }

    #[deny(unused_variables)]
    fn deliver_datagram_output(&mut self, output: DatagramOutput, now: Moment, out: &mut Outbox) {
        let DatagramOutput {
            elections_changed,
            datagrams,
            event_inputs,
            gossip,
            // The delay only saves wake-ups of a thread.
            gossip_delay: _,
            finished_broadcasts,
            outgoing,
        } = output;
        out.elections_changed |= elections_changed;
        for datagram in datagrams {
            out.datagrams.push(OutgoingDatagram { to: datagram.to.addr, bytes: datagram.bytes, probe: None });
        }
        event_inputs.into_iter().for_each(|input| self.handle_event_input(input, now, out));
        for (broadcast, notify_id) in gossip {
            self.gossip.push(broadcast, notify_id, &self.table.members, now);
        }
        finished_broadcasts.into_iter().for_each(|notify_id| self.finish_broadcast(notify_id, now));
        self.execute_outgoing(outgoing, now, out);
    }

    #[deny(unused_variables)]
    fn deliver_event_output(&mut self, output: EventOutput, now: Moment, out: &mut Outbox) {
        let EventOutput {
            snapshot_lines,
            history_file,
            datagram_inputs,
            hashicorp_joined,
            outgoing,
            replies,
            events,
            job_queries,
            key_changes,
            name_lost,
        } = output;
        snapshot_lines.iter().for_each(|line| self.write_snapshot(line, now));
        out.snapshot.extend(self.snapshot_buffer.take_lines(now));
        datagram_inputs.into_iter().for_each(|input| self.process_batch(Vec::new(), vec![input], now, out));
        if hashicorp_joined {
            let members = &self.table.members;
            let rng = &mut self.rngs.streams;
            self.stream_protocol.push_pull_schedule.schedule_hashicorp_syncs(members, now, rng);
        }
        self.send_outgoing(outgoing, now, out);
        out.client_replies.extend(replies);
        out.delivered.extend(events);
        out.history_file = history_file.or(out.history_file.take());
        out.job_queries.extend(job_queries);
        out.key_changes.extend(key_changes);
        out.name_lost = name_lost.or(out.name_lost.take());
        self.process_outboxes(now, out);
    }

    #[deny(unused_variables)]
    fn deliver_stream_output(&mut self, output: StreamOutput, now: Moment, out: &mut Outbox) {
        let StreamOutput { datagram_inputs, event_inputs, outgoing } = output;
        datagram_inputs.into_iter().for_each(|input| self.process_batch(Vec::new(), vec![input], now, out));
        event_inputs.into_iter().for_each(|input| self.handle_event_input(input, now, out));
        self.execute_outgoing(outgoing, now, out);
    }

    /// Handles the end of a broadcast, for which a graceful leave may be waiting.
    pub(super) fn finish_broadcast(&mut self, notify_id: NotifyId, now: Moment) {
        if let Some(leave) = &mut self.leave {
            leave.handle_broadcast_finished(notify_id, now);
        }
    }

    /// Executes the actions that result from a change of the table, and handles the new events and broadcasts in the
    /// outboxes of the table.
    pub(super) fn execute_outgoing(&mut self, outgoing: Outgoing, now: Moment, out: &mut Outbox) {
        self.send_outgoing(outgoing, now, out);
        self.process_outboxes(now, out);
    }

    #[deny(unused_variables)]
    fn send_outgoing(&mut self, outgoing: Outgoing, now: Moment, out: &mut Outbox) {
        // The callers read the outbox for events at once.
        let Outgoing { transmits, streams, fetch_events: _ } = outgoing;
        for transmit in &transmits {
            self.transmit(transmit, out);
        }
        for request in streams {
            let mut effects = Vec::new();
            self.stream_protocol.start_request(request, &mut effects);
            self.execute_stream_effects(effects, now, out);
        }
    }

    fn transmit(&mut self, transmit: &Transmit, out: &mut Outbox) {
        let piggyback = if transmit.allow_piggyback { self.piggyback.take() } else { None };
        let broadcasts = piggyback.map(|piggyback| piggyback.into_current(&self.table.members));
        match pack_datagram(transmit, &broadcasts.unwrap_or_default(), self.table.members.config()) {
            Ok(bytes) => {
                out.datagrams.push(OutgoingDatagram {
                    to: transmit.to.addr,
                    bytes,
                    probe: transmit.probe_seq_no,
                });
            }
            Err(why) => debug_assert!(false, "{why}"),
        }
    }

    /// Handles the broadcasts and member events in the outboxes of the table, until the outboxes are empty.
    pub(super) fn process_outboxes(&mut self, now: Moment, out: &mut Outbox) {
        while !self.table.broadcasts.is_empty()
            || !self.table.events.is_empty()
            || !self.table.relisted.is_empty()
            || self.table.claimant.is_some()
        {
            out.queued += self.table.broadcasts.len() as u64;
            if !self.table.broadcasts.is_empty() {
                self.run_datagram_protocol(now, out, |protocol, table, context, output| {
                    protocol.broadcast_outbox(table, context, output)
                });
            }
            let events = std::mem::take(&mut self.table.events);
            let claimant = self.table.claimant.take();
            let relisted = std::mem::take(&mut self.table.relisted);
            if !events.is_empty() || !relisted.is_empty() || claimant.is_some() {
                let rows = relisted.iter().filter_map(|name| self.members().row(name));
                let secondhand = rows.filter(|row| row.is_secondhand);
                out.secondhand_members.extend(secondhand.map(|row| (row.name.clone(), row.status())));
                out.member_events.extend(events.iter().cloned());
                self.run_event_protocol(now, out, |protocol, ctx| {
                    protocol.handle_member_events(events, claimant, ctx);
                    protocol.handle_relisted_members(relisted, ctx);
                });
            }
        }
    }

    pub(super) fn execute_stream_effects(
        &mut self,
        effects: Vec<StreamEffect>,
        now: Moment,
        out: &mut Outbox,
    ) {
        for effect in effects {
            match effect {
                StreamEffect::StartSync(sync) => {
                    let mut effects = Vec::new();
                    let history = self.event_history(now);
                    let members = &self.table.members;
                    let rng = &mut self.rngs.streams;
                    self.stream_protocol.start_sync(sync, history, members, rng, &mut effects);
                    self.execute_stream_effects(effects, now, out);
                }
                StreamEffect::Connect { to, message, purpose } => out.connects.push((to, message, purpose)),
                StreamEffect::SendDelta { session_id, message, last } => {
                    out.delta_messages.push((session_id, message, last))
                }
                StreamEffect::EndSession(session_id) => out.ended_sessions.push(session_id),
                StreamEffect::Response(stream, message) => out.replies.push((stream, message)),
                StreamEffect::Close(stream) => out.closes.push(stream),
                StreamEffect::DeliverQueryResponse(stream, response) => {
                    self.handle_event_input(EventInput::ReceivedOnStream(stream, response), now, out);
                    out.replies.push((stream, response_ack()));
                }
                StreamEffect::Joined(id, result) => self.handle_join_result(id, result, now, out),
                StreamEffect::LookUp(seed) => out.lookups.push(seed),
            }
        }
        // In the agent, other threads can lock the table between these steps.
        while self.stream_protocol.has_work() {
            let mut effects = Vec::new();
            self.stream_protocol.process_sessions(&self.table.members, &mut self.rngs.streams, &mut effects);
            self.execute_stream_effects(effects, now, out);
        }
    }

    pub(super) fn write_snapshot(&mut self, line: &Line, now: Moment) {
        let time = self.table.members.lamport_time();
        self.snapshot_buffer.record_change(line, time, now);
    }

    // ---- rejoining ---------------------------------------------------------------------

    pub(super) fn start_rejoin(&mut self, rejoin: Rejoin, now: Moment, out: &mut Outbox) {
        let id = self.stream_protocol.next_join_id();
        let addrs = rejoin.addresses_to_join();
        self.rejoin = Some((id, rejoin));
        self.run_stream_protocol(now, out, |protocol, ctx| {
            protocol.join(id, addrs, Vec::new(), false, JoinOrigin::Agent, ctx)
        });
    }

    fn handle_join_result(
        &mut self,
        id: JoinId,
        result: Result<usize, JoinError>,
        now: Moment,
        out: &mut Outbox,
    ) {
        match self.rejoin.take_if(|(rejoins, _)| *rejoins == id) {
            None => out.joins.push((id, result)),
            Some((_, rejoin)) => match rejoin.handle_join_result(result.map(|_| ())) {
                NextAttempt::Rejoined => {}
                NextAttempt::Join(rejoin) => self.start_rejoin(rejoin, now, out),
                NextAttempt::KeepSeeds(seeds) => {
                    self.stream_protocol.seeds.add(seeds, SeedOrigin::FromSnapshot)
                }
            },
        }
    }
}
