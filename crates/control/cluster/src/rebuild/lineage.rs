//! Restores what a catalog says about a volume's source and about the needs of its snapshots (rule D3).

use crate::codec::Codec;
use crate::lineage::{Retained, Rollback, Source};
use crate::restores::Restore;
use crate::state::State;
use crate::volume::{Snapshot, Volume};
use quoin_api::v1;
use quoin_types::SnapshotId;
use std::collections::BTreeSet;

/// The snapshots that a volume needs.
pub(super) fn needs(described: &v1::Volume) -> impl Iterator<Item = SnapshotId> {
    let sources = described.snapshots.iter().filter_map(|snapshot| snapshot.source).chain(described.source);
    let to = described.rollback.as_ref().map(|rollback| rollback.to);
    sources.flat_map(|source| [source.snapshot, source.mark]).chain(to).map(SnapshotId)
}

/// Adds the volume's own part. Its snapshots must be restored already.
pub(super) fn restore(volume: &mut Volume, described: &v1::Volume) {
    volume.source = described.source.and_then(|source| Source::from_message(source).ok());
    volume.rekeying = described.rekeying.clone().and_then(|rekeying| Codec::from_message(rekeying).ok());
    let restores = described.restores.iter().cloned();
    volume.restores = restores.filter_map(|restore| Restore::from_message(restore).ok()).collect();
    // K3: it could only take a snapshot once it had copied everything.
    if volume.rekeying.is_some() && !volume.snapshots.is_empty() {
        volume.end_source();
    }
    // The lost managers may have finished it. Taking the step again loses nothing, because a new mark keeps what is
    // there, but leaving it out could serve a mixture of two moments.
    let rollback = described.rollback.clone().and_then(|rollback| Rollback::from_message(rollback).ok());
    volume.rollback = rollback.filter(|rollback| {
        volume.restore(rollback.to).is_some() || volume.snapshot(rollback.to).is_some_and(|to| !to.incomplete)
    });
    let bin = described.bin.and_then(|bin| Codec::from_message(bin).ok());
    volume.retained = Retained::of(described.retained, described.trimmed, bin);
    // B6: otherwise clients could write at both sites. A standby that cannot be understood at least stays closed.
    volume.demotion = described.demotion.clone().map(|one| Codec::from_message(one).unwrap_or_default());
    match described.standby.clone().map(Codec::from_message) {
        Some(Ok(standby)) => volume.standby = Some(standby),
        Some(Err(_)) => volume.demotion = Some(Default::default()),
        None => {}
    }
    volume.import = described.import;
    volume.ancestors.clone_from(&described.ancestors);
    volume.dismissed_notices.clone_from(&described.dismissed_notices);
}

/// Drops the snapshots that are newer than the description, and may have been taken while a rollback or restore was being
/// filled. On the disks, the incomplete mark of another rollback (rules F5, F8) looks like a snapshot that followed the
/// fill. Only a volume that needs it proves that it is one.
pub(super) fn drop_possible_mixtures(
    volume: &mut Volume,
    described: &v1::Volume,
    needed: &BTreeSet<SnapshotId>,
) {
    let mut may_be_filling =
        described.source.is_some_and(|source| source.mark != 0 || is_backup(described, &source));
    volume.snapshots.retain(|Snapshot { id, .. }| {
        let is_known = described.snapshots.iter().any(|known| known.id == id.0);
        let stays = !may_be_filling || is_known || needed.contains(id);
        // The first snapshot after a rollback has begun is its mark.
        may_be_filling |= described.rollback.as_ref().is_some_and(|rollback| id.0 > rollback.id);
        stays
    });
}

fn is_backup(described: &v1::Volume, source: &v1::Source) -> bool {
    described.restores.iter().any(|one| one.id == source.snapshot)
}

/// The source of a whole snapshot that is newer than the description: any rollback had been filled by then (rule F5), and
/// so had a clone with a new data key (rule K3) and a restore (rule F8).
pub(super) fn later_source(described: &v1::Volume) -> Option<Source> {
    let source = match described
        .source
        .filter(|source| described.rekeying.is_none() && !is_backup(described, source))?
    {
        clone if clone.mark == 0 => clone,
        rollback => described.snapshots.iter().find(|snapshot| snapshot.id == rollback.snapshot)?.source?,
    };
    Source::from_message(v1::Source { fill: false, ..source }).ok()
}

/// Whether a snapshot is kept although a part of it is lost, because somebody may have no other copy of the rest.
pub(super) fn keep_remains(snapshot: &mut Snapshot, is_a_source: bool) -> bool {
    snapshot.incomplete = true;
    snapshot.hide();
    is_a_source || !snapshot.holds.is_empty()
}

/// Removes the hidden snapshots whose last need was not restored, because a newer catalog knew that it had ended. No
/// command would ever end it again.
pub(crate) fn drop_needless(state: &mut State) {
    let all = state.volumes().values().flat_map(|volume| volume.snapshots.iter().map(|one| (volume.id, one)));
    let needless = all.filter(|(_, one)| one.hidden && !state.is_needed(one));
    let needless: Vec<_> = needless.map(|(volume, one)| (volume, one.id)).collect();
    state.index.released.extend(needless);
    state.drop_released();
}
