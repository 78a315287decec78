//! Snapshots of the state.

use super::{
    CodecError, access, cluster, disk, durability, health, history, instance_bytes, manager, node,
    optional_instance, placement, random_16, segment, snapshot,
};
use crate::access::Access;
use crate::command::{Outcome, Previous, RequestId};
use crate::events::{Event, Events};
use crate::health::{Absence, ClusterTime, Health};
use crate::index::Index;
use crate::managers::Format;
use crate::naming::Naming;
use crate::node::{Absences, Node};
use crate::recovery::Recovery;
use crate::requests::AnsweredRequests;
use crate::state::{Counters, State};
use crate::volume::{Attachment, Run, Volume};
use prost::Message as _;
use quoin_api::v1;
use quoin_types::{Epoch, GatewayId, NodeId, SnapshotId, VolumeId};
use std::time::Duration;

pub use super::segment::replica_state;

/// The newest format; snapshots with a higher one are refused. Each is written in its state's own format, 4 or later.
pub const FORMAT: u32 = Format::NEWEST as u32;

pub(crate) fn to_message(state: &State) -> v1::StateSnapshot {
    let managers = state.managers.iter();
    let in_head = state.volumes.values().filter(|_| state.format < Format::V5);
    v1::StateSnapshot {
        format: state.format(),
        revision: state.revision,
        cluster_id: state.cluster_id.map(|id| id.0.to_vec()).unwrap_or_default(),
        next_volume: state.counters.volume,
        next_replica: state.counters.replica,
        next_node: state.counters.node,
        next_snapshot: state.counters.snapshot,
        managers: managers.map(|(id, known)| manager::to_message(*id, known)).collect(),
        nodes: state.nodes.values().map(node_to_message).collect(),
        records: Vec::new(),
        volumes: in_head.map(|volume| volume_to_message(volume, state.format)).collect(),
        retired_disks: state
            .retired_disks
            .iter()
            .map(|(disk, node)| v1::RetiredDisk { disk: disk.0.to_vec(), node: node.0 })
            .collect(),
        answered: state.answered.iter().map(answered_to_message).collect(),
        cluster_time_ms: state.time.as_millis(),
        history: state.history.map(|id| id.0.to_vec()).unwrap_or_default(),
        next_manager: state.counters.manager,
        recoveries: state.recoveries.iter().map(recovery_to_message).collect(),
        events: state.events.kept.iter().map(event_to_message).collect(),
        last_event: state.events.last,
        quotas: state.quotas.iter().map(quota_to_message).collect(),
        overcommit_percent: state.overcommit_percent,
        naming: state.naming.to_message(),
    }
}

impl Volume {
    /// The volume's record. Protobuf merges messages that follow each other, so it is a snapshot with nothing else.
    pub fn encode(&self) -> Vec<u8> {
        let records = vec![volume_to_message(self, Format::V5).encode_to_vec()];
        v1::StateSnapshot { records, ..v1::StateSnapshot::default() }.encode_to_vec()
    }
}

pub(crate) fn from_bytes(bytes: &[u8]) -> Result<State, CodecError> {
    let message = v1::StateSnapshot::decode(bytes)?;
    let format = Format::numbered(message.format).ok_or(CodecError::Unknown("format of the snapshot"))?;
    let history = if message.history.is_empty() { None } else { Some(history(&message.history)?) };
    let mut state = State {
        format,
        history,
        revision: message.revision,
        cluster_id: if message.cluster_id.is_empty() { None } else { Some(cluster(&message.cluster_id)?) },
        counters: Counters {
            volume: message.next_volume,
            replica: message.next_replica,
            node: message.next_node,
            snapshot: message.next_snapshot,
            manager: message.next_manager,
        },
        time: ClusterTime::from_millis(message.cluster_time_ms),
        recoveries: message.recoveries.iter().map(recovery_from_message).collect(),
        managers: message.managers.into_iter().map(manager::from_message).collect::<Result<_, _>>()?,
        events: Events {
            kept: message.events.into_iter().map(event_from_message).collect(),
            last: message.last_event,
            unix_ms: 0,
        },
        quotas: message.quotas.into_iter().map(|quota| (quota.prefix, quota.bytes)).collect(),
        overcommit_percent: message.overcommit_percent,
        naming: Naming::from_message(message.naming),
        ..State::default()
    };
    for node in message.nodes {
        state.nodes.insert(NodeId(node.id), node_from_message(node)?);
    }
    let records = message.records.into_iter().map(|record| v1::StateVolume::decode(record.as_slice()));
    for volume in message.volumes.into_iter().map(Ok).chain(records) {
        let volume = volume?;
        state.volumes.insert(VolumeId(volume.id), volume_from_message(volume)?);
    }
    for retired in message.retired_disks {
        state.retired_disks.insert(disk(&retired.disk)?, NodeId(retired.node));
    }
    let mut answered = AnsweredRequests::default();
    for request in message.answered {
        let (id, outcome) = answered_from_message(&request)?;
        answered.insert(id, outcome);
    }
    state.answered = answered;
    state.index = Index::build(&state);
    Ok(state)
}

