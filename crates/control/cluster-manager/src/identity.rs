//! Whose data a manager's directory holds, stored beside the log.
//!
//! A manager is its data, not its number (rule C5): one that has lost its directory is no longer a member, and its
//! promises. So a directory gets a random id when it is first used, and once, from the cluster, the member id that raft
//! knows it by. Without a member id, a manager runs no raft.

use prost::Message as _;
use quoin_api::v1;
use quoin_types::{DirectoryId, HistoryId, InstanceId};
use std::collections::BTreeMap;

/// One start of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Start {
    /// How often the directory had been started, including this start.
    pub(crate) count: u64,
    /// The process that was started.
    pub(crate) process: InstanceId,
}

impl Start {
    /// Whether a directory at this start has forgotten something, given the last start that is known: it is a copy, or
    /// was rolled back.
    pub(crate) fn is_before(self, known: Self) -> bool {
        self.count < known.count || (self.count == known.count && self.process != known.process)
    }
}

/// The identity that is stored in a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    /// Random, drawn when the directory was first used.
    pub(crate) directory: DirectoryId,
    /// How often it was started.
    pub(crate) starts: u64,
    /// Its manager's place in the configuration.
    pub(crate) number: u64,
    /// Its member id in raft. Without one it has no vote.
    pub(crate) member: Option<u64>,
    /// The history that it belongs to; `None` before format 5 of the state.
    pub(crate) history: Option<HistoryId>,
    /// Whether it was a member and has lost votes or entries. Its data is kept until it is admitted again.
    pub(crate) was_member: bool,
    /// The last known starts of the other managers' directories.
    pub(crate) known: BTreeMap<DirectoryId, Start>,
}

impl Identity {
    /// The identity of a directory that is used for the first time.
    pub(crate) fn new(directory: DirectoryId, number: u64) -> Self {
        let known = BTreeMap::new();
        Self { directory, starts: 0, number, member: None, history: None, was_member: false, known }
    }

    /// Stops being a member, because votes or entries are lost. The directory never uses its old id again.
    pub(crate) fn leave(&mut self, directory: DirectoryId) {
        *self = Self { was_member: true, starts: self.starts, ..Self::new(directory, self.number) };
    }

    /// Records a start of another directory. Returns whether it was news.
    pub(crate) fn note(&mut self, directory: DirectoryId, start: Start) -> bool {
        if self.known.get(&directory).is_some_and(|known| *known == start || start.is_before(*known)) {
            return false;
        }
        self.known.insert(directory, start);
        true
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let known = self.known.iter().map(|(directory, start)| start_to_message(*directory, *start));
        v1::ManagerIdentity {
            directory: self.directory.0.to_vec(),
            starts: self.starts,
            number: self.number,
            member: self.member.unwrap_or_default(),
            history: self.history.map(|id| id.0.to_vec()).unwrap_or_default(),
            known_starts: known.collect(),
            was_member: self.was_member,
        }
        .encode_to_vec()
    }

    /// `None` if the bytes are not an identity.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let message = v1::ManagerIdentity::decode(bytes).ok()?;
        let history = HistoryId::from_slice(&message.history);
        Some(Self {
            directory: DirectoryId::from_slice(&message.directory)?,
            starts: message.starts,
            number: message.number,
            member: Some(message.member).filter(|member| *member > 0),
            history: if message.history.is_empty() { None } else { Some(history?) },
            was_member: message.was_member,
            known: message.known_starts.iter().map(start_from_message).collect::<Option<_>>()?,
        })
    }
}

pub(crate) fn start_to_message(directory: DirectoryId, start: Start) -> v1::KnownStart {
    v1::KnownStart { directory: directory.0.to_vec(), starts: start.count, process: start.process.0.to_vec() }
}

pub(crate) fn start_from_message(message: &v1::KnownStart) -> Option<(DirectoryId, Start)> {
    let process = InstanceId::from_slice(&message.process)?;
    Some((DirectoryId::from_slice(&message.directory)?, Start { count: message.starts, process }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_start_and_another_process_of_the_same_start_are_old_copies() {
        let start = |count, process| Start { count, process: InstanceId([process; 16]) };
        assert!(start(3, 1).is_before(start(4, 1)));
        assert!(start(4, 2).is_before(start(4, 1)));
        assert!(!start(4, 1).is_before(start(4, 1)));
        assert!(!start(5, 2).is_before(start(4, 1)));
    }

    #[test]
    fn an_identity_survives_encoding_and_decoding() {
        let mut identity = Identity::new(DirectoryId([1; 16]), 3);
        assert_eq!(Identity::decode(&identity.encode()), Some(identity.clone()));
        let start = Start { count: 7, process: InstanceId([2; 16]) };
        assert!(identity.note(DirectoryId([4; 16]), start));
        assert!(!identity.note(DirectoryId([4; 16]), start), "the same start is not news again");
        identity.member = Some(9);
        identity.history = Some(HistoryId([5; 16]));
        assert_eq!(Identity::decode(&identity.encode()), Some(identity));
        assert_eq!(Identity::decode(b"?"), None);
    }
}
