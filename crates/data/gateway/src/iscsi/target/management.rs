//! Task management functions that concern more than one command (RFC 7143, 11.5; SAM-5, 7).
//!
//! Their answers never wait for storage. An aborted write that has its seq stays ordered before all that follows, and
//! any other is withdrawn.

use super::Target;
use crate::iscsi::action::{Ending, SessionId};
use crate::iscsi::link::Link;
use quoin_iscsi::{Function, Lun, Managed, Management};
use quoin_scsi::{Access, Reset};
use quoin_types::Moment;

/// The only logical unit.
const VOLUME: Lun = Lun(0);

impl<L: Link> Target<L> {
    pub(super) fn manage(&mut self, id: SessionId, management: Management, now: Moment) {
        let Some(access) = self.members.get(&id).map(|member| member.access) else { return };
        let function = management.function;
        let refusal = refusal(function, management.lun, access);
        if refusal.is_none() {
            self.carry_out(function, id);
        }
        if let Some(member) = self.members.get_mut(&id) {
            member.session.managed(management, refusal.unwrap_or(Managed::Complete), &mut member.link);
        }
        if refusal.is_none() && function == Function::TargetColdReset {
            self.end_each(|_| true, || Ending::Reset, now);
        }
        self.resume_all(now);
    }

    fn carry_out(&mut self, function: Function, asker: SessionId) {
        for member in self.members.values_mut() {
            let is_concerned = member.id == asker || function != Function::AbortTaskSet;
            let has_lost = is_concerned
                && member
                    .abort(|task| task.command.lun == VOLUME || is_for_target(function), &mut self.common);
            if has_lost && member.id != asker && function == Function::ClearTaskSet {
                self.common.unit.commands_cleared(member.nexus);
            }
        }
        match function {
            Function::AbortTaskSet | Function::ClearTaskSet => {}
            Function::LogicalUnitReset => self.common.unit.reset(Reset::LogicalUnit),
            Function::TargetWarmReset | Function::TargetColdReset => self.common.unit.reset(Reset::Target),
        }
    }
}

fn refusal(function: Function, lun: Lun, access: Access) -> Option<Managed> {
    if lun != VOLUME && !is_for_target(function) {
        return Some(Managed::NoSuchLun);
    }
    // A read-only session must not abort the writes of others, or break their reservation.
    (access == Access::ReadOnly && function != Function::AbortTaskSet).then_some(Managed::Forbidden)
}

fn is_for_target(function: Function) -> bool {
    matches!(function, Function::TargetWarmReset | Function::TargetColdReset)
}
