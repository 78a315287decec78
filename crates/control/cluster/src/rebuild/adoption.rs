//! Brings a recovered state up to date from the inventories of the running storage nodes (rule C10).
//!
//! A volume of which the disks know more than the state is put together as in a rebuild. It keeps the segments that
//! have not changed, and what no disk knows, such as its publications. A volume that the disks lack stays as it is.

use super::segment::Found;
use super::volume::{Remains, is_sound, spare_name};
use super::{Condition, first_state, lineage, newest_descriptions, nodes};
use crate::access::Access;
use crate::codec::Codec;
use crate::commands::Adopt;
use crate::recovery::Adoption;
use crate::segment::{Replica, ReplicaState, Segment};
use crate::state::State;
use crate::volume::{Snapshot, SnapshotState, Volume};
use quoin_api::v1::{self, Catalog, Inventory, Roster};
use quoin_types::{DiskId, ReplicaId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// Why there is no plan yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// These storage nodes have sent no inventory, and the operator has not given them up.
    Silent(Vec<String>),
    /// The last writes of these volumes may be only on the nodes that were given up.
    Doubtful(Vec<String>),
}

/// How far each copy of a volume has come: its epoch and its seq.
pub type Positions = BTreeMap<ReplicaId, (u64, u64)>;

/// What to adopt.
#[derive(Debug)]
pub struct Plan {
    /// The command that does it.
    pub command: Adopt,
    /// The volumes whose voters were chosen by how far their copies have come, each with its name. The choice only holds
    /// if nobody was writing to them (rule C6).
    pub positions: BTreeMap<VolumeId, (String, Positions)>,
}

/// Whether an inventory can be used. No storage node sends one that cannot.
pub fn is_usable(inventory: &Inventory) -> bool {
    nodes::is_within_limits(inventory)
}

/// Plans an adoption from [usable](is_usable) inventories. `describe` says what a catalog has of a volume.
pub fn plan(
    state: &State,
    adoption: &Adoption,
    inventories: &[Inventory],
    describe: fn(&Volume) -> v1::Volume,
) -> Result<Plan, Obstacle> {
    let mut catalogs: Vec<&Catalog> = inventories.iter().filter_map(|disk| disk.catalog.as_ref()).collect();
    catalogs.sort_by_key(|catalog| catalog.revision);
    let newest = catalogs.last().filter(|catalog| catalog.revision > adoption.revision);
    let roster = newest.and_then(|catalog| catalog.roster.as_ref());
    let heard: BTreeSet<DiskId> =
        inventories.iter().filter_map(|one| DiskId::from_slice(&one.disk)).collect();
    let unseen = count_missing(state, adoption, roster, &heard)?;

    let newer = newest_descriptions(&catalogs, adoption.revision + 1);
    let all = newest_descriptions(&catalogs, 0);
    let deleted: BTreeSet<u64> = catalogs.iter().flat_map(|catalog| &catalog.deleted).copied().collect();
    let living = newer.values().filter(|volume| !deleted.contains(&volume.id));
    let mut needed: BTreeSet<SnapshotId> = living.flat_map(|volume| lineage::needs(volume)).collect();
    needed.extend(state.index.needs.iter().map(|(snapshot, _)| *snapshot));
    let found = State { nodes: state.nodes.clone(), ..State::default() };
    let mut work =
        Work { adoption, heard, unseen, needed, found, doubtful: Vec::new(), positions: BTreeMap::new() };
    let mut left_out = Vec::new();
    // The newest first: if two have the same name, the older one was deleted.
    for (id, copies) in copies_by_volume(state, inventories).into_iter().rev() {
        let is_new = |copy: &Found<'_>| {
            copy.replica.id > adoption.last_replica || state.may_be_lost(ReplicaId(copy.replica.id))
        };
        match state.volumes.get(&id) {
            _ if deleted.contains(&id.0) => {}
            Some(known) if known.deleting => {}
            Some(known) => work.update(known, &describe(known), newer.get(&id.0).copied(), copies),
            None if copies.iter().any(is_new) => {
                left_out.extend(work.add(id, all.get(&id.0).copied(), copies));
            }
            None => {}
        }
    }
    if !work.doubtful.is_empty() && !adoption.accepts_loss {
        work.doubtful.sort();
        return Err(Obstacle::Doubtful(work.doubtful));
    }
    work.rename_displaced(state);
    let policies = match roster {
        Some(roster) => nodes::usable(roster.policies.clone()).collect(),
        None => state.policies.values().cloned().collect(),
    };
    let highest = first_state(inventories, &catalogs).counters;
    let command = Adopt {
        revision: state.revision,
        volumes: work.found.volumes.into_values().collect(),
        policies,
        last_volume: highest.volume,
        last_replica: highest.replica,
        last_snapshot: highest.snapshot,
        has_all_disks: unseen == 0,
        left_out,
    };
    Ok(Plan { command, positions: work.positions })
}