/// An event as it is stored, and as it is shown.
pub fn event_to_message(event: &Event) -> v1::Event {
    v1::Event {
        number: event.number,
        unix_ms: event.unix_ms,
        kind: event.kind.clone(),
        subject: event.subject.clone(),
        text: event.text.clone(),
    }
}

fn quota_to_message((prefix, bytes): (&String, &u64)) -> v1::StateQuota {
    v1::StateQuota { prefix: prefix.clone(), bytes: *bytes }
}

fn event_from_message(m: v1::Event) -> Event {
    let v1::Event { number, unix_ms, kind, subject, text } = m;
    Event { number, unix_ms, kind, subject, text }
}

fn recovery_to_message(recovery: &Recovery) -> v1::StateRecovery {
    v1::StateRecovery {
        replicas_after: recovery.replicas_after,
        replicas_to: recovery.replicas_to,
        epochs_from: recovery.epochs_from,
        rank: recovery.rank,
    }
}

fn recovery_from_message(m: &v1::StateRecovery) -> Recovery {
    let v1::StateRecovery { replicas_after, replicas_to, epochs_from, rank } = *m;
    Recovery { replicas_after, replicas_to, epochs_from, rank }
}

fn node_to_message(node: &Node) -> v1::StateNode {
    v1::StateNode {
        id: node.id.0,
        name: node.name.clone(),
        disk: node.disk.0.to_vec(),
        start_count: node.start_count,
        instance: instance_bytes(node.instance),
        data_address: node.data_address.clone(),
        admin_address: node.admin_address.clone(),
        zone: node.zone.clone(),
        capacity_bytes: node.capacity_bytes,
        version: node.version.clone(),
        health: health::to_message(node.health.cause()).into(),
        unreachable_since_ms: node.health.absence().map_or(0, |absence| absence.since.as_millis()),
        machine: node.machine.clone(),
        labels: node.labels.clone(),
        mode: node::mode_to_message(node.mode).into(),
        excused_until_ms: node.excused_until.as_millis(),
        absences: node.absences.count,
        absences_ms: u64::try_from(node.absences.total.as_millis()).unwrap_or(u64::MAX),
        absences_ended_ms: node.absences.ended.as_millis(),
    }
}

fn node_from_message(m: v1::StateNode) -> Result<Node, CodecError> {
    let since = ClusterTime::from_millis(m.unreachable_since_ms);
    let absence = health::from_message(m.health)?.map(|cause| Absence { cause, since });
    Ok(Node {
        id: NodeId(m.id),
        name: m.name,
        disk: disk(&m.disk)?,
        start_count: m.start_count,
        instance: optional_instance(&m.instance)?,
        data_address: m.data_address,
        admin_address: m.admin_address,
        zone: m.zone,
        capacity_bytes: m.capacity_bytes,
        version: m.version,
        health: absence.map_or(Health::Online, Health::Unreachable),
        machine: m.machine,
        labels: m.labels,
        mode: node::mode_from_message(m.mode)?,
        excused_until: ClusterTime::from_millis(m.excused_until_ms),
        absences: Absences {
            count: m.absences,
            total: Duration::from_millis(m.absences_ms),
            ended: ClusterTime::from_millis(m.absences_ended_ms),
        },
    })
}

fn volume_to_message(volume: &Volume, format: Format) -> v1::StateVolume {
    let (segments, packed) = match format {
        Format::V4 => (volume.segments.iter().map(segment::to_message).collect(), None),
        Format::V5 | Format::V6 => (Vec::new(), Some(segment::pack(&volume.segments))),
    };
    v1::StateVolume {
        id: volume.id.0,
        name: volume.name.clone(),
        size_bytes: volume.size_bytes,
        segment_bytes: volume.segment_bytes,
        replicas: volume.replicas,
        durability: v1::Durability::from(volume.durability).into(),
        deleting: volume.deleting,
        growing_to_bytes: volume.growing_to_bytes.unwrap_or(0),
        epoch: volume.epoch.0,
        attachment: volume.attachment.as_ref().map(snapshot::attachment_to_message),
        segments,
        packed,
        placement: placement::to_message(&volume.placement),
        labels: volume.labels.clone(),
        created_unix_ms: volume.created_unix_ms,
        guarded: volume.access != Access::Open,
        publication: volume.access.publication().map(Into::into),
        content: v1::Content::from(volume.content).into(),
        reservations: volume.reservations.as_ref().map(|stored| stored.table().clone()),
        successor: volume.successor.clone().unwrap_or_default().0,
        revision: volume.revision,
        snapshots: volume.snapshots.iter().map(snapshot::to_message).collect(),
        dirty: volume.dirty,
        salvaged: volume.salvaged.map(Into::into),
        min_replicas: volume.min_replicas.unwrap_or(0),
        run: volume.run.as_ref().map(snapshot::run_to_message),
    }
}

