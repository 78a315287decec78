//! The requests that clients make: random ones, those that a plan wants, and those of the last round.

use super::{CELL_BYTES, CELLS, CELLS_FROM, Pending, Protocol, is_written_in_parts};
use crate::world::nbd_client::Command;
use crate::world::network::CALLER;
use crate::world::{World, cdbs};
use bytes::{BufMut, BytesMut};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, VolumeId};

impl World {
    pub(super) fn ask_something(&mut self, index: usize) {
        let size_bytes = self.clients[index].size_bytes;
        let random = &mut self.workload.random;
        let block = if random.permille(800) {
            random.pick(&self.volumes[&self.clients[index].volume].hot)
        } else {
            random.below(size_bytes / BLOCK_BYTES)
        };
        let fua = random.permille(150);
        let block = match self.clients[index].bounds {
            Some((first, count)) => (first + block % count).min(size_bytes / BLOCK_BYTES - 1),
            None => block,
        };
        let offset = block * BLOCK_BYTES;
        let left = size_bytes - offset;
        let several = random.pick(&[1, 1, 1, 1, 1, 1, 2, 3]) * BLOCK_BYTES;
        let several = several.min(left);
        let (extent, extent_bytes) = (offset / EXTENT_BYTES * EXTENT_BYTES, EXTENT_BYTES);
        let spared = self.volumes[&self.clients[index].volume].spared;
        if self.clients[index].only_reads
            || spared.is_some_and(|(first, count)| (first..first + count).contains(&block))
        {
            return self.ask_read(index, offset, several, false);
        }
        if self.setup.has_logs
            && size_bytes / BLOCK_BYTES > super::log::BLOCKS.start
            && spared.is_none()
            && self.clients[index].bounds.is_none()
            && random.permille(500)
        {
            return self.use_log(index, fua);
        }
        if self.setup.fills && random.permille(200) {
            let extent = random.below(size_bytes / EXTENT_BYTES) * EXTENT_BYTES;
            return self.ask_write(index, extent, EXTENT_BYTES, fua, false);
        }
        if self.setup.trims && random.permille(150) {
            // Any number of blocks from here, not aligned to extents.
            let length = random.between(1, left / BLOCK_BYTES) * BLOCK_BYTES;
            let command = random.pick(&[Command::Trim, Command::Trim, Command::WriteZeroes]);
            return self.ask_zero(index, command, offset, length, fua, false);
        }
        if self.setup.has_sources && random.permille(60) {
            let length = (random.between(1, 3) * EXTENT_BYTES).min(size_bytes - extent);
            return self.ask_zero(index, Command::Trim, extent, length, fua, false);
        }
        match random.below(100) {
            0..=39 => self.ask_write(index, offset, several, fua, false),
            40..=44 => self.ask_write(index, extent, extent_bytes.min(size_bytes - extent), fua, false),
            45..=47 => {
                let length = self.workload.random.between(2, 40) * BLOCK_BYTES;
                self.ask_write(index, offset, length.min(left), fua, false);
            }
            48..=53 => self.ask_part(index, block, fua),
            54..=57 => self.ask_zero(index, Command::Trim, offset, several, fua, false),
            58 => {
                self.ask_zero(
                    index,
                    Command::Trim,
                    extent,
                    extent_bytes.min(size_bytes - extent),
                    fua,
                    false,
                );
            }
            59..=61 => self.ask_zero(index, Command::WriteZeroes, offset, several, fua, false),
            62..=67 => self.ask_flush(index),
            68..=70 => self.ask_read(index, extent, extent_bytes.min(size_bytes - extent), false),
            _ => self.ask_read(index, offset, several, false),
        }
    }

