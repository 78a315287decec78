//! The keys of persistent reservations outlive sessions, gateways and managers. They have a history of their own, in
//! which each client's key is a block.
//!
//! Only the present attachment's answers count. A gateway that was replaced shows its last table until it learns that.

use crate::queue::Nanos;
use quoin_history::{History, Operation, What};

/// A key, divided by this, leaves the index of its client.
const CLIENTS_MAX: u64 = 100;

#[derive(Default)]
pub(crate) struct Registrations {
    history: History,
    keys: u64,
    /// Clients from this index on have never registered.
    clients: u64,
}

impl Registrations {
    pub(crate) fn new_key(&mut self, client: usize) -> u64 {
        self.keys += 1;
        self.clients = self.clients.max(client as u64 + 1);
        self.keys * CLIENTS_MAX + client as u64
    }

    pub(crate) fn registered(&mut self, key: u64, start_ns: Nanos, end_ns: Option<Nanos>) {
        let client = key % CLIENTS_MAX;
        let what = What::Write { block: client, value: key, durable: true };
        self.history.push(Operation { client, epoch: 0, what, start_ns, end_ns });
    }

    pub(crate) fn read(&mut self, client: usize, keys: &[u64], start_ns: Nanos, end_ns: Nanos) {
        let missing = (0..self.clients).filter(|owner| keys.iter().all(|key| key % CLIENTS_MAX != *owner));
        for (block, value) in
            keys.iter().map(|key| (key % CLIENTS_MAX, *key)).chain(missing.map(|owner| (owner, 0)))
        {
            let what = What::Read { block, value };
            self.history.push(Operation {
                client: client as u64,
                epoch: 0,
                what,
                start_ns,
                end_ns: Some(end_ns),
            });
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        quoin_history::check(&self.history).map_err(|violation| format!("registered keys, as {violation}"))
    }
}
