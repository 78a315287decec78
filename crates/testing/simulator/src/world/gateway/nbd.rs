//! A gateway's NBD sessions.

use super::{Due, Running};
use crate::checker::clients_are_not_misled;
use crate::queue::{MILLISECOND, Nanos};
use crate::world::World;
use crate::world::network::{CALLED, ConnId};
use bytes::BytesMut;
use quoin_gateway::connections::{Arriving, ClientId, Connection, HasConnection, Terms};
use quoin_gateway::control::{AttachFor, Description, OpenError};
use quoin_gateway::core::{ClientOperation, Reply, Ticket};
use quoin_gateway::nbd::{self, ReplyTo};
use quoin_nbd::{
    ExportError, ExportInfo, Handshake, Limits, Negotiated, Received, ReplyEncoder, Step, Transmission,
};
use quoin_replication::writer::Failure;
use quoin_types::VolumeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The name under which all clients are reported.
const PEER: &str = "client";
/// How long a session's task may be late.
const DELAY_MAX: Nanos = 200 * MILLISECOND;

/// A client's session.
pub(super) struct NbdSession {
    input: BytesMut,
    handshake: Handshake,
    /// The export whose volume is being attached.
    opening: Option<String>,
    /// What the client was told.
    pub(super) described: Option<Description>,
    pub(super) arriving: Option<Arriving>,
    /// Once the session has reached its shard.
    serving: Option<Serving>,
}

struct Serving {
    id: ClientId,
    link: Rc<NbdLink>,
    is_named: bool,
    transmission: Transmission,
}

/// How a shard reaches a client.
pub(super) struct NbdLink {
    pub(super) conn: ConnId,
    connection: Connection,
}

impl HasConnection for NbdLink {
    fn connection(&self) -> &Connection {
        &self.connection
    }
}

/// Where the answer to a request goes.
pub(super) struct NbdRequest {
    pub(super) conn: ConnId,
    client: ClientId,
    volume: VolumeId,
    is_flush: bool,
    encoder: ReplyEncoder,
    reply_to: ReplyTo,
}

impl World {
    fn nbd_session(&mut self, index: usize, conn: ConnId) -> Option<&mut NbdSession> {
        self.running_gateway(index)?.nbd_sessions.get_mut(&conn)
    }

    pub(super) fn take_from_nbd_client(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let counts_early = self.setup.has_reconnects;
        let Some(running) = self.running_gateway(index) else { return };
        let session = running.nbd_sessions.entry(conn).or_insert_with(|| NbdSession {
            input: BytesMut::new(),
            handshake: Handshake::new(Limits::default()),
            opening: None,
            described: None,
            arriving: counts_early.then(|| Arriving::from(PEER)),
            serving: None,
        });
        session.input.extend_from_slice(bytes);
        if session.serving.is_some() {
            self.take_requests(index, conn);
        } else if session.opening.is_none() && session.described.is_none() {
            self.handshake(index, conn);
        }
    }

    pub(super) fn handshake(&mut self, index: usize, conn: ConnId) {
        while let Some(session) = self.nbd_session(index, conn) {
            match session.handshake.advance(&mut session.input) {
                Ok(Step::NeedMore { .. }) => return,
                Ok(Step::Send(bytes)) => self.send_on(conn, CALLED, bytes),
                Ok(Step::StartTls) => unreachable!("this session does not offer TLS"),
                Ok(Step::ListExports) => session.handshake.answer_list(Ok(&[])),
                Ok(Step::MetaContexts { .. }) => session.handshake.answer_contexts(Ok(&[])),
                Ok(Step::OpenExport { name, .. }) => {
                    let client = AttachFor::Export(nbd::exported_volume(&name).0.to_owned());
                    session.opening = Some(name);
                    let arriving = session.arriving.clone();
                    return self.attach_for(index, conn, client, arriving.as_ref());
                }
                Ok(Step::Transmission { export, negotiated }) => {
                    return self.begin_transmission(index, conn, &export, negotiated);
                }
                Ok(Step::Close(_)) | Err(_) => self.hang_up(index, conn),
            }
        }
    }

