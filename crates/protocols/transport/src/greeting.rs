//! Begins a session with a storage node.

use crate::{Inbox, Outbox, ReadError, Stream};
use quoin_identity::{Origin, Security};
use quoin_types::NodeId;
use quoin_types::identity::Role;
use quoin_wire::{Hello, Message, Speaker};
use std::io;
use std::rc::Rc;

/// A connection on which a session has just begun.
#[derive(Debug)]
pub struct Greeted {
    /// The connection.
    pub stream: Rc<Stream>,
    /// It may already hold the node's next messages.
    pub inbox: Inbox,
}

/// Sends `hello`, and waits for the answer of the node that it names.
///
/// # Errors
/// The connection fails, or something else answers.
pub async fn greet(stream: Stream, hello: Hello) -> Result<Greeted, ReadError> {
    let stream = Rc::new(stream);
    let mut inbox = Inbox::new(&stream);
    let outbox = Outbox::new(stream.clone());
    outbox.push(&Message::Hello(hello));
    outbox.drain().await?;
    let answer = inbox.receive(&stream).await?;
    match answer {
        Message::HelloReply(reply) if reply.node == hello.node => Ok(Greeted { stream, inbox }),
        _ => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the peer is not the expected storage node")
                .into())
        }
    }
}

/// Checks that whoever has opened a connection may do so, and is what its hello says.
///
/// # Errors
/// The reason, as a word for programs and a text for people.
pub fn check_visitor(
    security: &Security,
    origin: &Origin,
    speaker: Speaker,
) -> Result<(), (&'static str, String)> {
    let principal = match origin {
        Origin::Anonymous if security.is_required() => {
            return Err(("no_identity", "this cluster requires a certificate".to_owned()));
        }
        Origin::Local | Origin::Anonymous => return Ok(()),
        Origin::Untrusted(why) => return Err((why.code(), why.to_string())),
        Origin::Known(peer) => &peer.certified.principal,
    };
    let fits = match speaker {
        // A gateway that probes a node speaks as a peer that no grant names.
        Speaker::Gateway(_) | Speaker::Peer(NodeId(0)) => principal.role == Role::Gateway,
        Speaker::Peer(id) => security.may_be_node(id, principal),
        Speaker::Reader => {
            matches!(principal.role, Role::Admin | Role::Controller | Role::Mover | Role::Gateway)
        }
    };
    if fits { Ok(()) } else { Err(("not_allowed", format!("{principal} may not speak as {speaker:?}"))) }
}