/// How many disks are missing, if the operator has given up all of them. Any disk may have the only newer copy, and a
/// newer `roster` knows which nodes have come and gone.
fn count_missing(
    state: &State,
    adoption: &Adoption,
    roster: Option<&Roster>,
    heard: &BTreeSet<DiskId>,
) -> Result<usize, Obstacle> {
    let listed = roster.iter().flat_map(|roster| &roster.nodes);
    let mut missing: BTreeMap<DiskId, (&String, bool)> =
        listed.filter_map(|node| Some((DiskId::from_slice(&node.disk)?, (&node.name, false)))).collect();
    let known = state.nodes.values().filter(|node| roster.is_none() || node.health.is_online());
    missing.extend(known.map(|node| (node.disk, (&node.name, node.health.is_online()))));
    missing.retain(|disk, _| !heard.contains(disk));
    let awaited = missing.values().filter(|(name, is_online)| *is_online || !adoption.lost.contains(name));
    let names: BTreeSet<String> = awaited.map(|(name, _)| (*name).clone()).collect();
    if names.is_empty() { Ok(missing.len()) } else { Err(Obstacle::Silent(names.into_iter().collect())) }
}

fn copies_by_volume<'a>(state: &State, inventories: &'a [Inventory]) -> BTreeMap<VolumeId, Vec<Found<'a>>> {
    let mut copies: BTreeMap<VolumeId, Vec<Found<'a>>> = BTreeMap::new();
    for inventory in inventories {
        let Some(node) = DiskId::from_slice(&inventory.disk).and_then(|disk| state.node_of_disk(disk)) else {
            continue;
        };
        for replica in &inventory.replicas {
            let id = VolumeId(replica.volume);
            if state.volumes.get(&id).is_none_or(|known| known.segment_bytes == replica.segment_bytes) {
                copies.entry(id).or_default().push(Found { node: node.id, disk: node.disk, replica });
            }
        }
    }
    copies
}

/// A plan that is being made.
struct Work<'a> {
    adoption: &'a Adoption,
    /// The disks with an inventory, and the number of the others.
    heard: BTreeSet<DiskId>,
    unseen: usize,
    /// The snapshots that some volume needs.
    needed: BTreeSet<SnapshotId>,
    /// It has only the volumes that are adopted. Of its index, only the names are kept up to date.
    found: State,
    doubtful: Vec<String>,
    positions: BTreeMap<VolumeId, (String, Positions)>,
}