fn volume_from_message(m: v1::StateVolume) -> Result<Volume, CodecError> {
    if m.segment_bytes == 0 {
        return Err(CodecError::Field("segment_bytes"));
    }
    let attachment = m.attachment.map(snapshot::attachment_from_message).transpose()?;
    let run = m.run.map(snapshot::run_from_message).or_else(|| attachment.as_ref().and_then(begun_run));
    Ok(Volume {
        id: VolumeId(m.id),
        name: m.name,
        size_bytes: m.size_bytes,
        segment_bytes: m.segment_bytes,
        replicas: m.replicas,
        min_replicas: Some(m.min_replicas).filter(|min| *min > 0),
        durability: durability(m.durability)?,
        deleting: m.deleting,
        growing_to_bytes: Some(m.growing_to_bytes).filter(|bytes| *bytes > 0),
        epoch: Epoch(m.epoch),
        attachment,
        run,
        dirty: m.dirty,
        salvaged: m.salvaged.map(Into::into),
        placement: placement::from_message(m.placement),
        labels: m.labels,
        created_unix_ms: m.created_unix_ms,
        access: access::from_message(m.guarded, m.publication),
        content: access::content(m.content)?,
        reservations: m.reservations.map(access::reservations).transpose()?,
        successor: Some(m.successor).filter(|name| !name.is_empty()).map(GatewayId),
        segments: match &m.packed {
            Some(packed) => segment::unpack(packed)?,
            None => m.segments.iter().map(segment::from_message).collect::<Result<_, _>>()?,
        },
        snapshots: m.snapshots.into_iter().map(snapshot::from_message).collect::<Result<_, _>>()?,
        revision: m.revision,
    })
}

/// Runs were not stored before format 4, so one begins with the stored attachment.
fn begun_run(attachment: &Attachment) -> Option<Run> {
    let (gateway, since) = (attachment.gateway.clone(), attachment.epoch);
    (!attachment.purpose.is_steward()).then_some(Run { gateway, since })
}

fn answered_to_message((request, outcome): (RequestId, Outcome)) -> v1::AnsweredRequest {
    use v1::answered_request::Outcome as Message;
    let outcome = match outcome {
        Outcome::Done => Message::Done(v1::DoneOutcome {}),
        Outcome::Node(node) => Message::Node(v1::NodeOutcome { node: node.0 }),
        Outcome::Volume(volume) => Message::Volume(v1::VolumeOutcome { volume: volume.0 }),
        Outcome::Snapshot(snapshot) => Message::Snapshot(v1::SnapshotOutcome { snapshot: snapshot.0 }),
        Outcome::Attached { volume, epoch, previous } => Message::Attached(v1::AttachedOutcome {
            volume: volume.0,
            epoch: epoch.0,
            previous_epoch: previous.map_or(0, |previous| previous.epoch.0),
            previous_instance: instance_bytes(previous.map(|previous| previous.instance)),
        }),
    };
    v1::AnsweredRequest { request_id: request.0.to_vec(), outcome: Some(outcome) }
}

fn answered_from_message(m: &v1::AnsweredRequest) -> Result<(RequestId, Outcome), CodecError> {
    use v1::answered_request::Outcome as Message;
    let request = RequestId(random_16(&m.request_id, "request_id")?);
    let outcome = match m.outcome.as_ref().ok_or(CodecError::Unknown("outcome of a request"))? {
        Message::Done(_) => Outcome::Done,
        Message::Node(m) => Outcome::Node(NodeId(m.node)),
        Message::Volume(m) => Outcome::Volume(VolumeId(m.volume)),
        Message::Snapshot(m) => Outcome::Snapshot(SnapshotId(m.snapshot)),
        Message::Attached(m) => Outcome::Attached {
            volume: VolumeId(m.volume),
            epoch: Epoch(m.epoch),
            previous: optional_instance(&m.previous_instance)?
                .map(|instance| Previous { epoch: Epoch(m.previous_epoch), instance }),
        },
    };
    Ok((request, outcome))
}
