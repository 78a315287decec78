//! Groups: snapshots of several volumes at one instant (rule N8).
//!
//! The state has no table of groups. Each member says which group it belongs to, so gateways and the storage nodes'
//! catalogs learn of groups with their volumes.

use crate::codec::codec;
use crate::{Snapshot, SnapshotState, State, Volume};
use quoin_api::v1;
use quoin_types::SnapshotId;
use std::collections::BTreeMap;

/// A snapshot's group. Invariant: all members have the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    /// Drawn from the ids of snapshots, so it is never reused. It stays when the members get new ids.
    pub id: SnapshotId,
    /// How many members it began with. Some may have been deleted since.
    pub members: u32,
    /// How far it has come.
    pub stage: GroupStage,
    /// How often its snapshots were placed.
    pub attempts: u32,
}

codec!(Group <=> v1::SnapshotGroup { id, members, stage, attempts });

/// How far an attempt to take a group has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupStage {
    /// It waits until every volume has an available attachment. Its snapshots have no epoch, so nobody takes them.
    Waiting,
    /// The gateways place the snapshots, and number no further writes.
    Pausing,
    /// All have done that, so they continue. A ready group stays in this stage.
    Released,
}

impl Snapshot {
    /// Its group, if that is not ready yet.
    pub fn unfinished_group(&self) -> Option<Group> {
        self.group.filter(|_| self.state == SnapshotState::Taking)
    }
}

impl Volume {
    /// Whether a group that is not ready yet has a snapshot of this volume.
    pub fn is_in_unfinished_group(&self) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.unfinished_group().is_some())
    }
}

impl State {
    /// The groups that are not ready yet, oldest first, each with the members that it still has.
    pub fn unfinished_groups(&self) -> impl Iterator<Item = (Group, Vec<(&Volume, &Snapshot)>)> {
        let mut groups = BTreeMap::new();
        for volume in self.index.grouped.iter().filter_map(|id| self.volumes.get(id)) {
            for snapshot in &volume.snapshots {
                if let Some(group) = snapshot.unfinished_group() {
                    groups.entry(group.id).or_insert((group, Vec::new())).1.push((volume, snapshot));
                }
            }
        }
        groups.into_values()
    }
}
