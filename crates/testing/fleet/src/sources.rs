//! What the model of a gateway does for snapshots and sources. Snapshots and trims take no time, and a fill takes as long
//! as a new copy.

use crate::keys::Keys;
use quoin_api::v1;
use quoin_types::{Moment, WrappedKey};
use std::time::Duration;

/// The work that a view has asked for.
#[derive(Default)]
pub(crate) struct Work {
    epoch: u64,
    /// The snapshots to take, with their sizes.
    taking: Vec<(u64, u64)>,
    /// The source to fill from, and since when.
    filling: Option<(v1::Source, Moment)>,
    trims: bool,
    /// The keys that the fill needs.
    keys: Vec<WrappedKey>,
}

impl Work {
    /// The work after another view.
    pub(crate) fn next(&self, volume: &v1::Volume, now: Moment) -> Self {
        let taking = volume.snapshots.iter().filter(|one| one.state() == v1::SnapshotState::Taking);
        let filling = volume.source.filter(|source| source.fill).map(|source| {
            let before = self
                .filling
                .filter(|(known, _)| known.snapshot == source.snapshot && self.epoch == volume.epoch);
            (source, before.map_or(now, |(_, since)| since))
        });
        let rekeying =
            volume.rekeying.iter().flat_map(|rekeying| [&volume.wrapped_key, &rekeying.source_key]);
        Self {
            epoch: volume.epoch,
            taking: taking.map(|one| (one.id, volume.size_bytes)).collect(),
            filling,
            trims: volume.retained && !volume.trimmed,
            keys: rekeying.filter_map(|key| WrappedKey::parse(key).ok()).collect(),
        }
    }

    /// Adds it to a report. Without a `fill_time`, fills stand still.
    pub(crate) fn report(
        &self,
        report: &mut v1::AttachmentReport,
        fill_time: Option<Duration>,
        keys: &Keys,
        now: Moment,
    ) {
        let lacks_key = !self.keys.iter().all(|key| keys.names.contains(key.name().as_str()));
        let fill_time = fill_time.filter(|_| !lacks_key);
        report.snapshots = self.taking.iter().map(|(id, _)| *id).collect();
        report.snapshot_bytes = self.taking.iter().copied().collect();
        report.trimmed = self.trims;
        report.fill = self.filling.map(|(source, since)| {
            let share =
                |time: Duration| (now.since(since).as_millis() * 100 / time.as_millis()).min(100) as u64;
            let done_bytes = fill_time.map_or(0, share);
            let detail = if fill_time.is_none() { "no room" } else { "" }.to_owned();
            v1::FillReport {
                source: Some(source),
                done_bytes,
                total_bytes: 100,
                durable: done_bytes == 100,
                detail,
                lacks_key,
            }
        });
    }
}
