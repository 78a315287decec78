//! Counts the damage and the I/O errors of a disk over its whole life. The managers keep the record, and judge it.
//!
//! One flaw is met many times: by each read, each lap of the scrub, and in each snapshot. So an extent counts once for
//! each kind of error, until the disk has no known damage left.

use super::Node;
use super::damage::Site;
use quoin_api::v1::DiskErrors;
use quoin_types::{ExtentIndex, ReplicaId};
use std::collections::BTreeSet;

/// The most extents that are remembered as counted, for each kind.
const REMEMBERED_MAX: usize = 32_768;

#[derive(Debug, Default)]
struct Counted(BTreeSet<(ReplicaId, ExtentIndex)>);

impl Counted {
    /// Returns whether the extent is new.
    fn insert(&mut self, site: Site) -> bool {
        if self.0.len() >= REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.insert((site.replica, site.extent))
    }
}

#[derive(Debug, Default)]
pub(super) struct ErrorCount {
    /// What earlier processes have counted, according to the disk and to the managers. Either may lag.
    on_disk: DiskErrors,
    with_managers: DiskErrors,
    /// What this process has counted.
    own: DiskErrors,
    damaged: Counted,
    unreadable: Counted,
}

impl ErrorCount {
    /// A process that a failure of its disk has ended could not save that error.
    pub(super) fn new(had_failed: bool) -> Self {
        Self { on_disk: DiskErrors { io_errors: had_failed.into(), damaged_extents: 0 }, ..Self::default() }
    }

    pub(super) fn resume(&mut self, saved: DiskErrors) {
        self.on_disk = self.on_disk.plus(saved);
    }

    pub(super) fn damaged(&mut self, site: Site) {
        self.own.damaged_extents += u64::from(self.damaged.insert(site));
    }

    /// A read of these extents has failed.
    pub(super) fn unreadable(&mut self, sites: impl IntoIterator<Item = Site>) {
        let known = sites.into_iter().filter(|site| !self.unreadable.insert(*site)).count();
        self.own.io_errors += u64::from(known == 0);
    }

    /// An earlier process has counted this extent. This one may have found it again as it opened the disk.
    pub(super) fn recall(&mut self, site: Site) {
        let is_first_mention = self.unreadable.insert(site);
        if !self.damaged.insert(site) && is_first_mention {
            self.own.damaged_extents = self.own.damaged_extents.saturating_sub(1);
        }
    }

    /// The disk has no known damage, so any further error is a new one.
    pub(super) fn all_is_whole(&mut self) {
        self.damaged.0.clear();
        self.unreadable.0.clear();
    }
}

impl Node {
    /// The disk's errors since it was formatted.
    pub fn disk_errors(&self) -> DiskErrors {
        self.errors.on_disk.at_least(self.errors.with_managers).plus(self.errors.own)
    }

    /// Counts on from what the managers have answered to this start's first registration.
    pub fn resume_disk_errors(&mut self, known: Option<DiskErrors>) {
        self.errors.with_managers = known.unwrap_or_default();
    }

    /// The device has failed a read of these extents.
    pub(super) fn device_failed_read(&mut self, sites: impl IntoIterator<Item = Site>) {
        self.disk_watch.read_failed();
        self.errors.unreadable(sites);
    }
}
