//! Parses PERSISTENT RESERVE OUT (SPC-4 6.16). Whatever depends on the table is checked in `change`.

use super::ReservationKind;
use crate::cdb::{Cdb, Field};
use crate::identity::TARGET_PORT;
use crate::step::Purpose;
use crate::{InitiatorPort, Sense, Step, Transfer};

const KEY: Field = Field::bytes(0, 8);
pub(super) const ACTION_KEY: Field = Field::bytes(8, 8);
const BASIC_LIST_BYTES: usize = 24;
/// Far more than a list with the longest TransportID has.
const LIST_BYTES_MAX: usize = 8192;

/// The service action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Register,
    Reserve,
    Release,
    Clear,
    Preempt,
    PreemptAndAbort,
    RegisterIgnoringKey,
    RegisterAndMove,
}

/// The type in the CDB. An invalid scope or type is only an error where it is used.
pub(super) type AskedKind = Result<ReservationKind, Sense>;

/// A command that lacks only its parameter list.
#[derive(Debug)]
pub(crate) struct Header {
    port: InitiatorPort,
    action: Action,
    kind: AskedKind,
}

/// A complete PERSISTENT RESERVE OUT.
#[derive(Clone, Debug)]
pub struct ReserveOut {
    pub(super) port: InitiatorPort,
    pub(super) key: u64,
    pub(super) action_key: u64,
    pub(super) wish: Wish,
    pub(crate) transfer: Transfer,
}

/// A service action with the parameters that count for it.
#[derive(Clone, Debug)]
pub(super) enum Wish {
    Register { ignore_key: bool, all_target_ports: bool, aptpl: bool },
    Reserve(AskedKind),
    Release(AskedKind),
    Clear,
    Preempt { kind: AskedKind, abort: bool },
    Move { to: InitiatorPort, unregister: bool, aptpl: bool },
}

impl Header {
    pub(crate) fn begin(
        action: Action,
        cdb: Cdb<'_>,
        port: &InitiatorPort,
        offered_bytes: u32,
    ) -> Result<Step, Sense> {
        const SCOPE: Field = Field::bits(2, 7, 4);
        const TYPE: Field = Field::bits(2, 3, 4);
        const LIST_LENGTH: Field = Field::bytes(5, 4);
        let bytes = cdb.get(LIST_LENGTH);
        if !(BASIC_LIST_BYTES..=LIST_BYTES_MAX).contains(&(bytes as usize)) {
            return Err(Sense::PARAMETER_LIST_LENGTH);
        }
        let kind = ReservationKind::from_code(cdb.get(TYPE) as u8).ok_or(Sense::invalid_in_cdb(TYPE));
        let header = Self { port: port.clone(), action, kind: cdb.forbid(SCOPE).and(kind) };
        Ok(Step::receive_all(bytes, offered_bytes, Purpose::ReserveOut(header)))
    }

    /// SPC-4 6.16.3.
    pub(crate) fn received(self, list: &[u8]) -> Result<ReserveOut, Sense> {
        const SPEC_I_PT: Field = Field::bit(20, 3);
        const ALL_TG_PT: Field = Field::bit(20, 2);
        const APTPL: Field = Field::bit(20, 0);
        let Self { port, action, kind } = self;
        if action != Action::RegisterAndMove {
            SPEC_I_PT.forbid(list)?;
            if list.len() != BASIC_LIST_BYTES {
                return Err(Sense::PARAMETER_LIST_LENGTH);
            }
        }
        let wish = match action {
            Action::Register | Action::RegisterIgnoringKey => Wish::Register {
                ignore_key: action == Action::RegisterIgnoringKey,
                all_target_ports: ALL_TG_PT.is_set(list),
                aptpl: APTPL.is_set(list),
            },
            Action::Reserve => Wish::Reserve(kind),
            Action::Release => Wish::Release(kind),
            Action::Clear => Wish::Clear,
            Action::Preempt => Wish::Preempt { kind, abort: false },
            Action::PreemptAndAbort => Wish::Preempt { kind, abort: true },
            Action::RegisterAndMove => move_list(list, &port)?,
        };
        let transfer = Transfer::Out(list.len() as u32);
        Ok(ReserveOut { port, key: KEY.read(list), action_key: ACTION_KEY.read(list), wish, transfer })
    }
}

/// SPC-4 6.16.4.
fn move_list(list: &[u8], from: &InitiatorPort) -> Result<Wish, Sense> {
    const UNREG: Field = Field::bit(17, 1);
    const APTPL: Field = Field::bit(17, 0);
    const RELATIVE_PORT: Field = Field::bytes(18, 2);
    const ID_LENGTH: Field = Field::bytes(20, 4);
    const ID: Field = Field::bytes(24, 1);
    let id = list.get(BASIC_LIST_BYTES..).and_then(|rest| rest.get(..ID_LENGTH.read(list) as usize));
    let id = id.ok_or(Sense::PARAMETER_LIST_LENGTH)?;
    if RELATIVE_PORT.read(list) != u64::from(TARGET_PORT) {
        return Err(Sense::invalid_in_parameters(RELATIVE_PORT));
    }
    let to = InitiatorPort::from_transport_id(id).filter(|to| to != from);
    let to = to.ok_or(Sense::invalid_in_parameters(ID))?;
    Ok(Wish::Move { to, unregister: UNREG.is_set(list), aptpl: APTPL.is_set(list) })
}
