//! The commands of SPC-4 that describe the unit. None of them touches the volume.

pub(crate) mod inquiry;
pub(crate) mod mode;
pub(crate) mod supported;

use crate::cdb::{Cdb, Field};
use crate::{Sense, Step};

/// SPC-4 6.39.
pub(crate) fn request_sense(cdb: Cdb<'_>, sense: Sense) -> Step {
    const DESC: Field = Field::bit(1, 0);
    Step::reply(if cdb.has(DESC) { sense.descriptor().into() } else { sense.fixed().into() }, cdb.count())
}

/// SPC-4 6.33.
pub(crate) fn report_luns(cdb: Cdb<'_>) -> Result<Step, Sense> {
    const SELECT_REPORT: Field = Field::bytes(2, 1);
    const ORDINARY: u32 = 0x00;
    const WELL_KNOWN: u32 = 0x01;
    const ALL: u32 = 0x02;
    const ADMINISTRATIVE: u32 = 0x10;
    const NOT_SUBSIDIARY: u32 = 0x11;
    let list: &[u8] = match cdb.get(SELECT_REPORT) {
        ORDINARY | ALL | NOT_SUBSIDIARY => &[0; 8],
        WELL_KNOWN | ADMINISTRATIVE => &[],
        _ => return Err(Sense::invalid_in_cdb(SELECT_REPORT)),
    };
    Ok(Step::reply([&(list.len() as u32).to_be_bytes(), &[0; 4], list].concat(), cdb.count()))
}

/// SPC-4 6.42. Only the default self-test is mandatory, and a unit that answers has passed it.
pub(crate) fn send_diagnostic(cdb: Cdb<'_>) -> Result<Step, Sense> {
    const SELF_TEST_CODE: Field = Field::bits(1, 7, 3);
    const LIST_LENGTH: Field = Field::bytes(3, 2);
    cdb.forbid(SELF_TEST_CODE)?;
    cdb.forbid(LIST_LENGTH)?;
    Ok(Step::good())
}
