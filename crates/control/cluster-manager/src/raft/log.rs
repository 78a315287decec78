//! The raft log as raft-rs reads it: in memory, in front of the store. Once a batch is written, both are equal.
//!
//! All of the log is in memory. It is short, because it is compacted about every thousand entries.

use super::backend::Room;
use super::records::Records;
use super::store::{Batch, Compacted, Loaded, Store, StoreError};
use crate::identity::Identity;
use prost::Message as _;
use quoin_cluster::State;
use quoin_cluster::codec::CodecError;
use quoin_disk::Dir;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// How many entries before a snapshot are kept, for followers that are only a little late.
const TAIL: u64 = 256;
/// A large state keeps one entry for each so many volumes. Its snapshot takes seconds to install, and the follower would
/// need the next one if the entries of that time were gone.
const VOLUMES_PER_ENTRY: u64 = 8;

/// The log, the snapshot that it continues, and what a member must not forget.
pub(crate) struct Log {
    store: Arc<Store>,
    hard_state: HardState,
    conf_state: ConfState,
    /// Its data is only the head of the state.
    snapshot: Snapshot,
    records: Records,
    compacted: Compacted,
    entries: VecDeque<Entry>,
}

impl Log {
    /// Opens the log in `directory`, and returns the directory's identity. If nothing was ever promised from the
    /// directory, it has no members, and its manager waits to be admitted.
    pub(crate) fn open(directory: &dyn Dir) -> Result<(Self, Option<Identity>), StoreError> {
        let (store, loaded) = Store::open(directory)?;
        Self::with(Arc::new(store), loaded)
    }

    /// Reads the log from the disk again, to restart raft with it.
    pub(crate) fn again(&self) -> Result<Self, StoreError> {
        let loaded = self.store.load()?;
        Self::with(self.store.clone(), loaded).map(|(log, _)| log)
    }

    fn with(store: Arc<Store>, loaded: Loaded) -> Result<(Self, Option<Identity>), StoreError> {
        let is_blank = loaded.is_blank();
        let mut log = Self {
            store,
            hard_state: loaded.hard_state,
            conf_state: loaded.conf_state,
            snapshot: loaded.snapshot,
            records: loaded.records,
            compacted: loaded.compacted,
            entries: loaded.entries.into(),
        };
        if is_blank {
            log.conf_state = ConfState::default();
        } else if !log.snapshot.is_empty() {
            // Begin with the members as of the snapshot. The entries after it are applied again and bring the later
            // members. Another version may have stored later members, too, and these would be changed twice.
            log.conf_state = log.snapshot.get_metadata().get_conf_state().clone();
        } else if log.compacted != Compacted::default() {
            return Err(StoreError::Damaged("the snapshot before its entries is missing"));
        }
        if log.hard_state.commit < log.snapshot_index() || log.hard_state.commit > log.last() {
            return Err(StoreError::Damaged("the commit index is outside the log"));
        }
        Ok((log, loaded.identity))
    }

    /// The last entry and its term.
    pub(crate) fn end(&self) -> (u64, u64) {
        (self.last(), self.term_of(self.last()).unwrap_or_default())
    }

