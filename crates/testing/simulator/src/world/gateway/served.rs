//! Runs the iSCSI target of a gateway's attachment: carries out its actions, and keeps its time.

use super::{EXPORT, Export};
use crate::queue::{MILLISECOND, Nanos};
use crate::world::network::{CALLED, CALLER, ConnId};
use crate::world::{Event, Process, World};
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
use quoin_scsi::LogicalUnit;
use quoin_types::{ClusterId, Moment};
use std::collections::BTreeMap;

/// What a timer of the iSCSI front end is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    Logins,
    Deadline,
    /// The peer's TCP reacts to the probe on this connection.
    Probe(ConnId, Probe),
}

/// The way to one initiator.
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
    export: Export,
    /// Each with its input.
    sessions: BTreeMap<ConnId, (SessionId, BytesMut)>,
    tickets: Vec<(Ticket, SessionId, TaskId)>,
    /// The deadline for which a timer runs.
    deadline: Option<Moment>,
}

impl Served {
    pub(super) fn new(export: Export, reply: &v1::AttachReply) -> Option<Self> {
        let (volume, cluster) = (reply.volume.as_ref()?, ClusterId::from_slice(&reply.cluster_id)?);
        let identity = convert::identity(cluster, reply.naming.as_ref()?, export.id, EXPORT);
        let listing = quoin_iscsi::Target { name: identity.target_name.clone(), addresses: Vec::new() };
        let (revision, table) = convert::reservations(volume)?;
        let target = Target::new(listing, LogicalUnit::new(identity, volume.size_bytes, table), revision);
        Some(Self { target, export, sessions: BTreeMap::new(), tickets: Vec::new(), deadline: None })
    }

    pub(super) fn conns(self) -> impl Iterator<Item = ConnId> {
        self.sessions.into_keys()
    }

    pub(super) fn on_reply(&mut self, ticket: Ticket, reply: Result<Reply, Failure>, now: Moment) {
        if let Some(at) = self.tickets.iter().position(|(other, ..)| *other == ticket) {
            let (_, session, task) = self.tickets.remove(at);
            self.target.on_reply(session, task, reply, now);
        }
    }
}

impl World {
    pub(super) fn served(&mut self, index: usize) -> Option<&mut Served> {
        self.portal(index)?.served.as_mut()
    }

    /// Passes an event to the target, if there is one, and does what follows.
    fn target_event(&mut self, index: usize, event: impl FnOnce(&mut Served, Moment)) {
        let now = self.gateways[index].clock.at(self.now);
        let Some(served) = self.served(index) else { return };
        event(served, now);
        self.run_target(index);
    }

    /// Carries out the target's actions. When it has none left, sends what it has queued.
    pub(super) fn run_target(&mut self, index: usize) {
        let now = self.gateways[index].clock.at(self.now);
        let Some(served) = self.served(index) else { return };
        let actions: Vec<_> = std::iter::from_fn(|| served.target.next_action()).collect();
        if actions.is_empty() {
            self.arm_deadline(index, now);
            return self.flush_sessions(index);
        }
        for action in actions {
            self.carry_out_action(index, action, now);
        }
        let process = &self.gateways[index];
        if !process.tick_busy && process.running.as_ref().is_some_and(|running| running.core.is_busy()) {
            self.arm_gateway_tick(index, 0);
        }
        // As in the shell, the actions are one event of the core. Its end leads back here.
        self.gateway_event(index, |_, _| ());
    }