    /// Answers a client that has waited for its volume.
    pub(super) fn answer_open(&mut self, index: usize, conn: ConnId, attached: Result<(), OpenError>) {
        let Some(Running { router, nbd_sessions, .. }) = self.running_gateway(index) else { return };
        let Some(name) = nbd_sessions.get(&conn).and_then(|session| session.opening.clone()) else { return };
        let volume = nbd::exported_volume(&name).0.to_owned();
        let shard = router.shard_for(&AttachFor::Export(volume.clone()));
        self.tell_shard(index, shard, move |world| {
            let Some(Running { shards, nbd_sessions, .. }) = &mut world.gateways[index].running else {
                return;
            };
            let (Some(session), shard) = (nbd_sessions.get_mut(&conn), &shards[shard.0]) else { return };
            let opened = attached.and_then(|()| shard.control.open(&shard.core, &volume));
            session.opening = None;
            session.described = opened.as_ref().ok().copied();
            if let Some(told) = session.described.filter(|told| told.is_shared) {
                world.observer.of(told.id).turns.told.insert(conn, told.attachment.epoch.0);
            }
            let export = opened
                .map(|one| nbd::export_info(&name, one.size_bytes, one.read_only, Some(one.attachment)));
            session.handshake.answer_open(export.map_err(|error| ExportError::from(&error)));
            if session.described.is_some() && world.setup.has_reconnects && world.fault_random.one_in(4) {
                // The volume may change while its description is on the way (rule U6).
                world.delay_session(index, Due::Handshake(conn));
            } else {
                world.handshake(index, conn);
            }
        });
    }

    /// Hands a session over to its volume's shard.
    fn begin_transmission(
        &mut self,
        index: usize,
        conn: ConnId,
        export: &ExportInfo,
        negotiated: Negotiated,
    ) {
        let Some(Running { router, nbd_sessions, .. }) = self.running_gateway(index) else { return };
        let Some(told) = nbd_sessions.get(&conn).and_then(|session| session.described) else { return };
        let shard = router.home(told.id);
        // Every client may have a write cache, which leaves the most to lose. Those that want durable writes send FUA.
        let terms = Terms::nbd(PEER, export, &negotiated, true);
        let is_named = negotiated.connection.is_some();
        let transmission = Transmission::new(export, negotiated, Limits::default());
        self.tell_shard(index, shard, move |world| {
            let Some(Running { shards, nbd_sessions, .. }) = world.running_gateway(index) else { return };
            let Some(session) = nbd_sessions.get_mut(&conn) else { return };
            let shard = &mut shards[shard.0];
            let current = shard.control.describe(&shard.core, told.id);
            let Some(connection) = Connection::to_volume(&told, current, terms) else {
                return world.hang_up(index, conn);
            };
            let link = Rc::new(NbdLink { conn, connection });
            let (id, replaced) = shard.connections.add(link.clone());
            session.serving = Some(Serving { id, link, is_named, transmission });
            session.arriving = None;
            world.hang_up_later(index, &replaced);
            world.take_requests(index, conn);
        });
    }

    /// Passes all complete requests to the core, as one batch.
    fn take_requests(&mut self, index: usize, conn: ConnId) {
        let mut answered = BytesMut::new();
        let mut checked = Ok(());
        let stays = self.gateway_event(index, |running, now| {
            let Some(NbdSession { input, described: Some(told), serving: Some(serving), .. }) =
                running.nbd_sessions.get_mut(&conn)
            else {
                return false;
            };
            let Serving { id, link, is_named, transmission } = serving;
            loop {
                match transmission.next_request(input) {
                    Ok(Some(Received::Request(request))) => {
                        running.last_number += 1;
                        let (ticket, (operation, reply_to)) =
                            (Ticket(running.last_number), nbd::begin(request));
                        let request = NbdRequest {
                            conn,
                            client: *id,
                            volume: told.id,
                            is_flush: matches!(operation, ClientOperation::Flush),
                            encoder: transmission.replies(),
                            reply_to,
                        };
                        running.nbd_requests.insert(ticket, request);
                        let core = &mut running.shards[running.router.home(told.id).0].core;
                        if !link.connection.submit(core, ticket, operation, now) {
                            return false;
                        }
                        if let Err(problem) = clients_are_not_misled::request_has_begun(told, *is_named, core)
                        {
                            checked = Err(problem);
                        }
                    }
                    Ok(Some(Received::Answered(answer))) => answered.extend_from_slice(&answer.reply),
                    Ok(None) => return true,
                    Ok(Some(Received::Disconnect)) | Err(_) => return false,
                }
            }
        });
        self.fail_if(checked);
        self.send_on(conn, CALLED, answered.freeze());
        if stays == Some(false) {
            self.hang_up(index, conn);
        }
    }

