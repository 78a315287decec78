//! Runs the [`Server`] of restores and its sessions. They have a thread of their own, because they decrypt and hash.

use crate::PATIENCE;
use crate::pool::Pool;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use prometheus_client::metrics::counter::Counter;
use quoin_api::v1;
use quoin_backup::Repository;
use quoin_identity::{Accepted, Security};
use quoin_mover::{Grants, Mark, MarkError, Repositories, Server, Surroundings};
use quoin_os::clock;
use quoin_reader_shell::{Answer, Error as ReadError, Found, Request, Snapshot};
use quoin_rpc::{Managers, Refusal};
use quoin_service::admission::Permit;
use quoin_service::refusals;
use quoin_transport::{Inbox, Outbox, Stream};
use quoin_types::block::BlockRun;
use quoin_types::{ClusterId, SnapshotId, VolumeId};
use quoin_wire::{Message, ReadResult};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, timeout};
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long a new connection may take for its hello.
const GREETING_MAX: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_secs(1);
/// A session that takes no replies for this long is ended, because those hold memory that all sessions share.
const SEND_MAX: Duration = Duration::from_secs(10);
/// How long the other machine may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A connection of the data plane.
pub(crate) type Session = (Accepted, Permit);

/// The way to that thread. Dropping this ends it.
pub(crate) struct Restores {
    pub(crate) orders: watch::Sender<Vec<v1::RestoreOrder>>,
    pub(crate) troubles: watch::Receiver<Vec<v1::RestoreTrouble>>,
}

pub(crate) fn start(
    process: Process,
    mut sessions: UnboundedReceiver<Session>,
    served_bytes: Counter,
    alive: TaskTrackerToken,
) -> io::Result<Restores> {
    let ((orders, mut ordered), (troubled, troubles)) =
        (watch::channel(Vec::new()), watch::channel(Vec::new()));
    let serve = async move || {
        let security = process.managers.security().clone();
        let server = Server::new(process, clock::now());
        let (mut running, mut ticks) = (FuturesUnordered::new(), tokio::time::interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                changed = ordered.changed() => match changed {
                    Ok(()) => server.on_orders(ordered.borrow_and_update().clone()),
                    Err(_) => return,
                },
                Some(session) = sessions.recv() => running.push(serve(&server, &security, session, &served_bytes)),
                Some(ended) = running.next() => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a session with a reader has ended");
                    }
                }
                _ = ticks.tick() => {
                    server.tick(clock::now());
                    log_news(&troubled.send_replace(server.troubles()), &troubled.borrow());
                }
            }
        }
    };
    let runtime = Handle::current();
    std::thread::Builder::new().name("restores".to_owned()).spawn(move || {
        runtime.block_on(serve());
        drop(alive);
    })?;
    Ok(Restores { orders, troubles })
}

fn log_news(before: &[v1::RestoreTrouble], now: &[v1::RestoreTrouble]) {
    for one in now.iter().filter(|one| before.iter().all(|known| known.id != one.id)) {
        tracing::warn!(restore = one.id, error = one.trouble.as_str(), "a restore cannot be served");
    }
}

