//! Gets volumes out of the disks of stopped storage nodes, without managers.
//!
//! [`Disks`] lists what they have, by their catalogs. A [`Plan`] chooses the copies of a volume and of its sources, and
//! a [`Reader`] reads them. Whatever they cannot supply is reported as lost, and never taken for zeros.

mod plan;
mod reader;

pub use plan::{Plan, Unexportable};
pub use reader::{Lost, Reader};

use quoin_api::v1::{self, Catalog, FoundReplica};
use quoin_store::StoppedDisk;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Why some disks cannot be read together. The number is a disk's place in their list.
#[derive(Debug, thiserror::Error)]
pub enum Unfit {
    /// It is not from the same cluster as the first.
    #[error("it belongs to another cluster")]
    OtherCluster(usize),
    /// An earlier one has the same id.
    #[error("it is a copy of another of these disks")]
    Twice(usize),
    /// The state of one of its copies cannot be read.
    #[error("{1}")]
    Damaged(usize, quoin_store::Error),
}

/// A copy of a segment, and the disk that it is on.
struct Copy {
    disk: usize,
    replica: FoundReplica,
}

impl Copy {
    /// Whether it has a state that its segment once had. One that was never opened may have missed everything.
    fn is_complete(&self) -> bool {
        !self.replica.mixed && self.replica.epoch > 0
    }

    fn point(&self) -> (u64, u64) {
        (self.replica.epoch, self.replica.seq)
    }
}

/// What the disks have of a volume.
pub struct Found {
    /// The newest description. If no catalog has one, it only has a name and a size.
    pub volume: v1::Volume,
    is_described: bool,
    /// By segment, the best first.
    copies: BTreeMap<u32, Vec<Copy>>,
}

impl Found {
    fn new(id: u64, described: Option<&v1::Volume>, mut copies: BTreeMap<u32, Vec<Copy>>) -> Self {
        copies
            .values_mut()
            .for_each(|all| all.sort_by_key(|copy| Reverse((copy.is_complete(), copy.point()))));
        let segment_bytes =
            copies.values().flatten().map(|copy| copy.replica.segment_bytes).max().unwrap_or(1);
        let described = described.filter(|volume| volume.segment_bytes == segment_bytes);
        let unknown = || v1::Volume { id, name: spare_name(id), segment_bytes, ..v1::Volume::default() };
        let mut volume = described.cloned().unwrap_or_else(unknown);
        // The volume may have grown since its node last heard from the managers.
        let opened = copies.iter().rfind(|(_, all)| all.iter().any(|copy| copy.replica.promised_epoch > 0));
        let start = opened.map_or(0, |(index, _)| u64::from(*index).saturating_mul(segment_bytes));
        if start >= volume.size_bytes {
            volume.size_bytes = start.saturating_add(segment_bytes);
        }
        Self { volume, is_described: described.is_some(), copies }
    }

    /// The snapshots that people can name.
    pub fn snapshots(&self) -> impl Iterator<Item = &v1::Snapshot> {
        self.volume.snapshots.iter().filter(|one| one.state() == v1::SnapshotState::Ready && !one.hidden)
    }
}

/// The name that `quoin manager rebuild` gives such a volume, too.
fn spare_name(id: u64) -> String {
    format!("recovered-{id}")
}

/// Stopped disks of one cluster.
pub struct Disks {
    disks: Vec<StoppedDisk>,
    volumes: BTreeMap<u64, Found>,
    /// The storage nodes whose disks are not among these; `None` without a catalog.
    unseen: Option<Vec<String>>,
}

impl Disks {
    /// Puts the disks together. Each comes with its catalog, if that can be read.
    ///
    /// # Errors
    /// They do not belong together.
    pub fn new(all: Vec<(StoppedDisk, Option<Catalog>)>) -> Result<Self, Unfit> {
        let (disks, catalogs): (Vec<StoppedDisk>, Vec<Option<Catalog>>) = all.into_iter().unzip();
        let mut seen = BTreeSet::new();
        let mut copies = BTreeMap::<u64, BTreeMap<u32, Vec<Copy>>>::new();
        for (index, disk) in disks.iter().enumerate() {
            if disk.identity().cluster != disks[0].identity().cluster {
                return Err(Unfit::OtherCluster(index));
            }
            if !seen.insert(disk.identity().disk.0.to_vec()) {
                return Err(Unfit::Twice(index));
            }
            for stored in disk.replicas() {
                let replica =
                    crate::inventory::found(&stored).map_err(|error| Unfit::Damaged(index, error))?;
                let segment = copies.entry(replica.volume).or_default().entry(replica.segment).or_default();
                segment.push(Copy { disk: index, replica });
            }
        }
        let mut descriptions = Vec::from_iter(catalogs.iter().flatten().flat_map(Catalog::descriptions));
        descriptions.sort_by_key(|(revision, _)| *revision);
        let described = BTreeMap::from_iter(descriptions.into_iter().map(|(_, volume)| (volume.id, volume)));
        let (mut volumes, mut names) = (BTreeMap::new(), BTreeSet::new());
        // The newest first: if two have the same name, the older one was deleted.
        for (id, copies) in copies.into_iter().rev() {
            let mut found = Found::new(id, described.get(&id).copied(), copies);
            if !names.insert(found.volume.name.clone()) {
                found.volume.name = spare_name(id);
            }
            volumes.insert(id, found);
        }
        let newest = catalogs.iter().flatten().max_by_key(|catalog| catalog.revision);
        let unseen = newest.and_then(|catalog| catalog.roster.as_ref()).map(|roster| {
            roster
                .nodes
                .iter()
                .filter(|node| !seen.contains(&node.disk))
                .map(|node| node.name.clone())
                .collect()
        });
        Ok(Self { disks, volumes, unseen })
    }

    /// The volumes that have a copy here, by id.
    pub fn volumes(&self) -> impl Iterator<Item = &Found> {
        self.volumes.values()
    }

    /// The cluster's other storage nodes.
    pub fn unseen(&self) -> &[String] {
        self.unseen.as_deref().unwrap_or_default()
    }
}
