//! Checks messages from other members before raft-rs gets them: its getters panic on unknown values, and it trusts
//! local messages.

use super::InboundMessage;
use prost::Message as _;
use quoin_api::v1::ManagerChange;
use quoin_cluster::Proposal;
use quoin_cluster::codec::CodecError;
use raft::eraftpb::{
    ConfChange, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, EntryType, Message,
    MessageType,
};

/// Why a message is dropped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("not a raft message: {0}")]
    Damaged(#[from] prost::DecodeError),
    #[error("a raft message or entry of unknown type {0}")]
    UnknownType(i32),
    #[error("a raft message that members never send each other")]
    Local,
    #[error("a raft message from {from} to {to}, on a stream from {sender} to {this}")]
    Misaddressed { from: u64, to: u64, sender: u64, this: u64 },
    #[error("a raft message with an entry that this version cannot carry out: {0}")]
    Entry(CodecError),
    #[error("a raft message with entries out of order")]
    Disordered,
    #[error("a raft message that lacks a term, or has one that cannot be right")]
    Termless,
    #[error("a raft message with impossibly large numbers")]
    Endless,
    #[error("a snapshot without voters, or with a member named twice")]
    Memberless,
}

/// No term or index gets this high by itself, and adding to it cannot overflow.
const NUMBER_MAX: u64 = 1 << 60;

/// Parses a message that `sender` sent to `this` member.
pub(crate) fn parse(bytes: &[u8], sender: u64, this: u64) -> Result<InboundMessage, Unfit> {
    let message = Message::decode(bytes)?;
    let kind = MessageType::try_from(message.msg_type).map_err(|_| Unfit::UnknownType(message.msg_type))?;
    // Proposals and requests to transfer leadership are only made at the leader itself, so they are never sent.
    let local = matches!(kind, MessageType::MsgPropose | MessageType::MsgTransferLeader);
    if raft::raw_node::is_local_msg(kind) || local {
        return Err(Unfit::Local);
    }
    if message.from != sender || message.to != this {
        return Err(Unfit::Misaddressed { from: message.from, to: message.to, sender, this });
    }
    for entry in &message.entries {
        let entry_kind =
            EntryType::try_from(entry.entry_type).map_err(|_| Unfit::UnknownType(entry.entry_type))?;
        // The entries of a read only say who reads.
        if kind == MessageType::MsgAppend {
            check_entry(entry_kind, &entry.data)?;
        }
    }
    check_numbers(&message)?;
    // raft-rs takes a term of 0 for a message of this member's own. Only reads are sent that way.
    if (message.term == 0) != (kind == MessageType::MsgReadIndex) {
        return Err(Unfit::Termless);
    }
    if !log_terms(kind, &message).all(|term| (1..=message.term).contains(&term)) {
        return Err(Unfit::Termless);
    }
    let indices = message.entries.iter().map(|entry| entry.index);
    if kind == MessageType::MsgAppend && !indices.eq((message.index + 1..).take(message.entries.len())) {
        return Err(Unfit::Disordered);
    }
    if kind == MessageType::MsgReadIndex && message.entries.is_empty() {
        return Err(Unfit::Disordered);
    }
    if kind == MessageType::MsgSnapshot {
        check_members(message.get_snapshot().get_metadata().get_conf_state())?;
    }
    Ok(InboundMessage(message))
}

/// An entry in the log is carried out, now or after a restart, so a member must not take one that it cannot read.
fn check_entry(kind: EntryType, data: &[u8]) -> Result<(), Unfit> {
    match kind {
        EntryType::EntryNormal if data.is_empty() => Ok(()),
        EntryType::EntryNormal => Proposal::decode(data).map(drop).map_err(Unfit::Entry),
        EntryType::EntryConfChange => {
            let change = ConfChange::decode(data)?;
            check_change([change.change_type], &change.context)
        }
        EntryType::EntryConfChangeV2 => {
            let ConfChangeV2 { transition, changes, context } = ConfChangeV2::decode(data)?;
            ConfChangeTransition::try_from(transition).map_err(|_| Unfit::UnknownType(transition))?;
            check_change(changes.iter().map(|step| step.change_type), &context)
        }
    }
}

fn check_change(kinds: impl IntoIterator<Item = i32>, context: &[u8]) -> Result<(), Unfit> {
    ManagerChange::decode(context)?;
    let unknown = kinds.into_iter().find(|kind| ConfChangeType::try_from(*kind).is_err());
    unknown.map_or(Ok(()), |kind| Err(Unfit::UnknownType(kind)))
}

/// The terms that a message states for places in the log. raft-rs gives the term 0 to every place beyond the end of its own
/// log, so it would take such a place for one that it has.
fn log_terms(kind: MessageType, message: &Message) -> impl Iterator<Item = u64> {
    let is_append = kind == MessageType::MsgAppend;
    let before = (is_append && message.index > 0).then_some(message.log_term);
    let snapshot = (kind == MessageType::MsgSnapshot).then(|| message.get_snapshot().get_metadata().term);
    let entries = message.entries.iter().filter(move |_| is_append).map(|entry| entry.term);
    before.into_iter().chain(snapshot).chain(entries)
}