    pub(in crate::world) fn ask_write(
        &mut self,
        index: usize,
        offset: u64,
        length: u64,
        fua: bool,
        is_last: bool,
    ) {
        let mut values = Vec::new();
        let mut data = BytesMut::with_capacity(length as usize);
        for block in offset / BLOCK_BYTES..(offset + length) / BLOCK_BYTES {
            let value = self.new_value(index);
            push_registers(block, value, &mut values);
            (0..BLOCK_BYTES / 8).for_each(|_| data.put_u64_le(value));
        }
        self.ask(index, Command::Write, (offset, length as u32), fua, values, &data, is_last);
    }

    /// Lets a client write across the end of an extent, and then make a few other requests.
    pub(in crate::world) fn write_across(&mut self, volume: VolumeId, segment: usize, extent: u64) {
        let clients = self.connected_clients(volume);
        if clients.is_empty() {
            return;
        }
        let client = self.workload.random.pick(&clients);
        self.ask_write(
            client,
            self.end_of(volume, segment, extent) - BLOCK_BYTES,
            2 * BLOCK_BYTES,
            false,
            false,
        );
        for _ in 0..3 {
            self.ask_something(client);
        }
    }

    /// Lets a volume's clients read the block behind the end of an extent.
    pub(in crate::world) fn read_across(&mut self, volume: VolumeId, segment: usize, extent: u64) {
        for client in self.connected_clients(volume) {
            self.ask_read(client, self.end_of(volume, segment, extent), BLOCK_BYTES, false);
        }
    }

    /// Lets every second client of a volume read a block of each extent, however many requests it has open.
    pub(crate) fn read_each_extent(&mut self, volume: VolumeId) {
        let connected = self.connected_clients(volume);
        for client in self.clients_of(volume).skip(1).step_by(2).filter(|client| connected.contains(client)) {
            for offset in (0..self.clients[client].size_bytes).step_by(EXTENT_BYTES as usize) {
                self.ask_read(client, offset, BLOCK_BYTES, false);
            }
        }
    }

    /// Lets a volume's clients open as many requests as they may.
    pub(in crate::world) fn fill_queues(&mut self, volume: VolumeId) {
        for client in self.connected_clients(volume) {
            let open = self.clients[client].pending.len();
            (open..self.setup.depth.max(3)).for_each(|_| self.ask_something(client));
        }
    }

    fn end_of(&self, volume: VolumeId, segment: usize, extent: u64) -> u64 {
        segment as u64 * self.volumes[&volume].setup.segment_bytes + (extent + 1) * EXTENT_BYTES
    }

    /// The clients that can send requests.
    fn connected_clients(&self, volume: VolumeId) -> Vec<usize> {
        let connected = |client: &usize| self.workload.active && self.clients[*client].is_connected();
        self.clients_of(volume).filter(connected).collect()
    }

    /// Writes some cells of the next block of which parts may be written.
    pub(in crate::world) fn ask_part(&mut self, index: usize, block: u64, fua: bool) {
        let block =
            (0..7).map(|step| block + step).find(|block| is_written_in_parts(*block)).unwrap_or(block);
        let cell = self.workload.random.below(CELLS);
        let cells = self.workload.random.between(1, CELLS - cell.max(1));
        self.ask_cells(index, block * CELLS + cell, cells, fua);
    }

    /// Writes or zeroes cells, which are counted through the whole volume.
    pub(super) fn ask_cells(&mut self, index: usize, cell: u64, cells: u64, fua: bool) {
        let offset = cell * CELL_BYTES;
        if offset + cells * CELL_BYTES > self.clients[index].size_bytes {
            return;
        }
        let zero = self.workload.random.permille(200);
        let value = if zero { 0 } else { self.new_value(index) };
        let values = (cell..cell + cells).map(|cell| (CELLS_FROM + cell, value)).collect();
        let range = (offset, (cells * CELL_BYTES) as u32);
        if zero {
            return self.ask(index, Command::WriteZeroes, range, fua, values, &[], false);
        }
        let mut data = BytesMut::new();
        (0..cells * CELL_BYTES / 8).for_each(|_| data.put_u64_le(value));
        self.ask(index, Command::Write, range, fua, values, &data, false);
    }

