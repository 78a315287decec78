//! Converts between the cluster managers' messages and the types of the core.

mod encryption;
mod iscsi;
mod source;

pub use encryption::{key_order, wrapped_keys};
pub use iscsi::{hand_overs, identity, reservations, set_reservations};

use crate::core::{
    ComparisonOrder, ComparisonReport, FreezeView, GroupOrder, Pause, Published, Reached, ReplicaStatus,
    SegmentStatus, SizedSnapshot, View, ViewedVolume, VolumeReport, VolumeSpec,
};
use quoin_api::v1;
use quoin_replication::writer::{VoterConfig, VoterHealth};
use quoin_types::collections::HashMap;
use quoin_types::limits::MEMBERS_MAX;
use quoin_types::{
    Epoch, Generation, InstanceId, NodeId, Purpose, ReplicaId, ReplicaRole, Seq, SnapshotId, VolumeId,
};
use quoin_wire::Point;

/// With the value `false`, this label keeps a volume's filesystem from being frozen.
const FREEZE_LABEL: &str = "quoin.io/freeze";

/// The description of a volume. `None` if the message is invalid.
pub fn spec(volume: &v1::Volume, nodes: &[v1::NodeAddress]) -> Option<VolumeSpec> {
    let nodes: HashMap<u64, &v1::NodeAddress> = nodes.iter().map(|node| (node.node, node)).collect();
    let member = |replica: &v1::Replica| {
        let node = nodes.get(&replica.node)?;
        Some(VoterConfig {
            node: NodeId(replica.node),
            name: node.name.clone(),
            address: node.data_address.clone(),
            replica: ReplicaId(replica.id),
            role: role(replica.role()),
        })
    };
    let segments: Option<Vec<_>> = volume
        .segments
        .iter()
        .map(|segment| {
            let members: Option<Vec<VoterConfig>> = segment.replicas.iter().map(member).collect();
            let members = members.filter(|members| (1..=MEMBERS_MAX).contains(&members.len()))?;
            Some((Generation(segment.generation), members))
        })
        .collect();
    let (segments, encryption) = (segments?, encryption::encryption(volume).ok()?);
    let fits = volume.segment_bytes > 0
        && volume.segment_bytes.is_multiple_of(quoin_types::EXTENT_BYTES)
        && volume.size_bytes <= volume.segment_bytes.checked_mul(segments.len() as u64)?;
    fits.then(|| VolumeSpec {
        id: VolumeId(volume.id),
        size_bytes: volume.size_bytes,
        segment_bytes: volume.segment_bytes,
        durability: volume.durability().or_default(),
        limits: volume.io_limits(),
        segments,
        snapshots: volume.snapshots.iter().map(snapshot).collect(),
        source: source::source(volume),
        trim: source::wants_trim(volume),
        encryption,
        reached: volume.reached.iter().map(|(index, it)| (*index, reached(it))).collect(),
        comparison: volume.comparison.as_ref().filter(|it| it.running).map(|it| ComparisonOrder {
            id: it.id,
            checks_data: it.checks_data,
            disputed: it.undecided.iter().map(|extent| extent.offset).collect(),
        }),
    })
}

fn reached(message: &v1::Reached) -> Reached {
    Reached {
        point: Point { epoch: Epoch(message.epoch), seq: Seq(message.seq) },
        is_missing: message.missing,
    }
}

fn snapshot(snapshot: &v1::Snapshot) -> SizedSnapshot {
    SizedSnapshot { id: SnapshotId(snapshot.id), size_bytes: snapshot.size_bytes }
}

/// The epoch since which an attachment is unbroken; its own if the managers do not say.
pub fn unbroken_since(attachment: &v1::Attachment) -> Epoch {
    let known = Some(attachment.unbroken_since).filter(|since| (1..=attachment.epoch).contains(since));
    Epoch(known.unwrap_or(attachment.epoch))
}

