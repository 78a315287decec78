//! The checks whose state belongs to one volume: blocks, epochs and keys mean nothing outside it.

use super::abandoned_writes_stay_behind::AbandonedWrites;
use super::fenced_is_shut_out::Fences;
use super::flushed_is_durable::Unflushed;
use super::registrations_persist::Registrations;
use super::replaced_writes_undo_nothing::ReplacedWrites;
use super::replicas_converge::Shown;
use super::single_writer::Writers;
use super::snapshot_is_a_cut::{Windows, Writes};
use super::snapshots_never_change::Readings;
use super::sources_are_inherited::{Contents, Eras};
use super::stewards_serve_nobody::Stewards;
use super::swaps_are_atomic::{self, Swap};
use super::turns_are_orderly::Turns;
use crate::queue::Nanos;
use quoin_cluster::Volume;
use quoin_history::History;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// What the observer knows about one volume.
#[derive(Default)]
pub(crate) struct VolumeObserver {
    pub(crate) history: History,
    pub(crate) fences: Fences,
    pub(crate) turns: Turns,
    pub(crate) abandoned: AbandonedWrites,
    pub(crate) replaced: ReplacedWrites,
    pub(crate) swaps: Vec<Swap>,
    pub(crate) registrations: Registrations,
    pub(crate) readings: Readings,
    pub(super) unflushed: Unflushed,
    pub(super) writers: Writers,
    pub(crate) stewards: Stewards,
    pub(super) windows: Windows,
    pub(super) eras: Eras,
    /// The snapshots of its final backups.
    pub(super) finals: BTreeSet<SnapshotId>,
}

impl VolumeObserver {
    /// The managers' state of the volume may have changed.
    pub(super) fn volume_is(&mut self, volume: &Volume, now: Nanos) {
        self.stewards.volume_is(volume);
        self.fences.volume_is(volume, now);
        self.turns.volume_is(volume);
        self.windows.volume_is(volume, now);
        self.eras.volume_is(volume, now);
        // Only a loss that users can learn of excuses a missing write, whether a steward found it or a client's gateway.
        if let Some(lossy) = volume.attachment.as_ref().filter(|attachment| attachment.lossy) {
            if lossy.purpose.is_steward() {
                quoin_types::mark!("steward.finds_lost_writes");
            }
            self.history.push_lossy(lossy.epoch.0);
        }
    }

    /// Checks the complete history, and the snapshots against it. Clients must have seen what a single disk would show
    /// them, across takeovers and losses of power.
    pub(super) fn check(&mut self, snapshots: &Shown) -> Result<(), String> {
        self.check_sessions()?;
        if !snapshots.is_empty() {
            let writes = Writes::of(&self.history);
            snapshots.iter().try_for_each(|(id, values)| writes.check(*id, values, &self.windows))?;
        }
        quoin_history::check(&self.history).map_err(|violation| violation.to_string())
    }

    /// The same in a run with clones and rollbacks.
    pub(super) fn check_eras(&mut self, id: VolumeId, contents: &Contents) -> Result<(), String> {
        self.check_sessions()?;
        let mut snapshots = contents.shown_by(id)?;
        self.readings.check(&mut snapshots)?;
        let mut finals = self.finals.iter().filter(|id| snapshots.contains_key(id));
        finals.try_for_each(|id| self.windows.check_final(*id, &self.history))?;
        self.eras.check(&self.history, (&snapshots, &self.windows), contents)
    }

    fn check_sessions(&mut self) -> Result<(), String> {
        self.replaced.check(&self.history)?;
        self.abandoned.add_to(&mut self.history);
        swaps_are_atomic::check(&self.swaps, &self.history, |epoch| self.eras.era_of(epoch, &self.windows))?;
        self.registrations.check()
    }
}