    /// The entries after the snapshot.
    pub(crate) fn after_snapshot(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.index > self.snapshot_index())
    }

    /// Whether nothing was ever promised from this directory.
    pub(crate) fn is_blank(&self) -> bool {
        self.hard_state == HardState::default() && self.snapshot.is_empty() && self.entries.is_empty()
    }

    /// The log's room on the filesystem.
    pub(crate) fn room(&self) -> &Room {
        self.store.room()
    }

    /// Makes the directory's identity durable.
    pub(crate) fn write_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        self.store.write(&Batch { identity: Some(identity), ..Batch::default() })
    }

    /// Removes everything and joins a cluster, in one transaction: what was promised before was promised by
    /// another member. The founder begins with a snapshot; every other manager is sent one.
    pub(crate) fn join(
        &mut self,
        identity: &Identity,
        first: Option<(SnapshotMetadata, &State)>,
    ) -> Result<(), StoreError> {
        self.hard_state = HardState::default();
        self.replace(first, Some(identity))
    }

    /// Durably replaces the whole log with a snapshot, or with nothing.
    fn replace(
        &mut self,
        with: Option<(SnapshotMetadata, &State)>,
        identity: Option<&Identity>,
    ) -> Result<(), StoreError> {
        (self.snapshot, self.records) = Default::default();
        let changed = with.map(|(metadata, state)| self.take_snapshot(metadata, state)).unwrap_or_default();
        let metadata = self.snapshot.get_metadata();
        self.hard_state.commit = self.hard_state.commit.max(metadata.index);
        self.hard_state.term = self.hard_state.term.max(metadata.term);
        self.conf_state = metadata.get_conf_state().clone();
        self.compacted = Compacted { index: metadata.index, term: metadata.term };
        self.entries.clear();
        self.store.write(&Batch {
            hard_state: Some(&self.hard_state),
            conf_state: Some(&self.conf_state),
            snapshot: Some(&self.snapshot),
            records: Some((&self.records, &changed)),
            compacted: Some(self.compacted),
            clear: true,
            identity,
            ..Batch::default()
        })
    }

    /// Takes a snapshot in memory, and returns which records have to be written.
    fn take_snapshot(&mut self, metadata: SnapshotMetadata, state: &State) -> Vec<u64> {
        self.snapshot = Snapshot { data: state.encode_head(), metadata: Some(metadata) };
        self.records.update(state)
    }

    /// The last entry that the snapshot covers; 0 if there is none.
    pub(crate) fn snapshot_index(&self) -> u64 {
        self.snapshot.get_metadata().index
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.hard_state.commit
    }

    /// The state in the snapshot; `None` if there is none.
    pub(crate) fn read_state(&mut self) -> Result<Option<State>, CodecError> {
        if self.snapshot.is_empty() {
            return Ok(None);
        }
        let state = State::decode(&self.records.after(&self.snapshot.data))?;
        self.records.revision = state.revision();
        Ok(Some(state))
    }

    /// The members as of the last entry applied.
    pub(crate) fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    /// Durably appends entries and stores the hard state, together.
    pub(crate) fn append(
        &mut self,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
    ) -> Result<(), StoreError> {
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }
        self.store.write(&Batch {
            entries: &entries,
            hard_state: Some(&self.hard_state),
            ..Batch::default()
        })?;
        if let Some(first) = entries.first() {
            let keep = first.index.saturating_sub(self.compacted.index + 1);
            self.entries.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        }
        self.entries.extend(entries);
        Ok(())
    }

    /// Notes that more is committed. This is not made durable by itself: after a restart the leader says it again.
    pub(crate) fn note_commit(&mut self, commit: u64) {
        self.hard_state.commit = self.hard_state.commit.max(commit);
    }

    /// Whether the members differ from those in the snapshot.
    pub(crate) fn snapshot_has_other_members(&self) -> bool {
        let sets = |state: &ConfState| -> [BTreeSet<u64>; 4] {
            [&state.voters, &state.voters_outgoing, &state.learners, &state.learners_next]
                .map(|ids| ids.iter().copied().collect())
        };
        sets(self.snapshot.get_metadata().get_conf_state()) != sets(&self.conf_state)
    }

    /// Sets the members as of the entry that is being applied. They become durable with the next snapshot; after a
    /// restart the entry is applied again.
    pub(crate) fn set_conf_state(&mut self, conf_state: ConfState) {
        self.conf_state = conf_state;
    }

    /// Durably takes a snapshot of the state after entry `applied`, and removes the entries before it except for a
    /// tail.
    pub(crate) fn compact(&mut self, applied: u64, state: &State) -> Result<(), StoreError> {
        let term = self.term_of(applied).ok_or(StoreError::Damaged("an applied entry is not in the log"))?;
        let metadata = SnapshotMetadata { conf_state: Some(self.conf_state.clone()), index: applied, term };
        let changed = self.take_snapshot(metadata, state);
        let tail = TAIL.max(state.volumes().len() as u64 / VOLUMES_PER_ENTRY);
        self.hard_state.commit = self.hard_state.commit.max(applied);
        // The first entry is never kept: the first members are in no entry, only in snapshots, so a new member must
        // begin with one.
        let index = applied.saturating_sub(tail).max(self.compacted.index).max(1);
        let term = self.term_of(index).ok_or(StoreError::Damaged("a kept entry is not in the log"))?;
        let compacted = Compacted { index, term };
        self.store.write(&Batch {
            hard_state: Some(&self.hard_state),
            snapshot: Some(&self.snapshot),
            records: Some((&self.records, &changed)),
            compacted: Some(compacted),
            ..Batch::default()
        })?;
        let gone = usize::try_from(index - self.compacted.index).unwrap_or(usize::MAX);
        self.entries.drain(..gone.min(self.entries.len()));
        self.compacted = compacted;
        Ok(())
    }

    /// Durably replaces the whole log with a snapshot from the leader.
    pub(crate) fn install(
        &mut self,
        metadata: SnapshotMetadata,
        state: &State,
        hard_state: Option<&HardState>,
    ) -> Result<(), StoreError> {
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }
        self.replace(Some((metadata, state)), None)
    }

    fn last(&self) -> u64 {
        self.compacted.index + self.entries.len() as u64
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.compacted.index {
            return Some(self.compacted.term);
        }
        let offset = index.checked_sub(self.compacted.index + 1)?;
        self.entries.get(usize::try_from(offset).ok()?).map(|entry| entry.term)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.compacted.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let offset = |index: u64| usize::try_from(index - self.compacted.index - 1).unwrap_or(usize::MAX);
        let (max, mut bytes) = (max_size.into().unwrap_or(u64::MAX), 0);
        // The first entry is always returned.
        let fits = |entry: &&Entry| {
            bytes += entry.encoded_len() as u64;
            entry.index == low || bytes <= max
        };
        Ok(self.entries.range(offset(low)..offset(high)).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.term_of(index) {
            Some(term) => Ok(term),
            None if index < self.compacted.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.compacted.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        if self.snapshot.is_empty() || self.snapshot_index() < request_index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(Snapshot {
            data: self.records.after(&self.snapshot.data),
            metadata: self.snapshot.metadata.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_disk::MemDir;

    fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
        range.map(|index| Entry { index, term, ..Entry::default() }).collect()
    }

    #[test]
    fn a_compacted_log_keeps_a_tail_and_its_terms() {
        let directory = MemDir::new();
        let (mut log, _) = Log::open(&directory).unwrap();
        let voters = ConfState { voters: vec![1], ..ConfState::default() };
        log.set_conf_state(voters);
        log.append(entries(1..=300, 1), None).unwrap();
        log.append(entries(290..=400, 2), None).unwrap();
        log.compact(399, &State::default()).unwrap();
        let check = |log: &Log| {
            assert_eq!(log.first_index().unwrap(), 399 - TAIL + 1);
            assert_eq!(log.last_index().unwrap(), 400);
            assert_eq!(log.term(399 - TAIL).unwrap(), 1);
            assert_eq!((log.term(289).unwrap(), log.term(290).unwrap()), (1, 2));
            assert_eq!(log.term(100), Err(StorageError::Compacted.into()));
            assert_eq!(log.entries(395, 401, None, GetEntriesContext::empty(false)).unwrap().len(), 6);
            assert_eq!(log.snapshot(399, 2).unwrap().data, State::default().encode());
            assert_eq!(log.hard_state.commit, 399);
        };
        check(&log);
        drop(log);
        let (log, _) = Log::open(&directory).unwrap();
        check(&log);
        assert_eq!(log.conf_state().voters, [1]);
    }
}
