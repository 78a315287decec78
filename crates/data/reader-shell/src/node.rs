//! The session with one storage node, which is opened again whenever it breaks.

use crate::Shared;
use quoin_replication::timing::RECONNECT;
use quoin_transport::{Dialer, Greeted, Outbox, ReadError};
use quoin_types::NodeId;
use quoin_wire::{Hello, Message, Speaker};
use std::cell::RefCell;
use std::convert::Infallible;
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

    /// A message that says why there is no session; `None` if there is one.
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
        let hello = Hello { cluster: shared.cluster, speaker: Speaker::Reader, node: self.id };
        let mut dialer = Dialer::new(&shared.routes, &self.address, CONNECT_MAX, RECONNECT);
        loop {
            let ended = match dialer.dial(|| Ok(hello)).await {
                Ok(greeted) => self.serve(shared, greeted).await,
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                self.error.replace(error.to_string());
            }
            self.end_session(shared);
        }
    }

    async fn serve(&self, shared: &Shared, greeted: Greeted) -> Result<(), ReadError> {
        let Greeted { stream, mut inbox } = greeted;
        let outbox = Outbox::new(stream.clone());
        let ended = CancellationToken::new();
        self.session.replace(Some((outbox.clone(), ended.clone())));
        shared.event(|reader, now| reader.on_session_up(self.id, stream.is_local(), now));
        let receive = async {
            loop {
                match inbox.receive(&stream).await {
                    Ok(message) => shared.event(|reader, now| reader.on_message(self.id, message, now)),
                    Err(error) => return error,
                }
            }
        };
        tokio::select! {
            biased;
            () = ended.cancelled() => Ok(()),
            error = quoin_transport::until_shut_out(&shared.routes.security, &stream) => Err(error.into()),
            sent = outbox.run() => Ok(sent?),
            error = receive => Err(error),
        }
    }
}