fn role(role: v1::ReplicaRole) -> ReplicaRole {
    match role {
        v1::ReplicaRole::Unspecified | v1::ReplicaRole::Voter => ReplicaRole::Voter,
        v1::ReplicaRole::Learner => ReplicaRole::Learner,
        v1::ReplicaRole::Incoming => ReplicaRole::Incoming,
        v1::ReplicaRole::Outgoing => ReplicaRole::Outgoing,
    }
}

/// The managers' view of this gateway's volumes. Invalid parts are left out.
pub fn view(view: &v1::GatewayView, gateway: &str) -> View {
    let volume = |volume: &v1::Volume| {
        let attachment = volume.attachment.as_ref()?;
        let is_taking = |snapshot: &&v1::Snapshot| {
            snapshot.state() == v1::SnapshotState::Taking && snapshot.epoch == attachment.epoch
        };
        Some(ViewedVolume {
            spec: spec(volume, &view.nodes)?,
            epoch: Epoch(attachment.epoch),
            instance: InstanceId::from_slice(&attachment.instance)?,
            purpose: if attachment.steward { Purpose::Steward } else { Purpose::Clients },
            lossy: attachment.lossy,
            freeze: freeze_view(volume),
            grouped: volume.snapshots.iter().filter(is_taking).filter_map(group_order).collect(),
            taking: volume
                .snapshots
                .iter()
                .filter(is_taking)
                .map(|snapshot| SnapshotId(snapshot.id))
                .collect(),
        })
    };
    View {
        revision: view.revision,
        volumes: view.volumes.iter().filter_map(volume).collect(),
        published: view.published.iter().filter_map(|volume| published(volume, gateway)).collect(),
        nodes: view.nodes.iter().map(|node| (NodeId(node.node), node.data_address.clone())).collect(),
    }
}

fn published(volume: &v1::Volume, gateway: &str) -> Option<Published> {
    let yielding = volume.attachment.as_ref().filter(|_| !volume.successor.is_empty());
    volume.is_published_to(gateway).then(|| Published {
        id: VolumeId(volume.id),
        size_bytes: volume.size_bytes,
        run_since: Epoch(volume.run_since(gateway)),
        yielding: yielding.map(|turn| Epoch(turn.epoch)),
    })
}

fn freeze_view(volume: &v1::Volume) -> FreezeView {
    let taking = || volume.snapshots.iter().filter(|one| one.state() == v1::SnapshotState::Taking);
    let waiting =
        taking().filter(|one| one.group.is_some_and(|group| group.stage() == v1::GroupStage::Waiting));
    FreezeView {
        is_off: volume.labels.get(FREEZE_LABEL).is_some_and(|value| value == "false"),
        is_hurried: taking().any(|one| !one.for_clone.is_empty()),
        waiting: waiting.map(|one| SnapshotId(one.id)).collect(),
    }
}

fn group_order(snapshot: &v1::Snapshot) -> Option<(SnapshotId, GroupOrder)> {
    let is_released = snapshot.group?.stage() == v1::GroupStage::Released;
    Some((SnapshotId(snapshot.id), if is_released { GroupOrder::Release } else { GroupOrder::Pause }))
}