fn check_numbers(message: &Message) -> Result<(), Unfit> {
    let snapshot = message.get_snapshot().get_metadata();
    let own = [message.term, message.log_term, message.index, message.commit, message.commit_term];
    let more = [message.reject_hint, message.request_snapshot, snapshot.index, snapshot.term];
    let of_entries = message.entries.iter().flat_map(|entry| [entry.index, entry.term]);
    let all = own.into_iter().chain(more).chain(of_entries);
    if all.max().is_some_and(|number| number > NUMBER_MAX) { Err(Unfit::Endless) } else { Ok(()) }
}

/// A voter may also be in the configuration that a joint one replaces. Otherwise nobody may be in two lists.
fn check_members(members: &ConfState) -> Result<(), Unfit> {
    let distinct = |lists: [&[u64]; 2]| {
        let mut ids = lists.concat();
        ids.sort_unstable();
        let listed = ids.len();
        ids.dedup();
        ids.len() == listed && !ids.contains(&0)
    };
    let fits = !members.voters.is_empty()
        && distinct([&members.voters, &members.learners])
        && distinct([&members.voters_outgoing, &members.learners])
        && distinct([&members.voters, &members.learners_next])
        && members.learners_next.iter().all(|id| members.voters_outgoing.contains(id))
        && !(members.auto_leave && members.voters_outgoing.is_empty());
    if fits { Ok(()) } else { Err(Unfit::Memberless) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::{Entry, Snapshot, SnapshotMetadata};

    fn message(kind: MessageType) -> Message {
        Message { msg_type: kind as i32, from: 2, to: 1, term: 3, ..Message::default() }
    }

    #[test]
    fn messages_that_would_break_raft_are_dropped() {
        let parse_message = |message: &Message| parse(&message.encode_to_vec(), 2, 1);
        assert!(parse_message(&message(MessageType::MsgHeartbeat)).is_ok());
        assert!(matches!(parse_message(&message(MessageType::MsgHup)), Err(Unfit::Local)));
        let unknown = Message { msg_type: 77, ..message(MessageType::MsgAppend) };
        assert!(matches!(parse_message(&unknown), Err(Unfit::UnknownType(77))));
        let entry = Entry { entry_type: 9, ..Entry::default() };
        let unknown = Message { entries: vec![entry], ..message(MessageType::MsgAppend) };
        assert!(matches!(parse_message(&unknown), Err(Unfit::UnknownType(9))));
        let other = Message { from: 3, ..message(MessageType::MsgHeartbeat) };
        assert!(matches!(parse_message(&other), Err(Unfit::Misaddressed { .. })));
        assert!(matches!(parse(&[0xff; 9], 2, 1), Err(Unfit::Damaged(_))));
        assert!(matches!(parse_message(&message(MessageType::MsgReadIndex)), Err(Unfit::Termless)));
        let nobodys = Message { term: 0, ..message(MessageType::MsgReadIndex) };
        assert!(matches!(parse_message(&nobodys), Err(Unfit::Disordered)));
        let local = Message { term: 0, ..message(MessageType::MsgRequestVote) };
        assert!(matches!(parse_message(&local), Err(Unfit::Termless)));
        let endless = Message { commit: u64::MAX, ..message(MessageType::MsgHeartbeat) };
        assert!(matches!(parse_message(&endless), Err(Unfit::Endless)));
    }

    #[test]
    fn entries_must_be_in_order_and_readable() {
        let append = |entries: Vec<Entry>| {
            parse(
                &Message { index: 4, log_term: 3, entries, ..message(MessageType::MsgAppend) }
                    .encode_to_vec(),
                2,
                1,
            )
        };
        let entry = |index| Entry { index, term: 3, ..Entry::default() };
        assert!(matches!(append(vec![Entry { term: 0, ..entry(5) }]), Err(Unfit::Termless)));
        assert!(append(vec![entry(5), entry(6)]).is_ok());
        assert!(matches!(append(vec![entry(6)]), Err(Unfit::Disordered)));
        assert!(matches!(append(vec![entry(5), entry(7)]), Err(Unfit::Disordered)));
        let unknown = Entry { data: b"later".to_vec(), ..entry(5) };
        assert!(matches!(append(vec![unknown]), Err(Unfit::Entry(_))));
    }

    #[test]
    fn a_snapshot_has_voters_and_names_nobody_twice() {
        let with = |voters: &[u64], learners: &[u64]| {
            let conf_state = ConfState::from((voters.to_vec(), learners.to_vec()));
            let metadata = SnapshotMetadata { conf_state: Some(conf_state), index: 7, term: 1 };
            let snapshot = Some(Snapshot { metadata: Some(metadata), ..Snapshot::default() });
            parse(&Message { snapshot, ..message(MessageType::MsgSnapshot) }.encode_to_vec(), 2, 1)
        };
        assert!(with(&[1, 2], &[3]).is_ok());
        for (voters, learners) in [(&[][..], &[3][..]), (&[1, 2], &[2]), (&[1, 1], &[]), (&[0], &[])] {
            assert!(matches!(with(voters, learners), Err(Unfit::Memberless)), "{voters:?} {learners:?}");
        }
    }
}
