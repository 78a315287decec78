//! Runs the iSCSI targets of a gateway's attachments: carries out their actions, and keeps their time.

use super::{Due, Running};
use crate::queue::MILLISECOND;
use crate::world::network::{CALLED, CALLER, ConnId};
use crate::world::{Process, World};
use bytes::{Bytes, BytesMut};
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Request};
use quoin_gateway::convert;
use quoin_gateway::core::{Reply, Ticket};
use quoin_gateway::iscsi::{Action, Commit, Entry, Link, Probe, Room, SessionId, Target, TaskId};
use quoin_iscsi::Sink;
use quoin_iscsi::initiator::Response;
use quoin_iscsi::pdu::Digests;
use quoin_replication::writer::Failure;
use quoin_types::{Epoch, Moment, VolumeId};
use std::collections::BTreeMap;

/// The connection to one initiator.
pub(super) struct Wire {
    conn: ConnId,
    room: Room,
    digests: Digests,
    unsent: BytesMut,
}

impl Sink for Wire {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        put(&mut self.unsent);
    }

    fn data(&mut self, data: Bytes) {
        self.unsent.data(data);
    }
}

impl Link for Wire {
    fn room(&self) -> Room {
        self.room
    }
}

/// A target with its connections.
pub(super) struct Served {
    pub(super) target: Target<Wire>,
    epoch: Epoch,
    /// Each with its input.
    sessions: BTreeMap<ConnId, (SessionId, BytesMut)>,
    tickets: Vec<(Ticket, SessionId, TaskId)>,
    /// The deadline for which a timer runs.
    deadline: Option<Moment>,
}

impl Served {
    pub(super) fn conns(self) -> impl Iterator<Item = ConnId> {
        self.sessions.into_keys()
    }

    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        self.tickets.iter().any(|(other, ..)| *other == ticket)
    }

    pub(super) fn on_reply(&mut self, ticket: Ticket, reply: Result<Reply, Failure>, now: Moment) {
        let found = self.tickets.extract_if(.., |(other, ..)| *other == ticket).next();
        if let Some((_, session, task)) = found {
            self.target.on_reply(session, task, reply, now);
        }
    }
}

impl Running {
    /// Creates a volume's target, if the volume is attached and has none yet.
    pub(super) fn create_target(&mut self, volume: VolumeId) {
        if !self.targets.contains_key(&volume)
            && let home = self.home(volume)
            && let Some(epoch) = home.control.attached(volume).map(|attached| attached.epoch)
            && let Some(target) = home.control.new_target(&home.core, volume)
        {
            let served =
                Served { target, epoch, sessions: BTreeMap::new(), tickets: Vec::new(), deadline: None };
            self.targets.insert(volume, served);
        }
    }
}

impl World {
    fn served(&mut self, index: usize, volume: VolumeId) -> Option<&mut Served> {
        self.running_gateway(index)?.targets.get_mut(&volume)
    }

    /// The volume and the session of a connection.
    fn session_on(&mut self, index: usize, conn: ConnId) -> Option<(VolumeId, SessionId)> {
        let mut targets = self.running_gateway(index)?.targets.iter();
        targets.find_map(|(volume, served)| Some((*volume, served.sessions.get(&conn)?.0)))
    }

    /// Passes an event to a volume's target, if there is one, and does what follows.
    pub(super) fn target_event(
        &mut self,
        index: usize,
        volume: VolumeId,
        event: impl FnOnce(&mut Served, Moment),
    ) {
        self.gateway_event(index, |running, now| {
            running.targets.get_mut(&volume).map(|served| event(served, now))
        });
    }

    /// Carries out the targets' actions. When they have none left, sends what they have queued.
    pub(super) fn run_targets(&mut self, index: usize) {
        let Some(running) = self.running_gateway(index) else { return };
        let mut actions = Vec::new();
        for (volume, served) in &mut running.targets {
            actions
                .extend(std::iter::from_fn(|| served.target.next_action()).map(|action| (*volume, action)));
        }
        if actions.is_empty() {
            for volume in running.targets.keys().copied().collect::<Vec<_>>() {
                self.arm_deadline(index, volume);
                self.flush_sessions(index, volume);
            }
            return;
        }
        for (volume, action) in actions {
            self.carry_out_action(index, volume, action);
        }
        // As in the shell, the actions are one event of the core. Its end leads back here.
        self.gateway_event(index, |_, _| ());
    }

