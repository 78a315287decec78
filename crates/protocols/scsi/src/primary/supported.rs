//! REPORT SUPPORTED OPERATION CODES and REPORT SUPPORTED TASK MANAGEMENT FUNCTIONS (SPC-4 6.35, 6.36).

use crate::cdb::{Cdb, Field};
use crate::commands::{COMMANDS, Command, with_opcode};
use crate::{Sense, Step};
use bytes::BufMut;

/// A command timeouts descriptor that names no times (SPC-4 6.35.4): a command waits as long as a majority is missing.
const NO_TIMEOUTS: [u8; 12] = [0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

pub(crate) fn opcodes(cdb: Cdb<'_>) -> Result<Step, Sense> {
    const RCTD: Field = Field::bit(2, 7);
    const OPTIONS: Field = Field::bits(2, 2, 3);
    const OPCODE: Field = Field::bytes(3, 1);
    const ACTION: Field = Field::bytes(4, 2);
    const ALL: u32 = 0;
    const BY_OPCODE: u32 = 1;
    const BY_ACTION: u32 = 2;
    const BY_EITHER: u32 = 3;
    let timeouts = cdb.has(RCTD);
    let rows = with_opcode(cdb.get(OPCODE) as u8);
    let has_actions = rows.first().map(|row| row.service_action.is_some());
    let with_action = rows.iter().find(|row| row.service_action.map_or(0, u32::from) == cdb.get(ACTION));
    let data = match (cdb.get(OPTIONS), has_actions) {
        (ALL, _) => all_commands(timeouts),
        (BY_OPCODE, None | Some(false)) => one_command(rows.first(), timeouts),
        (BY_ACTION, None | Some(true)) | (BY_EITHER, _) => one_command(with_action, timeouts),
        _ => return Err(Sense::invalid_in_cdb(OPTIONS)),
    };
    Ok(Step::reply(data, cdb.count()))
}

/// SPC-4 6.35.2.
fn all_commands(timeouts: bool) -> Vec<u8> {
    const CTDP: u8 = 0x02;
    const SERVACTV: u8 = 0x01;
    let mut list = Vec::new();
    for command in COMMANDS {
        let flags = command.service_action.map_or(0, |_| SERVACTV) | if timeouts { CTDP } else { 0 };
        list.extend([command.opcode, 0, 0, command.service_action.unwrap_or(0), 0, flags]);
        list.put_u16(command.usage.len() as u16);
        if timeouts {
            list.extend(NO_TIMEOUTS);
        }
    }
    [(list.len() as u32).to_be_bytes().into(), list].concat()
}

/// SPC-4 6.35.3.
fn one_command(command: Option<&Command>, timeouts: bool) -> Vec<u8> {
    const CTDP: u8 = 0x80;
    const UNSUPPORTED: u8 = 0b001;
    const SUPPORTED: u8 = 0b011;
    let Some(command) = command else { return vec![0, UNSUPPORTED, 0, 0] };
    let mut out = vec![0, SUPPORTED];
    out.put_u16(command.usage.len() as u16);
    out.extend(command.usage);
    if timeouts {
        out[1] |= CTDP;
        out.extend(NO_TIMEOUTS);
    }
    out
}

pub(crate) fn task_functions(cdb: Cdb<'_>) -> Step {
    const REPD: Field = Field::bit(2, 7);
    const ABORT_TASK: u8 = 0x80;
    const ABORT_TASK_SET: u8 = 0x40;
    const CLEAR_TASK_SET: u8 = 0x10;
    const UNIT_RESET: u8 = 0x08;
    const TARGET_RESET: u8 = 0x02;
    let additional_bytes = if cdb.has(REPD) { 12 } else { 0 };
    let mut out = vec![
        ABORT_TASK | ABORT_TASK_SET | CLEAR_TASK_SET | UNIT_RESET | TARGET_RESET,
        0,
        0,
        additional_bytes,
    ];
    out.put_bytes(0, additional_bytes.into());
    Step::reply(out, cdb.count())
}
