//! The SCSI commands that initiators send. It shares no code with the logical unit under test.

use super::nbd_client::Command;
use bytes::Bytes;

pub(super) const SECTOR_BYTES: u64 = 512;

const READ_CAPACITY_10: u8 = 0x25;
const UNMAP: u8 = 0x42;
const PERSISTENT_RESERVE_IN: u8 = 0x5e;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
const READ_16: u8 = 0x88;
const COMPARE_AND_WRITE: u8 = 0x89;
const WRITE_16: u8 = 0x8a;
const SYNCHRONIZE_CACHE_16: u8 = 0x91;
const WRITE_SAME_16: u8 = 0x93;
/// The second byte of a CDB.
const FUA: u8 = 0x08;
const MAY_UNMAP: u8 = 0x08;
const READ_KEYS: u8 = 0x00;
const REGISTER_AND_IGNORE_EXISTING_KEY: u8 = 0x06;

/// A command with its data.
pub(super) struct Scsi {
    pub(super) cdb: Vec<u8>,
    pub(super) data_out: Bytes,
    pub(super) data_in_bytes: u32,
}

/// The command that does the same as NBD's. Only writes have FUA.
pub(super) fn block(command: Command, fua: bool, range: (u64, u32), data: &[u8]) -> Scsi {
    match command {
        Command::Read => Scsi { data_in_bytes: range.1, ..on_range(READ_16, 0, range, &[]) },
        Command::Write => on_range(WRITE_16, if fua { FUA } else { 0 }, range, data),
        Command::Flush => on_range(SYNCHRONIZE_CACHE_16, 0, range, &[]),
        Command::WriteZeroes => on_range(WRITE_SAME_16, MAY_UNMAP, range, &[0; SECTOR_BYTES as usize]),
        // The header has the lengths of the rest, and of the descriptors.
        Command::Trim => {
            with_list(UNMAP, 0, [&[0, 22, 0, 16, 0, 0, 0, 0][..], &sectors(range), &[0; 4]].concat())
        }
    }
}

/// For a sector that consists of one value.
pub(super) fn compare_and_write(offset: u64, expected: u64, value: u64) -> Scsi {
    let data = [expected, value].map(|value| value.to_le_bytes().repeat(SECTOR_BYTES as usize / 8));
    on_range(COMPARE_AND_WRITE, 0, (offset, SECTOR_BYTES as u32), &data.concat())
}

pub(super) fn read_capacity() -> Scsi {
    Scsi { cdb: vec![READ_CAPACITY_10], data_out: Bytes::new(), data_in_bytes: 8 }
}

pub(super) fn register(key: u64) -> Scsi {
    with_list(
        PERSISTENT_RESERVE_OUT,
        REGISTER_AND_IGNORE_EXISTING_KEY,
        [0, key, 0].map(u64::to_be_bytes).concat(),
    )
}

pub(super) fn read_keys() -> Scsi {
    Scsi {
        cdb: short(PERSISTENT_RESERVE_IN, READ_KEYS, u8::MAX),
        data_out: Bytes::new(),
        data_in_bytes: u8::MAX.into(),
    }
}

/// The keys in the answer to [`read_keys`].
pub(super) fn keys(answer: &[u8]) -> Vec<u64> {
    answer.as_chunks().0.iter().skip(1).map(|key| u64::from_be_bytes(*key)).collect()
}

fn sectors((offset, length): (u64, u32)) -> Vec<u8> {
    [&(offset / SECTOR_BYTES).to_be_bytes()[..], &(length / SECTOR_BYTES as u32).to_be_bytes()].concat()
}

fn on_range(opcode: u8, flags: u8, range: (u64, u32), data: &[u8]) -> Scsi {
    Scsi {
        cdb: [vec![opcode, flags], sectors(range)].concat(),
        data_out: Bytes::copy_from_slice(data),
        data_in_bytes: 0,
    }
}

fn with_list(opcode: u8, action: u8, list: Vec<u8>) -> Scsi {
    Scsi { cdb: short(opcode, action, list.len() as u8), data_out: list.into(), data_in_bytes: 0 }
}

fn short(opcode: u8, action: u8, length: u8) -> Vec<u8> {
    vec![opcode, action, 0, 0, 0, 0, 0, 0, length, 0]
}