/// The report on an attachment, without its clients.
pub fn attachment_report(report: &VolumeReport) -> v1::AttachmentReport {
    v1::AttachmentReport {
        volume: report.volume.0,
        epoch: report.epoch.0,
        lossy: report.lossy,
        held_back_ms: report.held_back.map_or(0, |held| held.time.as_millis() as u64),
        at_limit: report.held_back.is_some_and(|held| held.lately),
        available: report.available,
        waiting_ms: report.waiting.as_millis() as u64,
        exclusive: report.exclusive,
        detail: report.detail.clone(),
        replicas: report.replicas.iter().map(replica_report).collect(),
        segments: (0..).zip(&report.segments).map(segment_report).collect(),
        snapshots: report.snapshots.iter().map(|taken| taken.id.0).collect(),
        unchanged_since: report.unchanged_since.unwrap_or_default().0,
        snapshot_bytes: report.snapshots.iter().map(|taken| (taken.id.0, taken.size_bytes)).collect(),
        pauses: report.pauses.iter().map(|(id, one)| (id.0, pause(*one).into())).collect(),
        delays_snapshots: report.delays_snapshots,
        may_freeze: report.freeze.is_offered,
        prepared: report.freeze.prepared.iter().map(|id| id.0).collect(),
        freezes: report.freeze.outcomes.iter().map(|(id, one)| (id.0, i32::from(*one))).collect(),
        fill: report.fill.as_ref().map(source::fill_report),
        trimmed: report.trimmed,
        reached: report.reached.iter().map(|(index, it)| (*index, reached_report(it))).collect(),
        comparison: report.comparison.as_ref().map(comparison_report),
        ..v1::AttachmentReport::default()
    }
}

fn reached_report(Reached { point, is_missing }: &Reached) -> v1::Reached {
    v1::Reached { epoch: point.epoch.0, seq: point.seq.0, missing: *is_missing }
}

fn comparison_report(report: &ComparisonReport) -> v1::Comparison {
    let undecided = |(view, offset): &(Option<SnapshotId>, u64)| v1::UndecidedExtent {
        offset: *offset,
        snapshot: view.unwrap_or_default().0,
    };
    v1::Comparison {
        id: report.order.id,
        running: report.segment.is_some(),
        checks_data: report.order.checks_data,
        permille: report.permille,
        ended_unix_ms: 0,
        partial: report.is_partial,
        damaged_extents: report.damaged,
        wrong_extents: report.wrong,
        undecided: report.undecided.iter().map(undecided).collect(),
    }
}

fn pause(pause: Pause) -> v1::Pause {
    match pause {
        Pause::Waiting(_) => v1::Pause::Waiting,
        Pause::Waited => v1::Pause::Waited,
        Pause::GaveUp => v1::Pause::GaveUp,
    }
}

fn segment_report((index, status): (u32, &SegmentStatus)) -> v1::SegmentReport {
    v1::SegmentReport { index, generation: status.generation.0, settled: status.settled }
}

fn replica_report(status: &ReplicaStatus) -> v1::ReplicaReport {
    let (replica, whole) = (status.replica.0, status.whole);
    let mut report = v1::ReplicaReport { replica, whole, ..v1::ReplicaReport::default() };
    match &status.health {
        VoterHealth::InSync => report.set_health(v1::ReplicaHealth::InSync),
        VoterHealth::CatchingUp { done_bytes, total_bytes, bytes_per_second, obstacle } => {
            report.set_health(v1::ReplicaHealth::CatchingUp);
            report.resync_done_bytes = *done_bytes;
            report.resync_total_bytes = *total_bytes;
            report.resync_bytes_per_second = *bytes_per_second;
            report.detail = obstacle.as_ref().map(ToString::to_string).unwrap_or_default();
        }
        // Not as failed: it has lost nothing, and a new copy on the same disk would be no better.
        VoterHealth::Unusable(fault) => {
            report.set_health(v1::ReplicaHealth::Missing);
            report.detail = fault.to_string();
        }
        VoterHealth::Missing => report.set_health(v1::ReplicaHealth::Missing),
        VoterHealth::Failed(reason) => {
            report.set_health(v1::ReplicaHealth::Failed);
            report.detail.clone_from(reason);
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attachment_is_unbroken_since_its_own_epoch_by_default() {
        let since = |told| {
            let attachment = v1::Attachment { epoch: 5, unbroken_since: told, ..v1::Attachment::default() };
            unbroken_since(&attachment).0
        };
        assert_eq!([0, 1, 3, 5, 6].map(since), [5, 1, 3, 5, 5]);
    }
}
