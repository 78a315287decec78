//! Combines restores with what movers report: which movers serve them, and what people are told about that.

use super::lineage::forget_source;
use super::{View, cluster_id};
use crate::live::MoverReport;
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::backups::Job;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::AttemptResult;
use quoin_cluster::restores::Restore;
use quoin_types::limits::SEGMENT_BYTES_MAX;
use quoin_types::{NodeId, ReplicaId};

/// How many movers a location names. Readers use the first, and the others only while that one fails.
const MOVERS_NAMED: usize = 3;
/// How many movers try again to write a pin that the repository has refused.
const MOVERS_TRIED: usize = 3;

/// The backups that a mover may be asked for.
pub(crate) fn orders(view: View<'_>, mover: &MoverReport) -> Vec<v1::RestoreOrder> {
    let state = view.state;
    let order = |(volume, restore): (&Volume, &Restore)| v1::RestoreOrder {
        id: restore.id.0,
        backup: restore.backup.to_message(),
        cluster_id: cluster_id(state),
        volume_id: volume.id.0,
        mark: volume
            .source
            .filter(|source| source.snapshot == restore.id)
            .and_then(|one| one.mark)
            .to_message(),
        // B7: with damage, the copies no longer equal the base, and the mover has to find out where.
        base: restore
            .base
            .filter(|_| !view.has_damage(volume))
            .and_then(|base| volume.restore(base)?.backup.id)
            .to_message(),
    };
    state.restores().filter(|(_, restore)| mover.has_open(restore.backup.repository_id)).map(order).collect()
}

impl View<'_> {
    /// Turns a refused pin into a failed attempt while another mover has not tried. It may have other credentials.
    pub(crate) fn try_another_mover(&self, job: &Job, result: &AttemptResult) -> Option<AttemptResult> {
        let found = result.pinned.as_ref().filter(|found| !found.pin_refusal.is_empty())?;
        let able = self.live.online_movers().filter(|(_, mover)| mover.has_open(job.repository_id)).count();
        // The first attempt goes to any of them, and only the later ones take turns.
        let has_turns_left = able > 1 && (job.failures as usize) < able.min(MOVERS_TRIED);
        has_turns_left.then(|| AttemptResult::failed(found.pin_refusal.clone(), ""))
    }

    /// The movers that can serve a restore, best first. Each restore has its own order, which spreads the work.
    pub(super) fn movers_for(&self, restore: &Restore) -> Vec<(NodeId, &MoverReport)> {
        let mut all: Vec<&MoverReport> = self.live.online_movers().map(|(_, mover)| mover).collect();
        // A gateway keeps a session for each number, so a mover that was restarted should get the one that it had.
        all.sort_by_key(|mover| (&mover.address, std::cmp::Reverse(mover.at)));
        all.dedup_by_key(|mover| mover.address.clone());
        let numbered = (0..).map(NodeId::of_mover).zip(all);
        let mut able: Vec<_> =
            numbered.filter(|(_, mover)| mover.has_open(restore.backup.repository_id)).collect();
        let first = restore.id.0.checked_rem(able.len() as u64).unwrap_or(0);
        able.rotate_left(first as usize);
        able.sort_by_key(|(_, mover)| {
            mover.restore_troubles.get(&restore.id).is_some_and(|one| !one.is_damage)
        });
        able
    }

    /// Where a restore's backup can be read. Without a mover it has no copies, so that readers wait.
    pub(crate) fn locate_restore(&self, volume: &Volume, restore: &Restore) -> v1::Location {
        let mut movers = self.movers_for(restore);
        movers.truncate(MOVERS_NAMED);
        // Beyond its end, a backup differs from a larger mark wherever that has data.
        let source = volume.source.filter(|source| source.snapshot == restore.id);
        let size_bytes = source.map_or(0, |source| source.mark_bytes).max(restore.size_bytes);
        let copies = |segment: u64| {
            let copy = |(node, _): &(NodeId, &MoverReport)| v1::LocatedReplica {
                replica: ReplicaId::at_mover(*node, segment as u16).0,
                node: node.0,
            };
            v1::SegmentCopies { replicas: movers.iter().map(copy).collect() }
        };
        let level = v1::SnapshotLevel {
            volume: volume.id.0,
            snapshot: restore.id.0,
            size_bytes,
            segment_bytes: SEGMENT_BYTES_MAX,
            segments: (0..size_bytes.div_ceil(SEGMENT_BYTES_MAX)).map(copies).collect(),
        };
        let address = |(node, mover): &(NodeId, &MoverReport)| v1::NodeAddress {
            node: node.0,
            name: mover.name.clone(),
            data_address: mover.address.clone(),
        };
        let mark = source.and_then(|source| {
            Some(v1::EarlierSnapshot {
                id: source.mark?.0,
                name: String::new(),
                size_bytes: source.mark_bytes,
            })
        });
        let key = volume.rekeying.as_ref().map_or(&volume.settings.wrapped_key, |one| &one.source_key);
        v1::Location {
            cluster_id: cluster_id(self.state),
            revision: self.state.revision(),
            levels: vec![level],
            nodes: movers.iter().map(address).collect(),
            earlier: mark.into_iter().collect(),
            wrapped_key: key.to_message(),
            grant: Vec::new(),
        }
    }

    /// Why some of a restore's backup cannot be read, in words.
    pub(crate) fn restore_trouble(&self, volume: &Volume, restore: &Restore) -> Option<Remark> {
        const WAITS: &str = "what is not restored yet has to wait";
        let (movers, backup) = (self.movers_for(restore), &restore.backup);
        let Some((_, best)) = movers.first() else {
            let text = format!("no mover that is online can reach repository {}: {WAITS}", backup.repository);
            return (!self.live.is_leader_new()).then(|| text.into());
        };
        let v1::RestoreTrouble { trouble, is_damage, .. } = best.restore_troubles.get(&restore.id)?;
        Some(match is_damage {
            false => format!("mover {} cannot serve {backup} ({trouble}): {WAITS}", best.name).into(),
            true if volume.is_temporary() => format!("a part of {backup} is lost ({trouble})").into(),
            true => forget_source(
                volume,
                &format!(
                    "a part of {backup} is lost ({trouble}), so reading it fails; once `quoin volume show {name}` says that \
                     only that is left, ",
                    name = volume.name
                ),
            ),
        })
    }
}
