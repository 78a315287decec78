//! Continuing with the state of one manager, when a majority of them is lost for good.
//!
//! The lost managers may have known volumes, copies and attachments that this state does not. So ids and epochs that
//! they gave out must never be given out again, and copies that only they knew must never be reported as unwanted. Nothing
//! is decided about any volume before the state has [adopted](crate::rebuild::adoption) what the disks know.

use crate::access::{Content, Publication};
use crate::format::Format;
use crate::managers::Manager;
use crate::state::State;
use crate::volume::Volume;
use quoin_api::v1;
use quoin_types::{Epoch, HistoryId, ReplicaId};

/// More ids and epochs than the survivor can have missed.
pub(crate) const JUMP: u64 = 1 << 20;

/// How many more ids of volumes, replicas and snapshots are skipped: a number below 2^40. It is random because an earlier
/// recovery may have started from the same state and left no trace on the disks.
fn scatter(history: HistoryId) -> u64 {
    history.0[..5].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// What is unknown since a recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Recovery {
    /// The last replica id that is known to have been given out.
    pub(crate) replicas_after: u64,
    /// The last replica id that may have been given out.
    pub(crate) replicas_to: u64,
    /// No attachment before the recovery can have had this epoch or a later one.
    pub(crate) epochs_from: u64,
    /// The rank of the history that began here; 0 if an older version made the recovery.
    pub(crate) rank: u64,
}

/// The wait of recovered managers for the inventories of the disks (rule C10).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Adoption {
    /// The last revision that the lost managers are known to have had too. A catalog with a later one knows better.
    pub(crate) revision: u64,
    /// The last replica id at that revision.
    pub(crate) last_replica: u64,
    /// The last snapshot id at that revision.
    pub(crate) last_snapshot: u64,
    /// The storage nodes that the operator has given up.
    pub lost: Vec<String>,
    /// Whether volumes may continue although their last writes may be only on those nodes.
    pub accepts_loss: bool,
}

impl Volume {
    /// P2, P3: under the lost managers, a gateway may have opened it, and clients may have used its filesystem.
    pub(crate) fn recover(&mut self) {
        self.access.publications_mut().iter_mut().for_each(Publication::note_opened);
        self.recover_standby();
        if self.content == Content::Formatting {
            self.content = Content::Unknown;
        }
    }
}

impl State {
    /// The adoption that this state waits for, if any.
    pub fn adoption(&self) -> Option<&Adoption> {
        self.adoption.as_ref()
    }

    /// The adoption that has to follow a recovery, if this is the last state that the lost managers had too. One that
    /// an earlier recovery has not finished is continued.
    pub fn next_adoption(&self) -> Adoption {
        self.adoption.clone().unwrap_or(Adoption {
            revision: self.revision,
            last_replica: self.counters.replica,
            last_snapshot: self.counters.snapshot,
            lost: Vec::new(),
            accepts_loss: false,
        })
    }

    /// Makes a state that was just recovered wait for an adoption. A rebuilt one needs none.
    pub fn await_adoption(&mut self, adoption: Adoption) {
        self.adoption = Some(adoption);
    }

    /// Makes this the state of a cluster with one manager and a new history. Returns that manager's member id.
    pub fn recover(&mut self, history: HistoryId, survivor: Manager, unix_ms: u64) -> u64 {
        let epochs = self.volumes.values().map(|volume| volume.epoch.0).max().unwrap_or_default();
        let (replicas_after, far) = (self.counters.replica, JUMP + scatter(history));
        // C7: an earlier recovery may have started from the same state. Epochs and revisions must be above those that it
        // has led to, and neither rises as often as once in a microsecond.
        let unix_us = unix_ms.saturating_mul(1000);
        let recovery = Recovery {
            replicas_after,
            replicas_to: replicas_after + far,
            epochs_from: (epochs.max(self.first_epoch().0) + JUMP).max(unix_us),
            // C7: counting is not enough, because this state may not know of an earlier recovery from another manager's
            // directory. The clock is not enough, because it may be wrong.
            rank: unix_ms.max(self.history_rank().saturating_add(1)),
        };
        let counters = &mut self.counters;
        for counter in [&mut counters.volume, &mut counters.replica, &mut counters.snapshot] {
            *counter += far;
        }
        // Nodes are also told apart by their disks, and managers by the history.
        counters.node += JUMP;
        counters.manager += JUMP;
        self.recoveries.push(recovery);
        self.backups.recover(unix_ms, self.elapsed_ms);
        self.security.note_lost_records();
        for volume in self.volumes.values_mut() {
            volume.recover();
            volume.recover_bin(self.elapsed_ms);
        }
        self.has_snapshot_reserve = true;
        // The survivor is the only manager, so all managers know what it knows.
        self.raise_format(Format::NEWEST);
        self.history = Some(history);
        self.revision = (self.revision + JUMP).max(unix_us);
        // A state that was rebuilt has no managers yet, and has its own event.
        if !self.managers.is_empty() {
            let number = survivor.number.to_string();
            self.events.unix_ms = unix_ms;
            let text = format!("the cluster was recovered from the data of manager {number} alone");
            self.record("managers_recovered", &number, text);
        }
        let id = self.next_manager();
        self.counters.manager = id;
        self.managers = [(id, survivor)].into();
        id
    }

    /// This state's history, in the form in which histories are compared (rule C7); `None` outside of a cluster.
    pub fn ranked_history(&self) -> Option<v1::History> {
        let id = self.history.map(|id| id.0.to_vec()).unwrap_or_default();
        Some(v1::History {
            cluster_id: self.cluster_id?.0.to_vec(),
            id,
            rank: self.history_rank(),
            proof: Vec::new(),
        })
    }

    fn history_rank(&self) -> u64 {
        self.recoveries.last().map_or(0, |last| last.rank.max(self.recoveries.len() as u64))
    }

    /// The lowest epoch that a new attachment may get.
    pub(crate) fn first_epoch(&self) -> Epoch {
        Epoch(self.recoveries.last().map_or(1, |recovery| recovery.epochs_from))
    }

    /// Whether a replica's id may have been given out by managers whose state was lost.
    pub(crate) fn may_be_lost(&self, replica: ReplicaId) -> bool {
        self.recoveries.iter().any(|lost| (lost.replicas_after + 1..=lost.replicas_to).contains(&replica.0))
    }
}
