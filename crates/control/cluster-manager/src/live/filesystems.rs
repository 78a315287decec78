//! The last measurement of the filesystem on each volume.

use super::Live;
use quoin_api::v1::FilesystemUsage;
use quoin_types::{Moment, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Kubelet has a filesystem measured every minute or two, for as long as it is mounted.
const KEPT_FOR: Duration = Duration::from_secs(10 * 60);

/// The times are the machine's and not the cluster's, because a pause of the leader must make a measurement older.
#[derive(Debug, Default)]
pub(super) struct Filesystems {
    measured: BTreeMap<VolumeId, (FilesystemUsage, Moment)>,
    tidied_at: Moment,
}

impl Live {
    pub(crate) fn record_filesystem(&mut self, volume: VolumeId, usage: FilesystemUsage, now: Moment) {
        let Filesystems { measured, tidied_at } = &mut self.filesystems;
        if now.since(*tidied_at) > KEPT_FOR {
            measured.retain(|_, (_, at)| now.since(*at) <= KEPT_FOR);
            *tidied_at = now;
        }
        measured.insert(volume, (usage, now));
    }

    /// A recent measurement, and when it arrived.
    pub(crate) fn filesystem(&self, volume: VolumeId) -> Option<(FilesystemUsage, Moment)> {
        self.filesystems
            .measured
            .get(&volume)
            .copied()
            .filter(|(_, at)| self.advanced_at.since(*at) <= KEPT_FOR)
    }
}
