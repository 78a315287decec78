//! The session with one storage node, which is opened again whenever it breaks.

use crate::Shared;
use quoin_gateway::core::{RETRY_MAX, RETRY_MIN};
use quoin_replication::reader::Session;
use quoin_transport::{Inbox, Outbox, ReadError, Stream};
use quoin_types::NodeId;
use quoin_wire::{Hello, Message, Speaker};
use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long connecting may take. A reader may be much further from the nodes than a gateway.
const CONNECT_MAX: Duration = Duration::from_secs(5);

pub(super) struct Link {
    id: NodeId,
    address: String,
    /// The present session, and what ends it.
    session: RefCell<Option<(Outbox, CancellationToken)>>,
    /// Why the last one ended or could not begin.
    error: RefCell<String>,
    stopped: CancellationToken,
}

impl Link {
    pub(super) fn new(id: NodeId, address: String) -> Self {
        let error = RefCell::new("it does not answer".to_owned());
        Self { id, address, session: RefCell::default(), error, stopped: CancellationToken::new() }
    }

    pub(super) fn send(&self, message: &Message) {
        self.session.borrow().iter().for_each(|(outbox, _)| outbox.push(message));
    }

    pub(super) fn flush(&self) {
        self.session.borrow().iter().for_each(|(outbox, _)| outbox.flush());
    }

    /// Ends the present session. Another one follows.
    pub(super) fn disconnect(&self, why: &str) {
        self.error.replace(why.to_owned());
        self.session.borrow().iter().for_each(|(_, ended)| ended.cancel());
    }

    /// Ends it for good, because the node has another address now.
    pub(super) fn stop(&self, shared: &Shared) {
        self.stopped.cancel();
        self.end_session(shared);
    }

    fn end_session(&self, shared: &Shared) {
        if self.session.take().is_some() {
            shared.event(|reader, now| reader.on_session_down(self.id, now));
        }
    }

    /// Why there is no session, for people.
    pub(super) fn trouble(&self) -> Option<String> {
        let is_down = self.session.borrow().is_none();
        is_down.then(|| format!("storage node {} at {}: {}", self.id, self.address, self.error.borrow()))
    }

    /// Keeps a session until the link is stopped.
    pub(super) async fn keep(self: Rc<Self>, shared: Rc<Shared>) {
        tokio::select! {
            biased;
            () = self.stopped.cancelled() => {}
            never = self.sessions(&shared) => match never {},
        }
    }

    async fn sessions(&self, shared: &Shared) -> Infallible {
        let mut pause = RETRY_MIN;
        loop {
            let greet = async |stream| self.greet(shared, stream).await;
            let ended =
                match tokio::time::timeout(CONNECT_MAX, shared.routes.connect(self.id, &self.address, greet))
                    .await
                {
                    Ok(Ok((stream, inbox, session))) => {
                        pause = RETRY_MIN;
                        self.serve(shared, &stream, inbox, session).await
                    }
                    Ok(Err(error)) => Err(error),
                    Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
                };
            if let Err(error) = ended {
                self.error.replace(error.to_string());
            }
            self.end_session(shared);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    async fn greet(
        &self,
        shared: &Shared,
        stream: Stream,
    ) -> Result<(Rc<Stream>, Inbox, Session), ReadError> {
        let stream = Rc::new(stream);
        let mut inbox = Inbox::new(&stream);
        let hello = Hello { cluster: shared.cluster, speaker: Speaker::Reader, node: self.id };
        let reply = quoin_transport::greet(&stream, &mut inbox, hello).await?;
        let session = Session { local: stream.is_local(), knows_readers: reply.knows_readers };
        Ok((stream, inbox, session))
    }

    async fn serve(
        &self,
        shared: &Shared,
        stream: &Rc<Stream>,
        mut inbox: Inbox,
        session: Session,
    ) -> Result<(), ReadError> {
        let (outbox, ended) = (Outbox::new(stream.clone()), CancellationToken::new());
        self.session.replace(Some((outbox.clone(), ended.clone())));
        shared.event(|reader, now| reader.on_session_up(self.id, session, now));
        let receive = async {
            loop {
                match inbox.receive(stream).await {
                    Ok(message) => shared.event(|reader, now| reader.on_message(self.id, message, now)),
                    Err(error) => return error,
                }
            }
        };
        tokio::select! {
            biased;
            () = ended.cancelled() => Ok(()),
            error = quoin_transport::until_shut_out(&shared.routes.security, stream) => Err(error.into()),
            sent = outbox.run() => Ok(sent?),
            error = receive => Err(error),
        }
    }
}
