//! A connection, as its target sees it.

use super::connection::Connection;
use crate::Shell;
use bytes::{Bytes, BytesMut};
use quoin_gateway::iscsi::{Link, Room, SessionMemory};
use quoin_iscsi::{Buffer, Sink};
use quoin_os::landing::Chunk;
use std::rc::Rc;

pub(super) struct Wire(pub(super) Rc<Connection>);

/// The limits of each session.
pub(super) fn room(shell: &Shell) -> Room {
    let limits = &shell.config.limits;
    let (commands, share_bytes) = (limits.client_requests_max, limits.client_memory_bytes_max);
    Room { commands, share_bytes, free_bytes: shell.accounts.free() }
}

impl Sink for Wire {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        self.0.has_output.set(true);
        self.0.client.queue(|queue| queue.append(put));
    }

    fn data(&mut self, data: Bytes) {
        self.0.client.send(data);
    }
}

impl Link for Wire {
    fn room(&self) -> Room {
        room(&self.0.shell)
    }

    fn hold(&mut self, held: SessionMemory) {
        let Connection { shell, client, starved_at, must_wait, .. } = &*self.0;
        // Starved writes count as incomplete. If they hold all memory, that ends their wait for each other.
        client.keep(held.bytes, held.is_receiving || held.is_starved);
        let before = starved_at.replace(held.is_starved.then(|| shell.accounts.free()));
        if held.is_starved && before.is_none() {
            must_wait.notify_one();
        }
    }

    fn buffer(&mut self, bytes: usize) -> Option<Box<dyn Buffer>> {
        Some(Box::new(Landed(self.0.client.landing(bytes)?)))
    }

    fn is_congested(&self) -> bool {
        self.0.client.is_congested()
    }
}

struct Landed(Chunk);

impl Buffer for Landed {
    fn unfilled(&mut self) -> &mut [u8] {
        self.0.unfilled()
    }

    fn advance(&mut self, bytes: usize) {
        self.0.advance(bytes);
    }

    fn freeze(self: Box<Self>) -> Bytes {
        self.0.freeze()
    }
}
