//! Full filesystems. What a cluster does by itself needs hardly any new room in the managers' logs, and each log has
//! some in reserve. So that this lasts, people's requests that would make the state larger are refused.

use super::Member;
use super::membership::SILENT_TICKS;
use super::request::{Call, Effect};
use crate::refused::Refused;
use quoin_types::{Moment, quorum};

impl Member {
    /// Checks again for room if there was none.
    pub(super) fn look_for_room(&self) {
        let room = self.consensus.room();
        room.look_again();
        let lacks_room = room.is_scarce();
        self.shared.metrics.filesystem_full.set(i64::from(lacks_room));
        if let Some(member) = self.identity.member {
            self.note_room(member, lacks_room);
        }
    }

    /// Notes whether a member's log can grow.
    pub(super) fn note_room(&self, member: u64, lacks_room: bool) {
        let without_room = &mut self.shared.progress().without_room;
        if lacks_room {
            without_room.insert(member);
        } else {
            without_room.remove(&member);
        }
    }

    /// The members whose logs cannot grow, if too few others answer.
    pub(super) fn full_managers(&self, now: Moment) -> Option<Vec<u64>> {
        let progress = self.shared.progress();
        let (full, others): (Vec<u64>, Vec<u64>) =
            progress.voters.iter().partition(|voter| progress.without_room.contains(*voter));
        let patience = self.config.tick * SILENT_TICKS;
        let answers = |voter: &&u64| {
            Some(**voter) == self.identity.member || progress.heard_within(**voter, patience, now)
        };
        let with_room = others.iter().filter(answers).count();
        (!full.is_empty() && with_room < quorum::majority(progress.voters.len())).then_some(full)
    }

    /// Why a request cannot be carried out if too few members have room for it.
    pub(super) fn room_refusal(&self, call: &Call, now: Moment) -> Option<Refused> {
        if call.request.effect() != Effect::Grows {
            return None;
        }
        let full = self.full_managers(now)?;
        let state = self.shared.state();
        // One that was carried out before gets its answer again.
        if state.answer_to(call.request_id).is_some() {
            return None;
        }
        let numbers = full.iter().filter_map(|member| state.managers().get(member));
        let numbers: Vec<String> = numbers.map(|manager| manager.number.to_string()).collect();
        let message = format!("too few cluster managers have free disk space (full: {})", numbers.join(", "));
        Some(Refused::precondition(
            "managers_full",
            message,
            "free some space on the filesystems of their data directories",
        ))
    }
}
