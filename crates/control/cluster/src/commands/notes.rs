//! Events that follow from no other command.

use super::Outcome;
use crate::codec::codec;
use crate::{Refusal, State};
use quoin_api::v1;

/// Records an event that only the leader can see.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// What happened, in a word for programs.
    pub kind: String,
    /// The name of the storage node, gateway, manager or volume that it happened to.
    pub subject: String,
    /// What happened, in a sentence.
    pub text: String,
    /// Whether it is recorded even if the last event about its subject is of the same kind.
    pub always: bool,
}

codec!(Note <=> v1::NoteCommand { kind, subject, text, always });

impl Note {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let record = if self.always { State::record } else { State::record_once };
        record(state, &self.kind, &self.subject, self.text.clone());
        Ok(Outcome::Done)
    }
}