    pub(in crate::world) fn ask_zero(
        &mut self,
        index: usize,
        command: Command,
        offset: u64,
        length: u64,
        fua: bool,
        is_last: bool,
    ) {
        let mut values = Vec::new();
        for block in offset / BLOCK_BYTES..(offset + length) / BLOCK_BYTES {
            push_registers(block, 0, &mut values);
        }
        self.ask(index, command, (offset, length as u32), fua, values, &[], is_last);
    }

    pub(in crate::world) fn ask_read(&mut self, index: usize, offset: u64, length: u64, is_last: bool) {
        self.ask(index, Command::Read, (offset, length as u32), false, Vec::new(), &[], is_last);
    }

    pub(super) fn ask_flush(&mut self, index: usize) {
        self.ask(index, Command::Flush, (0, 0), false, Vec::new(), &[], false);
    }

    /// Reads everything, for the last round.
    pub(crate) fn read_everything(&mut self) {
        for (index, size_bytes) in self.largest_views() {
            for offset in (0..size_bytes).step_by(EXTENT_BYTES as usize) {
                self.ask_read(index, offset, EXTENT_BYTES.min(size_bytes - offset), true);
            }
        }
    }

    /// Trims everything, for the last round.
    pub(crate) fn trim_everything(&mut self) {
        for (index, size_bytes) in self.largest_views() {
            self.ask(index, Command::Trim, (0, size_bytes as u32), true, Vec::new(), &[], true);
        }
    }

    /// For each volume, the client that knows its greatest size, and that size. The others connected before the volume
    /// grew. No client has written beyond it.
    pub(in crate::world) fn largest_views(&self) -> Vec<(usize, u64)> {
        let view = |index: usize| (index, self.clients[index].size_bytes);
        let volumes = self.volumes.values();
        volumes
            .filter_map(|volume| volume.clients.clone().rev().map(view).max_by_key(|(_, size)| *size))
            .collect()
    }

    #[expect(clippy::too_many_arguments, reason = "a request's own fields")]
    fn ask(
        &mut self,
        index: usize,
        command: Command,
        range: (u64, u32),
        fua: bool,
        values: Vec<(u64, u64)>,
        data: &[u8],
        is_last: bool,
    ) {
        let start = self.now;
        let client = &mut self.clients[index];
        let Some(conn) = client.conn else { return };
        client.next_cookie += 1;
        let cookie = client.next_cookie;
        let fua = fua && command != Command::Read && command != Command::Flush;
        let (bytes, fua) = match &mut client.protocol {
            Protocol::Nbd(nbd) => (nbd.request(command, cookie, fua, range, data), fua),
            Protocol::Iscsi(initiator) => {
                let bytes = initiator.connection.request(cookie, cdbs::block(command, fua, range, data));
                (bytes, initiator.is_durable(command, fua))
            }
        };
        let (offset, length) = (range.0, u64::from(range.1));
        let (volume, may_need_source) = (client.volume, client.delays.may_need_source(offset, length));
        if self.setup.shared {
            self.observer.of(volume).turns.written.extend(values.iter().map(|(_, value)| (*value, conn)));
        }
        let before = self.volume_mut(volume).allocated.requested(command, offset, length);
        self.clients[index].pending.insert(
            cookie,
            Pending {
                command,
                fua,
                offset,
                length,
                start,
                values,
                expected: None,
                is_last,
                may_need_source,
                turn: None,
                before,
            },
        );
        self.workload.requests += 1;
        self.workload.last_open += u64::from(is_last);
        self.send_on(conn, CALLER, bytes);
    }

    pub(super) fn new_value(&mut self, index: usize) -> u64 {
        self.observer.values.new_value(self.clients[index].volume)
    }
}

fn push_registers(block: u64, value: u64, values: &mut Vec<(u64, u64)>) {
    if is_written_in_parts(block) {
        values.extend((0..CELLS).map(|cell| (CELLS_FROM + block * CELLS + cell, value)));
    } else {
        values.push((block, value));
    }
}
