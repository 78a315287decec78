//! Links with a rate, which all connections of a machine share in each direction.
//!
//! Each connection has one packet on its way, which waits for the sender's link and then for the receiver's. Packets differ
//! in size, so connections get unequal shares for seconds at a time, as they do with TCP.

use super::network::Machine;
use crate::queue::{Nanos, SECOND};
use quoin_types::random::Random;
use std::collections::BTreeMap;

const PACKET_BYTES: (u64, u64) = (6 << 10, 12 << 10);
/// The longest that a connection keeps its share.
const SHARE_LASTS_MAX: Nanos = 8 * SECOND;

/// The links of all machines.
pub(super) struct Bandwidth {
    random: Random,
    bytes_per_second: u64,
    /// The machines with a link of their own that is slower.
    slow: BTreeMap<Machine, u64>,
    /// Until when each machine's link is busy: out, and in.
    busy_until: BTreeMap<Machine, [Nanos; 2]>,
}

/// The size of a connection's packets, and until when that holds.
#[derive(Clone, Copy, Default)]
pub(super) struct Share(usize, Nanos);

impl Bandwidth {
    pub(super) fn new(random: Random, bytes_per_second: u64) -> Self {
        Self { random, bytes_per_second, slow: BTreeMap::new(), busy_until: BTreeMap::new() }
    }

    pub(super) fn slow_down(&mut self, machine: Machine, factor: u64) {
        self.slow.insert(machine, factor);
    }

    pub(super) fn lift(&mut self) {
        self.bytes_per_second = 10 << 30;
    }

    pub(super) fn packet_bytes(&mut self, share: &mut Share, now: Nanos) -> usize {
        if now >= share.1 {
            let bytes = self.random.between(PACKET_BYTES.0, PACKET_BYTES.1) as usize;
            *share = Share(bytes, now + self.random.below(SHARE_LASTS_MAX));
        }
        share.0
    }

    /// When a packet has left its machine.
    pub(super) fn send(&mut self, from: Machine, bytes: usize, now: Nanos) -> Nanos {
        let time = self.time(from, bytes);
        let [busy_until, _] = self.busy_until.entry(from).or_default();
        *busy_until = now.max(*busy_until) + time;
        *busy_until
    }

    /// When a packet that has just left has entered the other machine. An idle link has taken it meanwhile.
    pub(super) fn receive(&mut self, to: Machine, bytes: usize, now: Nanos) -> Nanos {
        let time = self.time(to, bytes);
        let [_, busy_until] = self.busy_until.entry(to).or_default();
        *busy_until = now.max(*busy_until + time);
        *busy_until
    }

    fn time(&self, machine: Machine, bytes: usize) -> Nanos {
        bytes as u64 * SECOND * self.slow.get(&machine).unwrap_or(&1) / self.bytes_per_second
    }
}
