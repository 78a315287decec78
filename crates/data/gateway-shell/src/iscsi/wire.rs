//! A connection, as its target sees it.

use super::connection::Connection;
use bytes::{Bytes, BytesMut};
use quoin_gateway::iscsi::{Link, Room, SessionMemory};
use quoin_iscsi::{Buffer, Sink};
use quoin_os::landing::Chunk;
use std::rc::Rc;
use std::time::Duration;

/// An idle initiator's machine is asked for a sign of life after this time.
pub(super) const ASK_AFTER: Duration = Duration::from_secs(2);
/// It counts as silent when it has missed three of those questions. Linux gives a path up after 5 to 10 s.
const SILENT_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Wire(pub(super) Rc<Connection>);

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
        self.0.shell.accounts.room_of_sessions()
    }

    fn hold(&mut self, held: SessionMemory) {
        let Connection { shell, client, starved_at, must_wait, .. } = &*self.0;
        client.keep(held.kept, held.is_receiving);
        let before =
            starved_at.replace(held.is_starved.then(|| shell.accounts.room_of_sessions().all.asked_bytes));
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

    fn is_silent(&self) -> bool {
        self.0.socket.silence() >= SILENT_AFTER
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
