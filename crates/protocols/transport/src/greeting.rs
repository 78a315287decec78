//! Begins a session with a storage node.

use crate::{Inbox, Outbox, ReadError, Stream};
use quoin_wire::{Hello, HelloReply, Message};
use std::io;
use std::rc::Rc;

/// Sends `hello`, and waits for the answer of the node that it names. The session continues with the same `inbox`.
///
/// # Errors
/// The connection fails, or something else answers.
pub async fn greet(stream: &Rc<Stream>, inbox: &mut Inbox, hello: Hello) -> Result<HelloReply, ReadError> {
    let (node, outbox) = (hello.node, Outbox::new(stream.clone()));
    outbox.push(&Message::Hello(hello));
    outbox.drain().await?;
    match inbox.receive(stream).await? {
        Message::HelloReply(reply) if reply.node == node => Ok(reply),
        _ => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the peer is not the expected storage node")
                .into())
        }
    }
}
