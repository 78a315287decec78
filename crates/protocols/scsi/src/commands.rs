//! The table of supported commands. Parsing and REPORT SUPPORTED OPERATION CODES both use it, so they agree.

use crate::Sense;
use crate::block::starts_unit;
use crate::cdb::{Cdb, Field};
use crate::reservations::{Action, Report};

pub(crate) const SERVICE_ACTION: Field = Field::bits(1, 4, 5);

/// A command, whatever the length of its CDB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    CompareAndWrite,
    FormatUnit,
    GetLbaStatus,
    Inquiry,
    ModeSelect,
    ModeSense,
    PreFetch,
    Read,
    ReadCapacity10,
    ReadCapacity16,
    Release,
    ReportLuns,
    ReportOpcodes,
    ReportTaskFunctions,
    RequestSense,
    Reserve,
    ReserveIn(Report),
    ReserveOut(Action),
    SendDiagnostic,
    StartStopUnit,
    SynchronizeCache,
    TestUnitReady,
    Unmap,
    Verify,
    Write,
    WriteAndVerify,
    WriteSame,
}

/// Which reservations keep a command out (SPC-4 5.13.1, SBC-3 table 12; SPC-2 5.5.1 for RESERVE).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Conflicts {
    /// None, or the command has rules of its own.
    Never,
    /// Another's RESERVE.
    WithReserve,
    /// Any RESERVE, even the initiator's own.
    WithAnyReserve,
    /// Another's RESERVE, and the types of exclusive access.
    LikeRead,
    /// Every reservation of another.
    LikeWrite,
}

impl Kind {
    pub(crate) fn conflicts(self, cdb: Cdb<'_>) -> Conflicts {
        use Kind::*;
        match self {
            Inquiry | ReportLuns | RequestSense | ReadCapacity10 | ReadCapacity16 | Release => {
                Conflicts::Never
            }
            StartStopUnit if starts_unit(cdb) => Conflicts::Never,
            TestUnitReady | Reserve => Conflicts::WithReserve,
            ReserveIn(_) | ReserveOut(_) => Conflicts::WithAnyReserve,
            Read | Verify | PreFetch | GetLbaStatus | ModeSense | ReportOpcodes | ReportTaskFunctions => {
                Conflicts::LikeRead
            }
            Write | WriteAndVerify | WriteSame | CompareAndWrite | Unmap | FormatUnit | SynchronizeCache
            | ModeSelect | SendDiagnostic | StartStopUnit => Conflicts::LikeWrite,
        }
    }

    /// Whether it is answered at any LUN, and in spite of unit attentions (SAM-5 5.11, 5.14).
    pub(crate) fn is_always_answered(self) -> bool {
        matches!(self, Self::Inquiry | Self::ReportLuns | Self::RequestSense)
    }

    /// Reserving counts too: an initiator that may only read must not lock the writers out.
    pub(crate) fn needs_write_access(self) -> bool {
        use Kind::*;
        matches!(
            self,
            Write
                | WriteAndVerify
                | WriteSame
                | CompareAndWrite
                | Unmap
                | FormatUnit
                | Reserve
                | ReserveOut(_)
        )
    }
}

/// A row of the table.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) kind: Kind,
    pub(crate) opcode: u8,
    pub(crate) service_action: Option<u8>,
    /// The operation code, any service action, and a one for every other bit that counts (SPC-4 6.35.3).
    pub(crate) usage: &'static [u8],
}

const fn opcode(kind: Kind, usage: &'static [u8]) -> Command {
    Command { kind, opcode: usage[0], service_action: None, usage }
}

const fn action(kind: Kind, usage: &'static [u8]) -> Command {
    Command { service_action: Some(usage[1]), ..opcode(kind, usage) }
}

/// A byte that counts as a whole.
const X: u8 = 0xff;
/// What counts of the control byte.
const NACA: u8 = 0x04;

