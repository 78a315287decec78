//! Rebuilds the state from the inventories of the storage nodes' disks, when all managers are lost.
//!
//! Names and settings come from the catalog that heard of them last. Which replicas count follows from what they contain
//! (`segment`), so a catalog that is behind cannot lose a write. After a recovery, `adoption` does the same for
//! the volumes of which the disks know more than the state.

pub mod adoption;
mod lineage;
mod nodes;
mod segment;
mod volume;

pub(crate) use lineage::drop_needless;

use crate::format::Format;
use crate::recovery::Recovery;
use crate::state::{Counters, State};
use quoin_api::v1::{self, Catalog, FoundReplica, Inventory};
use quoin_types::{SnapshotId, VolumeId};
use segment::Found;
use std::collections::{BTreeMap, BTreeSet};

/// Catalogs are only written when they change, so the lost managers' revision may be far above theirs.
const REVISION_JUMP: u64 = 1 << 40;

/// An older inventory may be left over from a drill, and would make a replica look further behind than it is.
const INVENTORY_HOURS_MAX: u64 = 6;

/// Why no state can be built from some inventories.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unfit {
    /// They belong to several clusters.
    #[error("the disks of `{0}` and `{1}` belong to different clusters")]
    TwoClusters(String, String),
    /// A name or disk comes twice.
    #[error("there are two inventories of storage node `{0}`")]
    Twice(String),
    /// The other disks know that this one no longer counts (rule C2).
    #[error("the disk of `{0}` was replaced or removed from the cluster")]
    Retired(String),
    /// Its storage node may have run since.
    #[error("the inventory of `{0}` is more than {INVENTORY_HOURS_MAX} hours old")]
    Outdated(String),
    /// An inventory has a value that no version writes.
    #[error("the inventory of `{0}` makes no sense")]
    Invalid(String),
}

/// How much is left of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It has every acknowledged write.
    Whole,
    /// Its last writes may be only on missing disks.
    Doubtful,
    /// What it has written itself is there, but its source is not, at least in part. Reads of that fail or wait.
    LacksSource,
    /// Some segment has no copy at all. The volume is left out, and the rest of it stays on the disks.
    Incomplete,
}

/// A volume that was found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// Its name, or `recovered-ID` if that is unknown or belongs to a newer volume.
    pub name: String,
    /// Its size.
    pub size_bytes: u64,
    /// The fewest copies of any segment.
    pub copies: usize,
    /// How much is left of it.
    pub condition: Condition,
}

/// A state, and what an operator has to know before using it.
#[derive(Debug)]
pub struct Rebuilt {
    /// It has no managers until [`State::recover`] has been called.
    pub state: State,
    /// The storage nodes of the cluster that have no inventory.
    pub missing: Vec<String>,
    /// The volumes, by name.
    pub volumes: Vec<Finding>,
}

