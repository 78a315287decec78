//! What the clients of a shared volume do besides their random requests. `world/sharing.rs` gives them their roles.

use crate::world::World;
use crate::world::network::{CALLER, ConnId};
use quoin_types::BLOCK_BYTES;

/// A client's part in a migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// It runs the guest.
    Works,
    /// It is the destination, and reads now and then, as udev does.
    Probes,
    /// It is the source, and has stopped the guest.
    Flushes,
    /// It does not connect.
    Away,
}

impl World {
    pub(in crate::world) fn assign(&mut self, clients: &[usize], role: Role, gateway: usize) {
        for &index in clients {
            let client = &mut self.clients[index];
            client.role = role;
            client.target = gateway % self.setup.gateways;
            if let (Role::Away, Some(conn)) = (role, client.conn) {
                self.close(conn, CALLER);
                self.client_conn_ended(index, conn);
            }
        }
    }

    /// Perhaps makes a request for a client that does not work.
    pub(super) fn stand_by(&mut self, index: usize) {
        let client = &self.clients[index];
        if !client.is_connected() || !client.is_idle() {
            return;
        }
        if self.healed {
            // The last checks need its gateway's reports, but a late request of another may have taken the turn.
            let running = self.gateways[client.gateway].running.as_ref();
            if running.is_some_and(|one| one.home(client.volume).core.is_between_turns(client.volume)) {
                self.ask_read(index, 0, BLOCK_BYTES, false);
            }
        } else if self.workload.random.one_in(8) {
            match client.role {
                Role::Flushes => self.ask_flush(index),
                _ => self.ask_read(index, 0, BLOCK_BYTES, false),
            }
        }
    }

    /// A gateway answers a request in this turn, or a flush after it. The checks need to know, but clients are not told.
    pub(in crate::world) fn note_turn(&mut self, conn: ConnId, cookie: u64, turn: u64) {
        let client = self.clients.iter_mut().find(|client| client.conn == Some(conn));
        if let Some(pending) = client.and_then(|client| client.pending.get_mut(&cookie)) {
            pending.turn = Some(turn);
        }
    }

    /// T6, T7: neither the turns nor the fences of others make a gateway close a connection.
    pub(in crate::world) fn check_hang_up(&mut self, conn: ConnId) {
        if self.setup.only_migrates
            && self.is_steady(self.now)
            && self.clients.iter().any(|client| client.conn == Some(conn) && client.is_connected())
        {
            self.fail(format!(
                "a guest is disturbed: connection {conn} is closed, although nothing has failed"
            ));
        }
    }
}
