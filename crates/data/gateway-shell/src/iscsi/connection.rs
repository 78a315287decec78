//! The connection of a session with a target: reads its socket, and brings it the core's answers.

use super::served::Served;
use crate::Shell;
use crate::front_end::{Caller, Client, Ended, FrontEnd, Pace, READ_BYTES, Tag};
use crate::metrics::TurnedAway;
use crate::socket::ClientSocket;
use bytes::BytesMut;
use quoin_gateway::access::Grant;
use quoin_gateway::connections::Terms;
use quoin_gateway::core::Reply;
use quoin_gateway::iscsi::login::Applicant;
use quoin_gateway::iscsi::{Ending, SessionId, TaskId};
use quoin_iscsi::Session;
use quoin_replication::writer::Failure;
use quoin_transport::Outbox;
use quoin_types::{Epoch, Moment, VolumeId};
use std::cell::{Cell, OnceCell};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::rc::Rc;
use tokio::sync::{Notify, SetOnce};

/// A header with its digest.
const HEADER_BYTES: usize = quoin_iscsi::pdu::HEADER_BYTES + size_of::<u32>();

/// An attachment of this gateway, and what the rules allow a login there.
pub(super) struct Admitted {
    pub(super) volume: VolumeId,
    pub(super) epoch: Epoch,
    pub(super) grant: Grant,
}

/// What a connection's task shares with its target.
pub(super) struct Connection {
    pub(super) shell: Rc<Shell>,
    pub(super) client: Client,
    pub(super) socket: Rc<ClientSocket>,
    pub(super) applicant: Applicant,
    /// What the rules allowed at the login.
    pub(super) grant: Grant,
    /// Whether the target has queued something since it last sent.
    pub(super) has_output: Cell<bool>,
    /// While a write waits for memory: how many bytes the large writes of all sessions had then.
    pub(super) starved_at: Cell<Option<usize>>,
    /// Notified when a command begins to wait for memory.
    pub(super) must_wait: Notify,
    pub(super) ending: SetOnce<Ending>,
}

struct Answers {
    served: Rc<Served>,
    session: OnceCell<SessionId>,
}

impl FrontEnd for Answers {
    fn answer(&self, Tag(tag): Tag, reply: Result<Reply, Failure>, _: &Outbox<ClientSocket>, now: Moment) {
        let session = *self.session.get().expect("only a session submits requests");
        self.served.on_reply(session, TaskId(tag as u64), reply, now);
    }
}

/// Serves a session until it ends.
pub(super) async fn run(
    shell: &Rc<Shell>,
    (socket, peer): (&Rc<ClientSocket>, SocketAddr),
    applicant: Applicant,
    Admitted { volume, epoch, grant }: Admitted,
    (tsih, session): (NonZeroU16, Box<Session>),
    mut input: BytesMut,
) -> Result<(), Ended> {
    // A later attachment may not be the only writer yet, which the login has waited for.
    let served =
        shell.iscsi.target(volume).filter(|served| served.volume.epoch == epoch).ok_or(Ended::Fenced)?;
    let answers = Rc::new(Answers { served: served.clone(), session: OnceCell::new() });
    let connection = Rc::new(Connection::open(shell, socket, applicant, grant, answers.clone())?);
    let grant = Grant { read_only: grant.read_only || served.volume.read_only, ..grant };
    let entry = connection.applicant.entry(grant, tsih.get(), session);
    let id = *answers.session.get_or_init(|| served.open(entry, &connection));

    let quoin_iscsi::Caller { initiator, isid, user, .. } = &connection.applicant.caller;
    let (volume, metrics) = (&served.volume.name, &shell.metrics);
    tracing::info!(%peer, initiator, %isid, user, volume, read_only = grant.read_only, "an iSCSI session begins");
    metrics.iscsi.sessions.inc();
    let mut reader = Reader { served: &served, id, connection: &connection, expects_large: false };
    let result = tokio::select! {
        biased;
        _ = connection.ending.wait() => Ok(()),
        ended = connection.client.ended() => Err(ended),
        result = reader.run(&mut input) => result,
    };
    metrics.iscsi.sessions.dec();
    let reason = if served.ended.is_cancelled() { Ending::Fenced } else { Ending::Broken };
    served.event(|target, now| target.close(id, reason, now));
    let reason = connection.ending.wait().await;
    tracing::info!(%peer, initiator, %isid, volume, %reason, "an iSCSI session has ended");
    if matches!(reason, Ending::Protocol(_)) {
        metrics.turned_away(TurnedAway::Protocol);
    }
    result?;
    connection.client.send_last().await
}