    fn carry_out_action(&mut self, index: usize, action: Action<Wire>, now: Moment) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some(served) = running.portal.served.as_mut() else { return };
        let Export { id: volume, epoch, .. } = served.export;
        match action {
            Action::Submit { session, task, operation } => {
                running.next_ticket += 1;
                served.tickets.push((Ticket(running.next_ticket), session, task));
                running.core.submit(volume, Ticket(running.next_ticket), operation, now);
            }
            Action::Withdraw { tasks, .. } => {
                for (ticket, ..) in served.tickets.iter().filter(|(.., task)| tasks.contains(task)) {
                    running.core.withdraw(volume, *ticket, now);
                }
            }
            Action::Commit { revision, table } => {
                let request = convert::set_reservations(volume, epoch, revision, &table);
                self.call_manager(Process::Gateway(index), Request::SetReservations(request));
            }
            Action::Probe(probe) => {
                let Some(&mut Wire { conn, .. }) = served.target.link(probe.session) else { return };
                // Retransmissions may take longer than the target waits.
                let lost_ms =
                    if self.healed { 0 } else { self.fault_random.pick(&[0, 0, 0, 0, 0, 200, 200, 3000]) };
                let at = self.now + 2 * self.network.call_delay() + lost_ms * MILLISECOND;
                self.arm_portal(index, at, Due::Probe(conn, probe));
            }
            Action::Close { link, reason, .. } => {
                served.sessions.remove(&link.conn);
                self.trace.line(self.now, || {
                    format!("gateway {index} ends the session on {}: {reason}", link.conn)
                });
                self.send_on(link.conn, CALLED, link.unsent.freeze());
                self.close(link.conn, CALLED);
            }
            Action::Release => {
                self.release_volume(index, volume);
                self.lose_volume(index, volume);
            }
        }
    }

    pub(super) fn arm_portal(&mut self, gateway: usize, at: Nanos, due: Due) {
        self.queue.push(at, Event::Portal { gateway, incarnation: self.gateways[gateway].incarnation, due });
    }

    fn arm_deadline(&mut self, index: usize, now: Moment) {
        let Some(served) = self.served(index) else { return };
        let armed = std::mem::replace(&mut served.deadline, served.target.deadline());
        if let Some(deadline) = served.deadline.filter(|deadline| armed != Some(*deadline)) {
            let wait = self.gateways[index].clock.virtual_time(deadline.since(now)) + MILLISECOND;
            self.arm_portal(index, self.now + wait, Due::Deadline);
        }
    }

    /// Sends what the target has queued, and shows the observer each command that succeeds.
    fn flush_sessions(&mut self, index: usize) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some(Served { target, sessions, .. }) = running.portal.served.as_mut() else { return };
        let take = |(id, _): &(SessionId, _)| {
            let wire = target.link(*id).filter(|wire| !wire.unsent.is_empty())?;
            Some(Wire { unsent: wire.unsent.split(), ..*wire })
        };
        let queued: Vec<_> = sessions.values().filter_map(take).collect();
        if queued.is_empty() {
            return;
        }
        running.note_generations(self.now);
        let ran = running.ran.values().next().cloned().unwrap_or_default();
        for Wire { conn, digests, mut unsent, .. } in queued {
            self.send_on(conn, CALLED, Bytes::copy_from_slice(&unsent));
            while let Some(response) = Response::take_with(&mut unsent, digests) {
                if response.status() == Some(0) {
                    self.judge_answer(conn, response.header.tag().into(), &ran);
                }
            }
        }
    }

    pub(super) fn open_session(&mut self, index: usize, conn: ConnId, entry: Entry, room: Room) {
        let wire = Wire { conn, room, digests: entry.session.parameters().digests, unsent: BytesMut::new() };
        self.target_event(index, |served, now| {
            served.sessions.insert(conn, (served.target.open(entry, wire, now), BytesMut::new()));
        });
    }

    pub(super) fn take_from_initiator(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        if !self.served(index).is_some_and(|served| served.sessions.contains_key(&conn)) {
            return self.begin_login(index, conn, bytes);
        }
        self.target_event(index, |served, now| {
            let (id, input) = served.sessions.get_mut(&conn).expect("it was just found");
            input.extend_from_slice(bytes);
            served.target.on_input(*id, input, now);
        });
    }

    pub(super) fn initiator_is_gone(&mut self, index: usize, conn: ConnId) {
        self.target_event(index, |served, now| {
            if let Some((id, _)) = served.sessions.get(&conn) {
                served.target.on_broken(*id, now);
            }
        });
    }

    pub(in crate::world) fn on_portal_timer(&mut self, index: usize, incarnation: u64, due: Due) {
        if self.gateways[index].incarnation != incarnation {
            return;
        }
        let awaits = |served: &mut Served, conn, probe| {
            served.sessions.contains_key(&conn) && served.target.awaits(probe)
        };
        match due {
            Due::Logins if self.portal(index).is_some_and(|portal| portal.has_logins()) => {
                self.gateway_attach(index, incarnation);
            }
            Due::Deadline => self.target_event(index, |served, now| served.target.tick(now)),
            Due::Probe(conn, probe)
                if self.served(index).is_some_and(|served| awaits(served, conn, probe)) =>
            {
                if self.network.is_open(conn, CALLER) {
                    self.target_event(index, |served, now| served.target.on_acknowledged(probe, now));
                } else {
                    self.initiator_is_gone(index, conn);
                }
            }
            Due::Logins | Due::Probe(..) => {}
        }
    }

    /// Takes the managers' answer to a change of reservations, or asks again if there is none.
    pub(super) fn reservations_answered(
        &mut self,
        index: usize,
        request: &v1::SetReservationsRequest,
        answer: Option<&Answer>,
    ) {
        if self.served(index).is_none_or(|served| served.export.epoch.0 != request.epoch) {
            return;
        }
        let outcome = match answer {
            Some(Answer::Reply(_)) => Commit::Stored,
            Some(Answer::Refused(_)) => Commit::Refused,
            _ => {
                return self.call_manager(Process::Gateway(index), Request::SetReservations(request.clone()));
            }
        };
        self.target_event(index, |served, now| served.target.on_committed(outcome, now));
    }

    /// Begins to give the volume up if the managers ask for that.
    pub(super) fn target_sees(&mut self, index: usize, view: &v1::GatewayView) {
        self.target_event(index, |Served { target, export, .. }, now| {
            if convert::hand_overs(view).any(|asked| asked == (export.id, export.epoch)) {
                target.hand_over(now);
            }
        });
    }
}
