//! Restarting the cluster from one manager's directory, when a majority of the managers is lost for good.
//!
//! What only the lost managers knew is gone, unless the disks know it too (rule C10). So an operator must
//! decide this, while no manager is running, and use the manager that has the most of the log.

use super::consensus::MemberError;
use super::log::Log;
use super::store::StoreError;
use crate::identity::Identity;
use quoin_cluster::{Adoption, Manager, Proposal, State, apply_proposal};
use quoin_disk::Dir;
use quoin_types::{DirectoryId, HistoryId};
use raft::eraftpb::{ConfState, EntryType, SnapshotMetadata};

/// The contents of a manager's directory.
pub struct Survivor {
    /// The manager's number, if the directory says so.
    pub number: Option<u64>,
    /// The term and index of the last entry. Of several directories, the one with the greatest pair has the most of the
    /// log.
    pub last: (u64, u64),
    /// The numbers and addresses of all managers that this one knew.
    pub managers: Vec<(u64, String)>,
    /// How many volumes it knows.
    pub volumes: usize,
    /// What the recovered managers wait for; `None` if the state was rebuilt.
    adoption: Option<Adoption>,
    log: Log,
    identity: Option<Identity>,
    state: State,
}

impl Survivor {
    /// Reads a directory that no process uses.
    ///
    /// # Errors
    /// The directory is in use, damaged, empty, or from a later version.
    pub fn read(directory: &dyn Dir) -> Result<Self, MemberError> {
        let (mut log, identity) = Log::open(directory)?;
        let (state, adoption) = replay(&mut log, u64::MAX)?;
        if state.cluster_id().is_none() {
            return Err(StoreError::Damaged("it belongs to no cluster").into());
        }
        let (index, term) = log.end();
        Ok(Self {
            number: identity.as_ref().map(|identity| identity.number),
            last: (term, index),
            managers: state.managers().values().map(|known| (known.number, known.address.clone())).collect(),
            volumes: state.volumes().values().filter(|volume| !volume.deleting).count(),
            adoption: Some(adoption),
            log,
            identity,
            state,
        })
    }

    /// An empty directory, and a rebuilt state for it. The manager records its address when it starts.
    ///
    /// # Errors
    /// The directory is in use or not empty.
    pub fn with_state(directory: &dyn Dir, state: State) -> Result<Self, MemberError> {
        let (log, identity) = Log::open(directory)?;
        if !log.is_blank() {
            return Err(StoreError::NotEmpty.into());
        }
        let volumes = state.volumes().len() - state.deleted_volumes().count();
        Ok(Self {
            number: None,
            last: (0, 0),
            managers: Vec::new(),
            volumes,
            adoption: None,
            log,
            identity,
            state,
        })
    }

    /// Lets the recovered managers continue without the inventories of these storage nodes. If it `accepts_loss`, they
    /// even do so where those nodes may have the only copy of a volume's last writes.
    #[must_use]
    pub fn without_nodes(mut self, lost: &[String], accepts_loss: bool) -> Self {
        if let Some(adoption) = &mut self.adoption {
            adoption.lost = lost.to_vec();
            adoption.accepts_loss = accepts_loss;
        }
        self
    }

    /// Makes this manager, under `number`, the only one of the cluster. The others must begin with empty directories.
    ///
    /// # Errors
    /// The disk failed, and nothing was changed.
    pub fn recover(mut self, number: u64, ids: [[u8; 16]; 2], unix_ms: u64) -> Result<(), MemberError> {
        let (directory, history) = (DirectoryId(ids[0]), HistoryId(ids[1]));
        let address = self.managers.iter().find(|(known, _)| *known == number);
        let address = address.map(|(_, address)| address.clone()).unwrap_or_default();
        let manager = Manager { number, address, directory: Some(directory) };
        let member = self.state.recover(history, manager, unix_ms);
        if let Some(adoption) = self.adoption {
            self.state.await_adoption(adoption);
        }
        let mut identity = Identity::new(directory, number);
        identity.starts = self.identity.map_or(0, |known| known.starts);
        (identity.member, identity.history) = (Some(member), Some(history));
        let (term, index) = self.last;
        let conf_state = Some(ConfState { voters: vec![member], ..ConfState::default() });
        let metadata = SnapshotMetadata { conf_state, index: index + 1, term: term + 1 };
        self.log.join(&identity, Some((metadata, &self.state)))?;
        Ok(())
    }
}

/// Applies the entries before `end`, and returns the state with the adoption that has to follow.
///
/// The lost managers may have committed entries that do not count as committed here, so those are applied too. But they may
/// also have committed others in their place, and given the same ids to other copies. So this stops before the first such
/// entry that makes a copy. If that copy exists, the adoption finds it on its disk.
fn replay(log: &mut Log, end: u64) -> Result<(State, Adoption), MemberError> {
    let mut state = log.read_state()?.unwrap_or_default();
    let (mut adoption, mut doubtful) = (state.next_adoption(), None);
    for entry in log.after_snapshot().take_while(|entry| entry.index < end) {
        let last_replica = state.counters().replica;
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            // It was refused then, too.
            let _ = apply_proposal(&mut state, &Proposal::decode(&entry.data)?);
        }
        if entry.index <= log.committed() {
            adoption = state.next_adoption();
        } else if state.counters().replica != last_replica {
            doubtful = Some(entry.index);
            break;
        }
    }
    doubtful.map_or(Ok((state, adoption)), |index| replay(log, index))
}