impl Work<'_> {
    /// Adds a volume that the state does not know. Returns its name if it is left out instead.
    fn add(
        &mut self,
        id: VolumeId,
        described: Option<&v1::Volume>,
        copies: Vec<Found<'_>>,
    ) -> Option<String> {
        let positions = positions(&copies);
        let finding = Remains::new(id, described, copies).restore(&mut self.found, self.unseen, &self.needed);
        match finding.condition {
            Condition::Incomplete => return Some(finding.name),
            Condition::Doubtful => self.doubtful.push(finding.name.clone()),
            Condition::Whole | Condition::LacksSource => {}
        }
        self.adopted(id).recover();
        self.positions.insert(id, (finding.name, positions));
        None
    }

    /// Adopts what is new about a volume that the state describes as `own`.
    fn update(
        &mut self,
        known: &Volume,
        own: &v1::Volume,
        newer: Option<&v1::Volume>,
        copies: Vec<Found<'_>>,
    ) {
        let fits = |newer: &&v1::Volume| {
            newer.size_bytes >= known.size_bytes && is_sound(newer, known.segment_bytes)
        };
        let described = newer.filter(fits).unwrap_or(own);
        // Another number of copies needs other voters, even if no copy has heard of the change.
        let kept = match described.replicas == own.replicas {
            true => self.unchanged_segments(known, &copies),
            false => segments_without(known, &copies),
        };
        let mut is_doubtful = (known.may_shrink() || described.min_replicas == 1)
            && kept.values().any(|segment| self.may_have_gone_on_alone(segment));
        let is_unknown =
            |id: &u64| *id > self.adoption.last_snapshot && known.snapshot(SnapshotId(*id)).is_none();
        let is_beyond = |copy: &Found<'_>| {
            copy.replica.promised_epoch > 0 && copy.replica.segment as usize >= known.served_segments().len()
        };
        // A snapshot that was being taken may have become ready, and would end with its attachment.
        let has_changed = described != own
            || known.is_taking()
            || kept.len() < known.segments.len()
            || copies.iter().any(|copy| is_beyond(copy) || copy.replica.snapshots.iter().any(is_unknown));
        if has_changed {
            let (positions, indices) = (positions(&copies), kept.keys().copied().collect::<BTreeSet<_>>());
            let mut remains = Remains::new(known.id, Some(described), copies);
            is_doubtful |= remains.keep(kept);
            let finding = remains.restore(&mut self.found, self.unseen, &self.needed);
            is_doubtful |= finding.condition == Condition::Doubtful;
            let count = self.adopted(known.id).segments.len();
            let has_new_voters = (0..count).any(|index| !indices.contains(&index));
            if has_new_voters {
                self.positions.insert(known.id, (finding.name, positions));
            }
            let volume = self.adopted(known.id);
            keep_ready_snapshots(volume, described);
            continue_from(volume, known, has_new_voters);
            volume.reached.retain(|index, _| indices.contains(&(*index as usize)));
        }
        if is_doubtful {
            self.doubtful.push(known.name.clone());
        }
    }

    fn adopted(&mut self, id: VolumeId) -> &mut Volume {
        self.found.volumes.get_mut(&id).expect("it was just restored")
    }

    /// The segments whose configuration no copy contradicts.
    fn unchanged_segments(&self, known: &Volume, copies: &[Found<'_>]) -> BTreeMap<usize, Segment> {
        let mut by_index: BTreeMap<usize, Vec<Found<'_>>> = BTreeMap::new();
        copies.iter().for_each(|copy| by_index.entry(copy.replica.segment as usize).or_default().push(*copy));
        let unchanged = known.segments.iter().enumerate().filter_map(|(index, segment)| {
            let copies = by_index.remove(&index).unwrap_or_default();
            (!self.is_contradicted(segment, &copies)).then(|| (index, with_opened(segment, &copies)))
        });
        unchanged.collect()
    }

    /// Whether the lost managers have given a segment other voters. The generation alone does not tell: this state may
    /// have taken another step under the same number, which was never committed.
    fn is_contradicted(&self, segment: &Segment, copies: &[Found<'_>]) -> bool {
        let is_unknown = |copy: &Found<'_>| {
            copy.replica.id > self.adoption.last_replica
                && !segment.replicas.iter().any(|known| known.id.0 == copy.replica.id)
        };
        let votes = |copy: &&Found<'_>| segment.voters().any(|voter| voter.id.0 == copy.replica.id);
        let best_voter = copies.iter().filter(votes).map(Found::rank).max();
        copies.iter().any(|copy| {
            copy.replica.generation > segment.generation.0
                || is_unknown(copy)
                || best_voter.is_some_and(|best| copy.rank() > best)
        })
    }

    /// C3: one of two voters can continue without the other hearing of it, and the other would now do the same.
    fn may_have_gone_on_alone(&self, segment: &Segment) -> bool {
        let heard = segment.voters().filter(|voter| self.heard.contains(&voter.disk)).count();
        segment.voters().count() == 2 && heard == 1
    }

    /// Renames the other volumes whose names the adopted ones have. The lost managers had deleted or renamed them.
    fn rename_displaced(&mut self, state: &State) {
        let displaced = self.found.volumes.values().filter_map(|volume| state.volume_named(&volume.name));
        let displaced: Vec<&Volume> =
            displaced.filter(|one| !self.found.volumes.contains_key(&one.id)).collect();
        for volume in displaced {
            let name = spare_name(&[state, &self.found], volume.id);
            self.found.insert_volume(Volume { name, ..volume.clone() });
        }
    }
}