impl Connection {
    fn open(
        shell: &Rc<Shell>,
        socket: &Rc<ClientSocket>,
        applicant: Applicant,
        grant: Grant,
        answers: Rc<Answers>,
    ) -> Result<Self, Ended> {
        let (shell, socket, served) = (shell.clone(), socket.clone(), &answers.served);
        let volume = shell.control.borrow().describe(&shell.core.borrow(), served.volume.id);
        let volume = volume.filter(|_| !served.ended.is_cancelled());
        let caller = Caller { socket: socket.clone(), pace: Pace::Window, front_end: answers };
        Ok(Self {
            client: Client::open(&shell, &volume.ok_or(Ended::Fenced)?, Terms::default(), caller)?,
            shell,
            socket,
            applicant,
            grant,
            has_output: Cell::new(false),
            starved_at: Cell::new(None),
            must_wait: Notify::new(),
            ending: SetOnce::new(),
        })
    }
}

struct Reader<'a> {
    served: &'a Rc<Served>,
    id: SessionId,
    connection: &'a Connection,
    /// Whether the last bytes were those of a large write. More will probably follow, and should land, too.
    expects_large: bool,
}

impl Reader<'_> {
    /// Passes on what the initiator sends, until no more comes. Commands that wait do not stop the reading.
    async fn run(&mut self, input: &mut BytesMut) -> Result<(), Ended> {
        let Connection { shell, client, starved_at, must_wait, .. } = self.connection;
        let has_more_room = || {
            starved_at
                .get()
                .is_none_or(|too_many| shell.accounts.room_of_sessions().all.asked_bytes < too_many)
        };
        loop {
            let is_congested = client.batch(|core, now| {
                self.served.apply(core, |target| target.on_input(self.id, input, now));
                Ok(client.is_congested())
            })?;
            self.served.flush();
            // An initiator that never pauses must not keep the thread to itself.
            tokio::task::coop::consume_budget().await;
            tokio::select! {
                biased;
                read = self.receive(input), if !is_congested => match read? {
                    0 => return Ok(()),
                    bytes => client.received(bytes),
                },
                () = shell.accounts.until(|| !client.is_congested()), if is_congested => {}
                () = shell.accounts.until(has_more_room), if starved_at.get().is_some() => {}
                () = client.room(), if client.has_postponed() => {}
                () = must_wait.notified() => {}
            }
        }
    }

    /// Waits for bytes; 0 at the end of the connection or the session.
    async fn receive(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        loop {
            self.connection.socket.plain().readable().await?;
            match self.try_receive(input) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    /// Reads the data of a large write straight to its place, and the next header with it.
    fn try_receive(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        let (socket, mut target) = (self.connection.socket.plain(), self.served.target.borrow_mut());
        let Some(session) = target.session(self.id) else { return Ok(0) };
        let landing = session.landing().filter(|_| input.is_empty()).unwrap_or_default();
        if landing.is_empty() && !self.expects_large {
            input.reserve(session.missing(input).max(READ_BYTES));
            return socket.try_read(input);
        }
        let mut header = [0; HEADER_BYTES];
        let read = socket.try_read_vectored(&mut [IoSliceMut::new(landing), IoSliceMut::new(&mut header)])?;
        let landed = read.min(landing.len());
        self.expects_large = landed > 0;
        if landed > 0 {
            session.landed(landed);
        }
        input.extend_from_slice(&header[..read - landed]);
        Ok(read)
    }
}