    /// Encodes an answer, and shows it to the observer if it acknowledges a change.
    pub(super) fn answer_nbd(
        &mut self,
        index: usize,
        NbdRequest { conn, client, volume, is_flush, encoder, reply_to }: NbdRequest,
        reply: Result<Reply, Failure>,
        answers: &mut BTreeMap<ConnId, BytesMut>,
    ) {
        let Some(running) = &mut self.gateways[index].running else { return };
        if running.home(volume).connections.get(&client).is_none() {
            quoin_types::mark!("connections.answer_withheld");
            return;
        }
        // What a flush between turns promises is checked when the gateway yields.
        let is_late_flush = is_flush && running.home(volume).core.is_between_turns(volume);
        let is_checked = matches!(reply, Ok(Reply::Done)) && !is_late_flush;
        let generations = is_checked.then(|| running.note_generations(volume, self.now).clone());
        if self.setup.shared {
            self.check_turn(index, volume, conn, reply_to.cookie.number, &reply);
        }
        if let Some(generations) = generations {
            self.check_answer(conn, reply_to.cookie.number, &generations);
        }
        reply_to.answer(encoder, reply, answers.entry(conn).or_default());
    }

    /// Forgets a session, if the connection had one. Its requests stay unanswered.
    pub(super) fn end_nbd_session(&mut self, index: usize, conn: ConnId) {
        self.note_end_of(index, conn);
        let Some(running) = self.running_gateway(index) else { return };
        let Some(session) = running.nbd_sessions.remove(&conn) else { return };
        let left = running.nbd_requests.extract_if(|_, request| request.conn == conn);
        let left: Vec<_> = left.map(|(ticket, _)| ticket).collect();
        if let (Some(told), Some(serving)) = (session.described, session.serving) {
            let shard = running.home_mut(told.id);
            shard.connections.remove(serving.id);
            if !left.is_empty() && shard.core.has_backlog(told.id) {
                self.withdraw_requests(index, told.id, left);
            }
        }
        self.gateway_may_have_news(index);
    }

    /// Rule U7. The newest go first, so that none begins because an older one has gone.
    fn withdraw_requests(&mut self, index: usize, volume: VolumeId, mut tickets: Vec<Ticket>) {
        quoin_types::mark!("connections.backlog_withdrawn");
        tickets.sort_unstable_by_key(|ticket| Reverse(ticket.0));
        self.gateway_event(index, |running, now| {
            let core = &mut running.home_mut(volume).core;
            tickets.into_iter().for_each(|ticket| core.withdraw(volume, ticket, now));
        });
    }

    pub(super) fn hang_up(&mut self, index: usize, conn: ConnId) {
        self.check_hang_up(conn);
        self.end_nbd_session(index, conn);
        self.close(conn, CALLED);
    }

    /// In the shell, a connection's task may read more requests before it notices that it must end.
    pub(super) fn hang_up_later(&mut self, index: usize, links: &[Rc<NbdLink>]) {
        links.iter().for_each(|link| self.delay_session(index, Due::HangUp(link.conn)));
    }

    fn delay_session(&mut self, index: usize, due: Due) {
        let wait = if self.healed { 0 } else { self.fault_random.below(DELAY_MAX) };
        self.arm_gateway_at(index, self.now + wait, due);
    }
}
