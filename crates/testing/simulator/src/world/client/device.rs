//! What NBD clients do that stand for a device of `quoin attach`. They name their connections, leave them while requests
//! are under way, and repeat the writes. They rely on all their writes, flushed or not, until a gateway says otherwise.

use super::{Pending, Protocol, is_whole_blocks};
use crate::checker::clients_are_not_misled;
use crate::checker::replaced_writes_undo_nothing::Left;
use crate::queue::MILLISECOND;
use crate::world::World;
use crate::world::nbd_client::Command;
use crate::world::network::{CALLED, CALLER, ConnId};
use bytes::BufMut;
use quoin_types::random::Random;

/// How often a connection stalls instead of carrying the next request.
const STALLS_PERMILLE: u64 = 20;

/// What a device keeps from one connection to the next.
#[derive(Default)]
pub(super) struct Device {
    process: u32,
    /// The first epoch on whose writes it relies.
    since: Option<u64>,
    /// The ranges of the writes that got no answer.
    unanswered: Vec<(u64, u64)>,
}

impl Device {
    /// The name of its next connection. Some come from a new process, and have another number.
    pub(super) fn next_name(&mut self, index: usize, random: &mut Random) -> Vec<u8> {
        self.process += u32::from(random.one_in(3));
        let mut name = Vec::new();
        name.put_u128(index as u128);
        name.put_u64(self.process.into());
        name.put_u32(self.process);
        name
    }
}

impl World {
    /// Now and then, the gateway gets a device's requests late. Returns whether the device has left its connection.
    pub(super) fn device_act(&mut self, index: usize, conn: ConnId) -> bool {
        let may_stall = self.clients[index].device.is_some() && self.is_steady(self.now);
        if !may_stall || !self.fault_random.permille(STALLS_PERMILLE) {
            return false;
        }
        let until = self.now + self.fault_random.between(20, 300) * MILLISECOND;
        self.network.hold(conn, CALLED, until);
        (0..4).for_each(|_| self.ask_something(index));
        let leaves = self.fault_random.permille(700);
        if leaves {
            self.close(conn, CALLER);
            self.client_conn_ended(index, conn);
        }
        leaves
    }

    /// A request's connection has ended.
    pub(super) fn device_leaves(&mut self, index: usize, pending: &Pending) {
        let client = &mut self.clients[index];
        let (Some(device), Command::Write) = (&mut client.device, pending.command) else { return };
        if is_whole_blocks(pending.offset, pending.length) {
            device.unanswered.push((pending.offset, pending.length));
        }
        let left = Left { client: index as u64, epoch: client.epoch, at: self.now };
        let replaced = &mut self.observer.of(client.volume).replaced;
        pending.values.iter().for_each(|(_, value)| replaced.push(*value, left));
    }

    /// A connection is ready. The repeated writes have new values, so that a late first attempt shows.
    pub(super) fn device_opens(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let (Some(device), Protocol::Nbd(nbd)) = (&mut client.device, &client.protocol) else { return };
        let Some(unbroken) = &nbd.unbroken else {
            return self.fail(format!("client {index} was not told its attachment"));
        };
        client.epoch = *unbroken.end();
        // A device that cannot continue fails, and its user attaches a new one.
        device.since = device.since.filter(|since| unbroken.contains(since)).or(Some(client.epoch));
        for (offset, length) in std::mem::take(&mut device.unanswered) {
            if self.workload.active && offset + length <= self.clients[index].size_bytes {
                self.ask_write(index, offset, length, false, false);
            }
        }
    }

    /// A gateway is about to acknowledge a write or a flush.
    pub(super) fn check_device(&mut self, index: usize, epoch: u64) {
        let volume = self.clients[index].volume;
        let Some(since) = self.clients[index].device.as_ref().and_then(|device| device.since) else { return };
        let result = clients_are_not_misled::acknowledges(&self.observer.of(volume).history, since, epoch);
        self.fail_if(result);
    }
}
