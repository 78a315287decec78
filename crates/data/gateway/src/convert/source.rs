//! A volume's source, and the report on its fill.

use crate::core::{FillReport, SizedSnapshot, SnapshotRef, SourceSpec};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};

pub(super) fn source(volume: &v1::Volume) -> Option<SourceSpec> {
    let source = volume.source?;
    let mark = SizedSnapshot { id: SnapshotId(source.mark), size_bytes: source.mark_bytes };
    Some(SourceSpec {
        snapshot: SnapshotRef { volume: VolumeId(source.volume), snapshot: SnapshotId(source.snapshot) },
        size_bytes: source.size_bytes,
        mark: (source.mark != 0).then_some(mark),
        fill: source.fill,
        is_backup: volume.restoring().is_some(),
    })
}

/// Whether a steward is to trim the volume. A snapshot that is still being taken must not lose its data to that.
pub(super) fn wants_trim(volume: &v1::Volume) -> bool {
    let is_taking = volume.snapshots.iter().any(|snapshot| snapshot.state() == v1::SnapshotState::Taking);
    volume.retained && !volume.trimmed && !is_taking
}

pub(super) fn fill_report(report: &FillReport) -> v1::FillReport {
    let FillReport { source, done_bytes, total_bytes, durable, detail, lacks_key } = *report;
    let source = v1::Source {
        volume: source.snapshot.volume.0,
        snapshot: source.snapshot.snapshot.0,
        mark: source.mark.map_or(0, |mark| mark.id.0),
        ..v1::Source::default()
    };
    v1::FillReport {
        source: Some(source),
        done_bytes,
        total_bytes,
        durable,
        detail: detail.to_owned(),
        lacks_key,
    }
}
