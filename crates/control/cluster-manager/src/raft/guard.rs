//! Checks for messages that raft-rs trusts but must not: they would abort the process, or count entries that are
//! missing. Some of them prove that a data directory has lost what it promised.

use super::log::Log;
use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole};

/// What to do with a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Fit,
    /// Drop it.
    Unfit(&'static str),
    /// It proves that this member's directory has forgotten what it promised.
    RolledBack(&'static str),
}

/// Checks a message before raft-rs gets it.
pub(super) fn judge(raft: &Raft<Log>, message: &Message) -> Verdict {
    let Ok(kind) = MessageType::try_from(message.msg_type) else {
        return Verdict::Unfit("its type is not known");
    };
    let last = raft.raft_log.last_index();
    match kind {
        // A leader tells a follower only about commits of entries that this follower has confirmed.
        MessageType::MsgHeartbeat if message.term >= raft.term && message.commit > last => {
            Verdict::RolledBack(
                "the leader knows of entries that this member has confirmed, but they are missing here",
            )
        }
        // Followers get the entries of a term only from its leader, so they cannot have any that it lacks.
        MessageType::MsgAppendResponse if leads(raft, message) && confirmed(message) > last => {
            Verdict::RolledBack("a follower has entries from this leader that are missing here")
        }
        MessageType::MsgTimeoutNow if message.from != raft.leader_id => {
            Verdict::Unfit("only the leader may hand over leadership")
        }
        _ => Verdict::Fit,
    }
}

/// The last entry that a follower says it has.
fn confirmed(message: &Message) -> u64 {
    if message.reject { message.commit } else { message.commit.max(message.index) }
}

fn leads(raft: &Raft<Log>, message: &Message) -> bool {
    raft.state == StateRole::Leader && message.term == raft.term
}