/// Sorted by operation code.
pub(crate) const COMMANDS: &[Command] = &[
    opcode(Kind::TestUnitReady, &[0x00, 0, 0, 0, 0, NACA]),
    opcode(Kind::RequestSense, &[0x03, 0x01, 0, 0, X, NACA]),
    opcode(Kind::FormatUnit, &[0x04, 0xf0, 0, 0, 0, NACA]),
    opcode(Kind::Read, &[0x08, 0x1f, X, X, X, NACA]),
    opcode(Kind::Write, &[0x0a, 0x1f, X, X, X, NACA]),
    opcode(Kind::Inquiry, &[0x12, 0x01, X, X, X, NACA]),
    opcode(Kind::ModeSelect, &[0x15, 0x11, 0, 0, X, NACA]),
    opcode(Kind::Reserve, &[0x16, 0, 0, 0, 0, NACA]),
    opcode(Kind::Release, &[0x17, 0, 0, 0, 0, NACA]),
    opcode(Kind::ModeSense, &[0x1a, 0x08, X, X, X, NACA]),
    opcode(Kind::StartStopUnit, &[0x1b, 0x01, 0, 0, 0xf5, NACA]),
    opcode(Kind::SendDiagnostic, &[0x1d, 0xe4, 0, X, X, NACA]),
    opcode(Kind::ReadCapacity10, &[0x25, 0, 0, 0, 0, 0, 0, 0, 0, NACA]),
    opcode(Kind::Read, &[0x28, 0xf8, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::Write, &[0x2a, 0xf8, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::WriteAndVerify, &[0x2e, 0xf6, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::Verify, &[0x2f, 0xf6, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::PreFetch, &[0x34, 0x02, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::SynchronizeCache, &[0x35, 0x02, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::WriteSame, &[0x41, 0xf8, X, X, X, X, 0, X, X, NACA]),
    opcode(Kind::Unmap, &[0x42, 0x01, 0, 0, 0, 0, 0, X, X, NACA]),
    opcode(Kind::ModeSelect, &[0x55, 0x11, 0, 0, 0, 0, 0, X, X, NACA]),
    opcode(Kind::Reserve, &[0x56, 0, 0, 0, 0, 0, 0, 0, 0, NACA]),
    opcode(Kind::Release, &[0x57, 0, 0, 0, 0, 0, 0, 0, 0, NACA]),
    opcode(Kind::ModeSense, &[0x5a, 0x18, X, X, 0, 0, 0, X, X, NACA]),
    action(Kind::ReserveIn(Report::Keys), &[0x5e, 0x00, 0, 0, 0, 0, 0, X, X, NACA]),
    action(Kind::ReserveIn(Report::Reservation), &[0x5e, 0x01, 0, 0, 0, 0, 0, X, X, NACA]),
    action(Kind::ReserveIn(Report::Capabilities), &[0x5e, 0x02, 0, 0, 0, 0, 0, X, X, NACA]),
    action(Kind::ReserveIn(Report::FullStatus), &[0x5e, 0x03, 0, 0, 0, 0, 0, X, X, NACA]),
    action(Kind::ReserveOut(Action::Register), &[0x5f, 0x00, 0, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::Reserve), &[0x5f, 0x01, X, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::Release), &[0x5f, 0x02, X, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::Clear), &[0x5f, 0x03, 0, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::Preempt), &[0x5f, 0x04, X, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::PreemptAndAbort), &[0x5f, 0x05, X, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::RegisterIgnoringKey), &[0x5f, 0x06, 0, 0, 0, X, X, X, X, NACA]),
    action(Kind::ReserveOut(Action::RegisterAndMove), &[0x5f, 0x07, 0, 0, 0, X, X, X, X, NACA]),
    opcode(Kind::Read, &[0x88, 0xf8, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::CompareAndWrite, &[0x89, 0xf8, X, X, X, X, X, X, X, X, 0, 0, 0, X, 0, NACA]),
    opcode(Kind::Write, &[0x8a, 0xf8, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::WriteAndVerify, &[0x8e, 0xf6, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::Verify, &[0x8f, 0xf6, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::PreFetch, &[0x90, 0x02, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::SynchronizeCache, &[0x91, 0x02, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::WriteSame, &[0x93, 0xf9, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    action(Kind::ReadCapacity16, &[0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, X, X, X, X, 0, NACA]),
    action(Kind::GetLbaStatus, &[0x9e, 0x12, X, X, X, X, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::ReportLuns, &[0xa0, 0, X, 0, 0, 0, X, X, X, X, 0, NACA]),
    action(Kind::ReportOpcodes, &[0xa3, 0x0c, 0x87, X, X, X, X, X, X, X, 0, NACA]),
    action(Kind::ReportTaskFunctions, &[0xa3, 0x0d, 0x80, 0, 0, 0, X, X, X, X, 0, NACA]),
    opcode(Kind::Read, &[0xa8, 0xf8, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::Write, &[0xaa, 0xf8, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::WriteAndVerify, &[0xae, 0xf6, X, X, X, X, X, X, X, X, 0, NACA]),
    opcode(Kind::Verify, &[0xaf, 0xf6, X, X, X, X, X, X, X, X, 0, NACA]),
];

/// The rows with that operation code: one for each service action.
pub(crate) fn with_opcode(opcode: u8) -> &'static [Command] {
    let rest = &COMMANDS[COMMANDS.partition_point(|command| command.opcode < opcode)..];
    &rest[..rest.iter().take_while(|command| command.opcode == opcode).count()]
}

/// Looks a CDB up (SPC-4 4.2.5.1, 4.2.5.2).
pub(crate) fn parse(cdb: &[u8; 16]) -> Result<(Kind, Cdb<'_>), Sense> {
    let rows = with_opcode(cdb[0]);
    let requested = SERVICE_ACTION.read(cdb) as u8;
    match rows.iter().find(|row| row.service_action.is_none_or(|action| action == requested)) {
        Some(row) => Ok((row.kind, Cdb(&cdb[..row.usage.len()]))),
        None if rows.is_empty() => Err(Sense::INVALID_OPCODE),
        None => Err(Sense::invalid_in_cdb(SERVICE_ACTION)),
    }
}