/// Builds a state from one inventory of each disk.
pub fn rebuild(inventories: &[Inventory], unix_ms: u64) -> Result<Rebuilt, Unfit> {
    let mut catalogs: Vec<&Catalog> = inventories.iter().filter_map(|disk| disk.catalog.as_ref()).collect();
    catalogs.sort_by_key(|catalog| catalog.revision);
    let roster = catalogs.last().and_then(|catalog| catalog.roster.as_ref());
    let described = newest_descriptions(&catalogs, 0);
    let deleted: BTreeSet<u64> = catalogs.iter().flat_map(|catalog| &catalog.deleted).copied().collect();

    let mut state = first_state(inventories, &catalogs);
    let (places, missing) = nodes::add_all(&mut state, inventories, roster)?;
    let oldest_ms = unix_ms.saturating_sub(INVENTORY_HOURS_MAX * 3_600_000);
    if let Some(old) = inventories.iter().find(|inventory| inventory.unix_ms < oldest_ms) {
        return Err(Unfit::Outdated(old.name.clone()));
    }
    let mut copies: BTreeMap<u64, Vec<Found<'_>>> = BTreeMap::new();
    for (inventory, (node, disk)) in inventories.iter().zip(places) {
        for replica in &inventory.replicas {
            copies.entry(replica.volume).or_default().push(Found { node, disk, replica });
        }
    }
    // Without a roster, nobody knows how many disks there were.
    let unseen = roster.map_or(usize::MAX, |_| missing.len());
    let living = described.values().filter(|volume| !deleted.contains(&volume.id));
    let needed: BTreeSet<SnapshotId> = living.flat_map(|volume| lineage::needs(volume)).collect();
    let mut volumes = Vec::new();
    let is_opened = |copies: &[Found<'_>]| copies.iter().any(|copy| copy.replica.promised_epoch > 0);
    let opened: Vec<u64> = copies.iter().filter(|(_, copies)| is_opened(copies)).map(|(id, _)| *id).collect();
    // The newest first: if two have the same name, the older one was deleted.
    for (id, copies) in copies.into_iter().rev() {
        let remains = volume::Remains::new(VolumeId(id), described.get(&id).copied(), copies);
        if deleted.contains(&id) {
            state.insert_volume(remains.tombstone());
        } else {
            volumes.push(remains.restore(&mut state, unseen, &needed));
        }
    }
    for found in volumes.iter_mut().filter(|found| found.condition != Condition::Incomplete) {
        if state.volume_named(&found.name).is_some_and(|volume| !state.is_whole(volume.source)) {
            found.condition = Condition::LacksSource;
        }
    }
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    state.events.unix_ms = unix_ms;
    state.record(
        "managers_rebuilt",
        "",
        format!("the managers' state was rebuilt from {} disks", inventories.len()),
    );
    // D1: a volume that is left out, on a missing disk or in no catalog may still need a snapshot.
    let is_known = |id: &u64| {
        deleted.contains(id) || (described.contains_key(id) && state.volumes().contains_key(&VolumeId(*id)))
    };
    if unseen == 0 && opened.iter().all(is_known) {
        drop_needless(&mut state);
    }
    Ok(Rebuilt { state, missing, volumes })
}

/// The newest description of each volume, among those from the revision `first` on.
fn newest_descriptions<'a>(catalogs: &[&'a Catalog], first: u64) -> BTreeMap<u64, &'a v1::Volume> {
    let mut all = Vec::from_iter(catalogs.iter().flat_map(|catalog| catalog.descriptions()));
    all.retain(|(revision, _)| *revision >= first);
    all.sort_by_key(|(revision, _)| *revision);
    all.into_iter().map(|(_, volume)| (volume.id, volume)).collect()
}

/// A state without nodes and volumes, whose numbers continue after all those on the disks.
fn first_state(inventories: &[Inventory], catalogs: &[&Catalog]) -> State {
    let highest = |of: fn(&FoundReplica) -> u64| {
        inventories.iter().flat_map(|disk| &disk.replicas).map(of).max().unwrap_or(0)
    };
    let deleted = catalogs.iter().flat_map(|catalog| &catalog.deleted).copied();
    let restores =
        catalogs.iter().flat_map(|catalog| catalog.descriptions()).flat_map(|(_, volume)| &volume.restores);
    let snapshot = highest(|replica| replica.snapshots.iter().copied().max().unwrap_or(0));
    let counters = Counters {
        volume: deleted.fold(highest(|replica| replica.volume), u64::max),
        replica: highest(|replica| replica.id),
        snapshot: restores.map(|restore| restore.id).fold(snapshot, u64::max),
        ..Counters::default()
    };
    // Replicas that are left out, or on missing disks, may be all there is of their volumes, and are never dropped.
    let unknown = Recovery {
        replicas_after: 0,
        replicas_to: counters.replica,
        epochs_from: highest(|replica| replica.promised_epoch),
        rank: inventories.iter().map(|disk| disk.history_rank).max().unwrap_or(0),
    };
    let revision = catalogs.last().map_or(0, |catalog| catalog.revision).saturating_add(REVISION_JUMP);
    State { format: Format::V5, revision, counters, recoveries: vec![unknown], ..State::default() }
}
