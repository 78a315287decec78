//! The target for SCSI commands: three sessions of one logical unit send any CDBs, with any data. Both are mostly
//! zeros, because nearly all others are refused for a reserved bit.

use crate::source::Source;
use quoin_scsi::{
    Access, BLOCK_BYTES, Extent, Failure, Identity, InitiatorPort, LogicalUnit, Nexus, Operation, Outcome,
    Request, Reservations, Reset, Status, Step, TRANSFER_BYTES_MAX, Transfer, WriteCache,
};

const SIZE_BYTES: u64 = 2 << 20;
const PHYSICAL_BYTES: u64 = 4096;
const READ_ONLY: usize = 2;
const STEPS_MAX: usize = 1024;
const OPCODES: &[u8] =
    b"\x00\x03\x08\x0a\x12\x15\x16\x17\x1a\x1b\x25\x28\x2a\x2e\x2f\x34\x35\x41\x42\x55\x56\x57\x5a\x5e\
    \x5f\x88\x89\x8a\x8e\x8f\x90\x91\x93\x9e\xa0\xa3\xa8\xaa\xae\xaf";
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
const UNMAP: u8 = 0x42;

pub(crate) fn commands(input: &[u8]) {
    let identity = Identity { cluster: [7; 16], volume: 1, company: None, target_name: "disk".into() };
    let mut unit = LogicalUnit::new(identity, SIZE_BYTES, Reservations::default());
    let mut sessions = [0, 1, READ_ONLY].map(|index| log_in(&mut unit, index));
    let mut source = Source(input);
    while let (Some(index), Some(kind)) = (source.pick(sessions.len()), source.pick(32)) {
        match kind {
            0 => unit.reset(Reset::LogicalUnit),
            1 => {
                unit.logout(sessions[index]);
                sessions[index] = log_in(&mut unit, index);
            }
            _ => _ = command(&mut unit, sessions[index], index != READ_ONLY, &mut source),
        }
        check_table(unit.reservations());
    }
}

fn log_in(unit: &mut LogicalUnit, index: usize) -> Nexus {
    let access = if index == READ_ONLY { Access::ReadOnly } else { Access::ReadWrite };
    let cache = if index == 0 { WriteCache::Disabled } else { WriteCache::Enabled };
    unit.login(InitiatorPort { name: "host".into(), isid: [index as u8; 6] }, access, cache)
}

/// A CDB, and the beginning of its data.
fn draw(source: &mut Source) -> Option<([u8; 16], [u8; 48])> {
    let (mut cdb, mut data) = ([0; 16], [0; 48]);
    match source.pick(8)? {
        // The service action, type and length; and both keys.
        0 | 1 => {
            (cdb[0], cdb[1], cdb[2], cdb[8]) =
                (PERSISTENT_RESERVE_OUT, source.u8()? % 8, source.u8()? % 9, 24);
            (data[7], data[15]) = (source.u8()? % 3, source.u8()? % 3);
        }
        // The lengths of a list of two descriptors.
        2 => (cdb[0], cdb[8], data[1], data[3]) = (UNMAP, 40, 38, 32),
        _ => cdb[0] = OPCODES[source.pick(OPCODES.len())?],
    }
    for bytes in [&mut cdb[..], &mut data] {
        while source.pick(3)? != 0 {
            let (at, value) = (source.pick(bytes.len())?, source.u8()?);
            bytes[at] = value >> source.pick(8)?;
        }
    }
    Some((cdb, data))
}

fn command(unit: &mut LogicalUnit, nexus: Nexus, may_write: bool, source: &mut Source) -> Option<()> {
    let (cdb, data) = draw(source)?;
    let data_out_bytes = match source.pick(4)? {
        0 => source.number()? as u32,
        blocks => blocks as u32 * BLOCK_BYTES,
    };
    let mut step = unit.begin(nexus, Request { lun: (source.u8()? == 1).into(), cdb: &cdb, data_out_bytes });
    for _ in 0..STEPS_MAX {
        step = match step {
            Step::Answer(answer) => {
                let bytes = answer.data.iter().map(|piece| piece.len() as u32).sum();
                assert!(
                    bytes == 0 || (answer.status, answer.transfer) == (Status::Good, Transfer::In(bytes))
                );
                return Some(());
            }
            Step::Receive { bytes, then } => {
                assert!((1..=data_out_bytes.min(TRANSFER_BYTES_MAX)).contains(&bytes));
                let mut data = data.to_vec();
                data.resize(bytes as usize, 0);
                unit.received(then, data.into())
            }
            Step::Run { operation, then } => {
                check_operation(&operation, may_write);
                then.advance(outcome(&operation, source.u8().unwrap_or(u8::MAX)))
            }
            Step::Reserve(request) => Step::Answer(match unit.plan(&request) {
                Ok(change) => {
                    assert!(may_write, "a read-only session changes reservations");
                    unit.commit(change).answer
                }
                Err(answer) => answer,
            }),
        };
    }
    panic!("the command does not end");
}

/// What the gateway's core relies on.
fn check_operation(operation: &Operation, may_write: bool) {
    let (offset, length, writes) = match operation {
        Operation::Flush => return,
        Operation::Read { offset, length } => (offset, u64::from(*length), false),
        Operation::Cache { offset, length } | Operation::Status { offset, length } => {
            (offset, *length, false)
        }
        Operation::Write { offset, data, .. } => (offset, data.len() as u64, true),
        Operation::Zero { offset, length, .. } => (offset, *length, true),
        Operation::CompareAndWrite { offset, expected, data } => {
            assert!(
                expected.len() == data.len() && offset % PHYSICAL_BYTES + data.len() as u64 <= PHYSICAL_BYTES
            );
            (offset, data.len() as u64, true)
        }
    };
    assert!(
        length > 0 && offset + length <= SIZE_BYTES && (offset | length).is_multiple_of(BLOCK_BYTES.into())
    );
    assert!(may_write || !writes, "a read-only session writes");
}

fn outcome(operation: &Operation, choice: u8) -> Result<Outcome, Failure> {
    if let Some(failure) = [Failure::NoSpace, Failure::Damaged, Failure::Busy].get(usize::from(choice)) {
        return Err(*failure);
    }
    Ok(match *operation {
        Operation::Read { length, .. } => Outcome::Read(vec![vec![0; length as usize].into()]),
        Operation::Status { length, .. } => Outcome::Status(vec![Extent { length, mapped: choice < 128 }]),
        Operation::CompareAndWrite { .. } if choice < 128 => Outcome::Differs { at: choice.into() },
        _ => Outcome::Done,
    })
}

/// What the cluster managers rely on.
fn check_table(table: &Reservations) {
    let count = |port| table.registrations.iter().filter(|registration| registration.port == port).count();
    assert!(table.registrations.iter().all(|one| one.key != 0 && count(one.port.clone()) == 1));
    if let Some(reservation) = &table.reservation {
        assert!(reservation.holder.clone().map_or(table.registrations.len(), count) > 0);
    }
}