async fn serve(
    server: &Server<Process>,
    security: &Security,
    (Accepted { link, origin, .. }, permit): Session,
    served_bytes: &Counter,
) -> Result<(), quoin_transport::ReadError> {
    let (stream, permit) = (Rc::new(Stream::new(link, origin)), Arc::new(permit));
    stream.prepare(None)?;
    stream.end_when_silent(SILENCE_MAX)?;
    let (mut inbox, outbox) = (Inbox::new(&stream), Outbox::new(stream.clone()));
    let strange = || io::Error::new(io::ErrorKind::InvalidData, "it violated the protocol");
    let first = tokio::select! {
        first = timeout(GREETING_MAX, inbox.receive_first(&stream)) => first.map_err(io::Error::from)??,
        () = permit.displaced() => return Ok(()),
    };
    let Message::Hello(hello) = first else { return Err(strange().into()) };
    let caller = format!("{} at {}", stream.origin(), stream.peer());
    if let Err((reason, what)) = quoin_transport::check_visitor(security, stream.origin(), hello.speaker) {
        refusals::record(reason, caller, what);
        return Ok(());
    }
    let (greeting, _call) = (quoin_mover::greet(&hello).ok_or_else(strange)?, permit.begin_call());
    let send = async |message: &Message| {
        outbox.push(message);
        timeout(SEND_MAX, outbox.drain()).await?
    };
    send(&Message::HelloReply(greeting)).await?;
    let mut answers = FuturesUnordered::new();
    let mut grants = Grants::default();
    let mut shut_out = std::pin::pin!(quoin_transport::until_shut_out(security, &stream));
    loop {
        // Each request is admitted or refused before the next one is taken.
        tokio::select! {
            biased;
            error = &mut shut_out => return Err(error.into()),
            Some(reply) = answers.next() => {
                let reply: quoin_mover::Reply = Option::ok_or_else(reply, strange)?;
                send(&reply.message).await?;
                if let Message::ReadSnapshotReply(read) = &reply.message
                    && let ReadResult::Data { data, .. } = &read.result
                {
                    served_bytes.inc_by(data.len() as u64);
                }
            }
            message = inbox.receive(&stream) => match message? {
                Message::Grant(signed) => match security.accept_grant(stream.origin(), hello.cluster.as_bytes(), &signed) {
                    Ok(grant) => grants.on_grant(&grant),
                    Err(error) => refusals::record("invalid_grant", &caller, error),
                },
                message => match grants.refusal(&message, security.is_required()) {
                    Some((id, refusal)) => {
                        refusals::record("no_grant", &caller, format_args!("it has no grant for restore {id}"));
                        send(&refusal).await?;
                    }
                    None => answers.push(server.answer(hello.cluster, message)),
                },
            },
        }
    }
}

/// What the server needs of this process.
pub(crate) struct Process {
    pub(crate) repositories: Repositories,
    pub(crate) managers: Managers,
    pub(crate) pool: Pool,
}

impl Surroundings for Process {
    type Mark = OpenMark;

    fn repository(&self, id: &[u8]) -> Option<Repository> {
        self.repositories.find_for_restores(id)
    }

    async fn open_mark(
        &self,
        cluster: ClusterId,
        volume: VolumeId,
        mark: SnapshotId,
    ) -> Result<OpenMark, String> {
        let found = Found::ask(&self.managers, v1::LocateRequest::by_ids(cluster, volume, mark)).await;
        let found = found.map_err(|status| Refusal::from(&status).message)?;
        let inherits = found.location.levels.len() > 1;
        Ok(OpenMark { snapshot: Snapshot::open(self.managers.clone(), found, PATIENCE), inherits })
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.pool.run(work).await
    }
}

/// A mark, read from the storage nodes.
pub(crate) struct OpenMark {
    snapshot: Snapshot,
    inherits: bool,
}

impl OpenMark {
    async fn ask(&mut self, request: Request) -> Result<Answer, MarkError> {
        self.snapshot.submit(request);
        match self.snapshot.next().await {
            Ok((_, answer)) => Ok(answer),
            Err(ReadError::Damaged(_)) => Err(MarkError::Damaged),
            Err(error) => Err(MarkError::Unavailable(error.to_string())),
        }
    }
}

impl Mark for OpenMark {
    fn inherits(&self) -> bool {
        self.inherits
    }

    async fn status(&mut self, Range { start, end }: Range<u64>) -> Result<Vec<BlockRun>, MarkError> {
        match self.ask(Request::Status { offset: start, length: end - start, since: None }).await? {
            Answer::Status(runs) => Ok(runs),
            _ => unreachable!("that was not asked"),
        }
    }

    async fn read(&mut self, Range { start, end }: Range<u64>) -> Result<Vec<Bytes>, MarkError> {
        match self.ask(Request::Read { offset: start, length: end - start }).await? {
            Answer::Read(data) => Ok(data),
            _ => unreachable!("that was not asked"),
        }
    }
}