fn positions(copies: &[Found<'_>]) -> Positions {
    copies.iter().map(|copy| (ReplicaId(copy.replica.id), (copy.replica.epoch, copy.replica.seq))).collect()
}

/// The segments of which no copy was found.
fn segments_without(known: &Volume, copies: &[Found<'_>]) -> BTreeMap<usize, Segment> {
    let found: BTreeSet<usize> = copies.iter().map(|copy| copy.replica.segment as usize).collect();
    known.segments.iter().cloned().enumerate().filter(|(index, _)| !found.contains(index)).collect()
}

/// The segment, with those replicas as ready that a gateway has opened.
fn with_opened(segment: &Segment, copies: &[Found<'_>]) -> Segment {
    let was_opened = |replica: &&mut Replica| {
        copies.iter().any(|copy| copy.replica.id == replica.id.0 && copy.replica.promised_epoch > 0)
    };
    let mut segment = segment.clone();
    for replica in segment.replicas.iter_mut().filter(was_opened) {
        replica.state = replica.state.max(ReplicaState::Ready);
    }
    segment
}

/// A rebuild gives up a snapshot that the best copies lack. Here, copies on a missing disk may stay voters and have it.
fn keep_ready_snapshots(volume: &mut Volume, described: &v1::Volume) {
    let listed = described.snapshots.iter().filter_map(|one| Snapshot::from_message(one.clone()).ok());
    let ready = listed.filter(|one| one.state == SnapshotState::Ready && one.size_bytes <= volume.size_bytes);
    let mut all: BTreeMap<SnapshotId, Snapshot> =
        volume.snapshots.drain(..).map(|one| (one.id, one)).collect();
    all.extend(ready.filter(|one| one.epoch.is_some()).map(|one| (one.id, one)));
    volume.snapshots = all.into_values().collect();
    // A rollback is only restored if its snapshot is there.
    lineage::restore(volume, described);
}

/// Gives a volume from the disks what only the managers know of it.
fn continue_from(volume: &mut Volume, known: &Volume, has_new_voters: bool) {
    let has_same_epoch = volume.epoch <= known.epoch;
    volume.epoch = volume.epoch.max(known.epoch);
    if known.access != Access::Open {
        volume.access = known.access.clone();
    }
    volume.content = volume.content.max(known.content);
    volume.attachment.clone_from(&known.attachment);
    volume.run.clone_from(&known.run);
    volume.reservations.clone_from(&known.reservations);
    volume.rolled_back.clone_from(&known.rolled_back);
    volume.reached.clone_from(&known.reached);
    volume.growing_to_bytes = known.growing_to_bytes.filter(|bytes| *bytes > volume.size_bytes);
    volume.segments.extend(known.segments.iter().skip(volume.segments.len()).cloned());
    volume.recover();
    let mark = |volume: &Volume| volume.source.and_then(|source| source.mark);
    if volume.check_open_to_clients().is_err() || mark(volume).is_some_and(|new| mark(known) != Some(new)) {
        volume.shut_out();
    } else if has_new_voters || !has_same_epoch {
        volume.end_attachment();
    }
}
