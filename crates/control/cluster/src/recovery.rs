//! Continuing with the state of one manager, when a majority of them is lost for good.
//!
//! The lost managers may have known volumes, copies and attachments that this state does not. So ids and epochs that
//! they gave out must never be given out again, and copies that only they knew must never be reported as unwanted.

use crate::access::{Content, Publication};
use crate::format::Format;
use crate::managers::Manager;
use crate::state::State;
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

impl State {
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
        // P2, P3: a gateway may have opened the volume since, and clients may have used the filesystem.
        for volume in self.volumes.values_mut() {
            volume.access.publications_mut().iter_mut().for_each(Publication::note_opened);
            volume.recover_standby();
            volume.recover_bin(self.elapsed_ms);
            if volume.content == Content::Formatting {
                volume.content = Content::Unknown;
            }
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
