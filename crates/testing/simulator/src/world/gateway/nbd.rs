//! A gateway's NBD sessions.

use super::Running;
use crate::world::World;
use crate::world::network::{CALLED, ConnId};
use bytes::BytesMut;
use quoin_gateway::control::{AttachFor, AttachmentInfo, OpenError};
use quoin_gateway::core::{Reply, Ticket};
use quoin_gateway::nbd::{self, ReplyTo};
use quoin_nbd::{ExportError, Handshake, Limits, Received, ReplyEncoder, Step, Transmission};
use quoin_replication::writer::Failure;
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// A client's session.
pub(super) struct NbdSession {
    input: BytesMut,
    handshake: Handshake,
    /// The export whose volume is being attached.
    opening: Option<String>,
    /// The attachment that the client was told about.
    described: Option<AttachmentInfo>,
    /// Its volume, once the session has reached the shard.
    chosen: Option<VolumeId>,
    transmission: Option<Transmission>,
}

impl NbdSession {
    /// The volume that it uses.
    pub(super) fn volume(&self) -> Option<VolumeId> {
        self.chosen
    }
}

/// Where the answer to a request goes.
pub(super) struct NbdRequest {
    conn: ConnId,
    volume: VolumeId,
    encoder: ReplyEncoder,
    reply_to: ReplyTo,
}

impl Running {
    /// The NBD connections that use a volume.
    pub(super) fn nbd_conns(&self, volume: VolumeId) -> impl Iterator<Item = ConnId> {
        let sessions = self.nbd_sessions.iter();
        sessions.filter(move |(_, session)| session.chosen == Some(volume)).map(|(conn, _)| *conn)
    }
}

impl World {
    fn nbd_session(&mut self, index: usize, conn: ConnId) -> Option<&mut NbdSession> {
        self.running_gateway(index)?.nbd_sessions.get_mut(&conn)
    }

    pub(super) fn take_from_nbd_client(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let Some(running) = self.running_gateway(index) else { return };
        let session = running.nbd_sessions.entry(conn).or_insert_with(|| NbdSession {
            input: BytesMut::new(),
            handshake: Handshake::new(Limits::default()),
            opening: None,
            described: None,
            chosen: None,
            transmission: None,
        });
        session.input.extend_from_slice(bytes);
        if session.transmission.is_some() {
            self.take_requests(index, conn);
        } else if session.opening.is_none() && session.described.is_none() {
            self.handshake(index, conn);
        }
    }

    fn handshake(&mut self, index: usize, conn: ConnId) {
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
                    return self.attach_for(index, conn, client);
                }
                Ok(Step::Transmission { export, negotiated }) => {
                    let transmission = Transmission::new(&export, negotiated, Limits::default());
                    return self.begin_transmission(index, conn, transmission);
                }
                Ok(Step::Close(_)) | Err(_) => {
                    self.end_nbd_session(index, conn);
                    self.close(conn, CALLED);
                }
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
            let Some(Running { shards, nbd_sessions, .. }) = world.running_gateway(index) else { return };
            let (Some(session), shard) = (nbd_sessions.get_mut(&conn), &shards[shard.0]) else { return };
            let opened = attached.and_then(|()| shard.control.open(&shard.core, &volume));
            (session.opening, session.described) =
                (None, opened.as_ref().ok().map(|volume| volume.attachment));
            let export = opened
                .map(|one| nbd::export_info(&name, one.size_bytes, one.read_only, Some(one.attachment)));
            session.handshake.answer_open(export.map_err(|error| ExportError::from(&error)));
            world.handshake(index, conn);
        });
    }

    /// Hands a session over to its volume's shard, which takes it if the attachment is still the same.
    fn begin_transmission(&mut self, index: usize, conn: ConnId, transmission: Transmission) {
        let Some(Running { router, nbd_sessions, .. }) = self.running_gateway(index) else { return };
        let Some(described) = nbd_sessions.get(&conn).and_then(|session| session.described) else { return };
        let (volume, shard) = (described.volume, router.home(described.volume));
        self.tell_shard(index, shard, move |world| {
            let Some(Running { shards, nbd_sessions, .. }) = world.running_gateway(index) else { return };
            let (Some(session), shard) = (nbd_sessions.get_mut(&conn), &shards[shard.0]) else { return };
            if shard.control.describe(&shard.core, volume).is_some_and(|now| now.attachment == described) {
                (session.chosen, session.transmission) = (Some(volume), Some(transmission));
                world.take_requests(index, conn);
            } else {
                world.end_nbd_session(index, conn);
                world.close(conn, CALLED);
            }
        });
    }

    /// Passes all complete requests to the core, as one batch.
    fn take_requests(&mut self, index: usize, conn: ConnId) {
        let mut answered = BytesMut::new();
        let stays = self.gateway_event(index, |running, now| {
            let Some(NbdSession { input, chosen: Some(volume), transmission: Some(transmission), .. }) =
                running.nbd_sessions.get_mut(&conn)
            else {
                return false;
            };
            loop {
                match transmission.next_request(input) {
                    Ok(Some(Received::Request(request))) => {
                        running.last_number += 1;
                        let (ticket, (operation, reply_to)) =
                            (Ticket(running.last_number), nbd::begin(request));
                        let request =
                            NbdRequest { conn, volume: *volume, encoder: transmission.replies(), reply_to };
                        running.nbd_requests.insert(ticket, request);
                        let core = &mut running.shards[running.router.home(*volume).0].core;
                        if !core.submit(*volume, ticket, operation, now) {
                            return false;
                        }
                    }
                    Ok(Some(Received::Answered(answer))) => answered.extend_from_slice(&answer.reply),
                    Ok(None) => return true,
                    Ok(Some(Received::Disconnect)) | Err(_) => return false,
                }
            }
        });
        self.send_on(conn, CALLED, answered.freeze());
        if stays == Some(false) {
            self.end_nbd_session(index, conn);
            self.close(conn, CALLED);
        }
    }

    /// Encodes an answer, and shows it to the observer if it acknowledges a change.
    pub(super) fn answer_nbd(
        &mut self,
        index: usize,
        NbdRequest { conn, volume, encoder, reply_to }: NbdRequest,
        reply: Result<Reply, Failure>,
        answers: &mut BTreeMap<ConnId, BytesMut>,
    ) {
        if let (Ok(Reply::Done), Some(running)) = (&reply, &mut self.gateways[index].running) {
            let generations = running.note_generations(volume, self.now).clone();
            self.check_answer(conn, reply_to.cookie.number, &generations);
        }
        reply_to.answer(encoder, reply, answers.entry(conn).or_default());
    }

    /// Forgets a session, if the connection had one. Its requests stay unanswered.
    pub(super) fn end_nbd_session(&mut self, index: usize, conn: ConnId) {
        let Some(running) = self.running_gateway(index) else { return };
        if running.nbd_sessions.remove(&conn).is_some() {
            running.nbd_requests.retain(|_, request| request.conn != conn);
            self.gateway_may_have_news(index);
        }
    }
}