    fn carry_out_action(&mut self, index: usize, volume: VolumeId, action: Action<Wire>) {
        let now = self.gateway_moment(index);
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let ticket = Ticket(running.next_number());
        let Some(served) = running.targets.get_mut(&volume) else { return };
        let core = &mut running.shards[running.router.home(volume).0].core;
        match action {
            Action::Submit { session, task, operation } => {
                served.tickets.push((ticket, session, task));
                core.submit(volume, ticket, operation, now);
            }
            Action::Withdraw { tasks, .. } => {
                // The newest go first, so that none begins because an older one has gone.
                for (ticket, ..) in served.tickets.iter().rev().filter(|(.., task)| tasks.contains(task)) {
                    core.withdraw(volume, *ticket, now);
                }
            }
            Action::Commit { revision, table } => {
                let request = convert::set_reservations(volume, served.epoch, revision, &table);
                self.call_manager(Process::Gateway(index), Request::SetReservations(request));
            }
            Action::Probe(probe) => {
                let Some(&mut Wire { conn, .. }) = served.target.link(probe.session) else { return };
                // Retransmissions may take longer than the target waits.
                let lost_ms =
                    if self.healed { 0 } else { self.fault_random.pick(&[0, 0, 0, 0, 0, 200, 200, 3000]) };
                let at = self.now + 2 * self.network.call_delay() + lost_ms * MILLISECOND;
                self.arm_gateway_at(index, at, Due::Probe(conn, probe));
            }
            Action::Close { link, reason, .. } => {
                served.sessions.remove(&link.conn);
                self.trace.line(self.now, || {
                    format!("gateway {index} ends the session on {}: {reason}", link.conn)
                });
                self.send_on(link.conn, CALLED, link.unsent.freeze());
                self.close(link.conn, CALLED);
            }
            Action::Release => self.release_volume(index, volume),
        }
    }

    fn arm_deadline(&mut self, index: usize, volume: VolumeId) {
        let Some(served) = self.served(index, volume) else { return };
        let armed = std::mem::replace(&mut served.deadline, served.target.deadline());
        if let Some(deadline) = served.deadline.filter(|deadline| armed != Some(*deadline)) {
            self.arm_gateway(index, deadline, Due::Deadline(volume));
        }
    }

    /// Sends what a target has queued, and shows the observer each command that succeeds.
    fn flush_sessions(&mut self, index: usize, volume: VolumeId) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some(Served { target, sessions, .. }) = running.targets.get_mut(&volume) else { return };
        let take = |(id, _): &(SessionId, _)| {
            let wire = target.link(*id).filter(|wire| !wire.unsent.is_empty())?;
            Some(Wire { unsent: wire.unsent.split(), ..*wire })
        };
        let queued: Vec<_> = sessions.values().filter_map(take).collect();
        if queued.is_empty() {
            return;
        }
        let generations = running.note_generations(volume, self.now).clone();
        for Wire { conn, digests, mut unsent, .. } in queued {
            self.send_on(conn, CALLED, Bytes::copy_from_slice(&unsent));
            while let Some(response) = Response::take_with(&mut unsent, digests) {
                if response.status() == Some(0) {
                    self.check_answer(conn, response.header.tag().into(), &generations);
                }
            }
        }
    }

    /// Hands the connection of a login that was accepted over to its volume's shard.
    pub(super) fn open_session(
        &mut self,
        index: usize,
        volume: VolumeId,
        conn: ConnId,
        entry: Entry,
        room: Room,
    ) {
        let wire = Wire { conn, room, digests: entry.session.parameters().digests, unsent: BytesMut::new() };
        let Some(epoch) = self.served(index, volume).map(|served| served.epoch) else {
            return self.close(conn, CALLED);
        };
        let Some(shard) = self.running_gateway(index).map(|running| running.router.home(volume)) else {
            return;
        };
        let arrival = self.tell_shard(index, shard, move |world| {
            let is_same = world.served(index, volume).is_some_and(|served| served.epoch == epoch);
            if !is_same || !world.network.is_open(conn, CALLED) {
                return world.close(conn, CALLED);
            }
            world.target_event(index, volume, |served, now| {
                served.sessions.insert(conn, (served.target.open(entry, wire, now), BytesMut::new()));
            });
        });
        self.network.hold(conn, CALLED, arrival);
    }

    pub(super) fn take_from_initiator(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let Some((volume, id)) = self.session_on(index, conn) else {
            return self.begin_login(index, conn, bytes);
        };
        self.target_event(index, volume, |served, now| {
            let (_, input) = served.sessions.get_mut(&conn).expect("it was just found");
            input.extend_from_slice(bytes);
            served.target.on_input(id, input, now);
        });
    }

    /// Ends the session on a connection, if there is one.
    pub(super) fn initiator_is_gone(&mut self, index: usize, conn: ConnId) {
        if let Some((volume, id)) = self.session_on(index, conn) {
            self.target_event(index, volume, |served, now| served.target.on_broken(id, now));
        }
    }

    pub(super) fn on_probe_result(&mut self, index: usize, conn: ConnId, probe: Probe) {
        let Some((volume, _)) = self.session_on(index, conn) else { return };
        let is_open = self.network.is_open(conn, CALLER);
        self.target_event(index, volume, |Served { target, .. }, now| match target.awaits(probe) {
            true if is_open => target.on_acknowledged(probe, now),
            true => target.on_broken(probe.session, now),
            false => {}
        });
    }

    /// Takes the managers' answer to a change of reservations, or asks again if there is none.
    pub(super) fn reservations_answered(
        &mut self,
        index: usize,
        request: &v1::SetReservationsRequest,
        answer: Option<&Answer>,
    ) {
        let volume = VolumeId(request.volume);
        if self.served(index, volume).is_none_or(|served| served.epoch.0 != request.epoch) {
            return;
        }
        let outcome = match answer {
            Some(Answer::Reply(_)) => Commit::Stored,
            Some(Answer::Refused(_)) => Commit::Refused,
            _ => {
                return self.call_manager(Process::Gateway(index), Request::SetReservations(request.clone()));
            }
        };
        self.target_event(index, volume, |served, now| served.target.on_committed(outcome, now));
    }
}
