//! Snapshots of the state.

use super::{Codec, CodecError, codec, volume};
use crate::commands::{Outcome, Previous, RequestId};
use crate::events::{Event, Events};
use crate::hosts::{Host, HostRecord, Process};
use crate::index::Index;
use crate::node::{Absences, Node};
use crate::policy::Policy;
use crate::recovery::{Adoption, Recovery};
use crate::state::{Counters, State};
use crate::{Absence, Cause, ClusterTime, DiskRecord, Feature, Health, Manager, Naming, Volume};
use prost::Message as _;
use quoin_api::v1;
use quoin_types::{DirectoryId, Epoch, InstanceId, NodeId, SnapshotId, VolumeId};
use std::time::Duration;

codec!(Event <=> v1::Event { number, unix_ms, kind, subject, text, actor });
codec!(Recovery <=> v1::StateRecovery { replicas_after, replicas_to, epochs_from, rank });
codec!(Adoption <=> v1::StateAdoption { revision, last_replica, last_snapshot, lost, accepts_loss });

pub(crate) fn to_message(state: &State) -> v1::StateSnapshot {
    let in_head = state.volumes.values().filter(|_| !state.supports(Feature::VolumeRecords));
    v1::StateSnapshot {
        format: state.format.to_message(),
        revision: state.revision,
        cluster_id: state.cluster_id.to_message(),
        next_volume: state.counters.volume,
        next_replica: state.counters.replica,
        next_node: state.counters.node,
        next_snapshot: state.counters.snapshot,
        managers: state.managers.iter().map(manager_to_message).collect(),
        nodes: state.nodes.values().map(node_to_message).collect(),
        hosts: state.hosts.iter().map(host_to_message).collect(),
        stranded: state
            .stranded
            .iter()
            .map(|(gateway, volumes)| v1::StrandedClients {
                gateway: gateway.0.clone(),
                volumes: volumes.to_message(),
            })
            .collect(),
        manager_maintenance: state
            .manager_maintenance
            .iter()
            .map(|(address, until)| (address.clone(), until.as_millis()))
            .collect(),
        manager_maintenance_owners: state.manager_maintenance_owners.clone(),
        records: Vec::new(),
        volumes: in_head.map(|known| volume::to_message(known, false)).collect(),
        retired_disks: state
            .retired_disks
            .iter()
            .map(|(disk, node)| v1::RetiredDisk { disk: disk.0.to_vec(), node: node.0 })
            .collect(),
        answered: state.answered.iter().map(answered_to_message).collect(),
        cluster_time_ms: state.time.as_millis(),
        elapsed_ms: state.elapsed_ms,
        history: state.history.to_message(),
        next_manager: state.counters.manager,
        recoveries: state.recoveries.to_message(),
        adoption: state.adoption.to_message(),
        events: state.events.all().map(Codec::to_message).collect(),
        last_event: state.events.last,
        quotas: state.quotas.iter().map(quota_to_message).collect(),
        overcommit_percent: state.overcommit_percent,
        name: state.name.clone(),
        has_snapshot_reserve: state.has_snapshot_reserve,
        policies: state.policies.values().map(Codec::to_message).collect(),
        requested_runs: state.requested_runs.clone(),
        are_alerts_dismissed: state.are_alerts_dismissed,
        naming: state.naming.to_message(),
        backups: state.backups.to_message(),
        security: state.security.to_message(),
    }
}

impl Volume {
    /// The volume's record. Protobuf merges messages that follow each other, so it is a snapshot with nothing else.
    pub fn encode(&self) -> Vec<u8> {
        let records = vec![volume::to_message(self, true).encode_to_vec()];
        v1::StateSnapshot { records, ..v1::StateSnapshot::default() }.encode_to_vec()
    }
}

pub(crate) fn from_bytes(bytes: &[u8]) -> Result<State, CodecError> {
    let message = v1::StateSnapshot::decode(bytes)?;
    let mut state = State {
        format: Codec::from_message(message.format)?,
        history: Codec::from_message(message.history)?,
        revision: message.revision,
        cluster_id: Codec::from_message(message.cluster_id)?,
        counters: Counters {
            volume: message.next_volume,
            replica: message.next_replica,
            node: message.next_node,
            snapshot: message.next_snapshot,
            manager: message.next_manager,
        },
        time: ClusterTime::from_millis(message.cluster_time_ms),
        elapsed_ms: message.elapsed_ms,
        recoveries: Codec::from_message(message.recoveries)?,
        adoption: Codec::from_message(message.adoption)?,
        managers: message.managers.into_iter().map(manager_from_message).collect::<Result<_, _>>()?,
        events: Events::restored(
            message.events.into_iter().map(Event::from_message).collect::<Result<_, _>>()?,
            message.last_event,
        ),
        quotas: message.quotas.into_iter().map(|quota| (quota.prefix, quota.bytes)).collect(),
        overcommit_percent: message.overcommit_percent,
        name: message.name,
        manager_maintenance_owners: message.manager_maintenance_owners,
        has_snapshot_reserve: message.has_snapshot_reserve,
        requested_runs: message.requested_runs,
        are_alerts_dismissed: message.are_alerts_dismissed,
        naming: Naming::from_message(message.naming),
        backups: Codec::from_message(message.backups)?,
        security: Codec::from_message(message.security)?,
        ..State::default()
    };
    for stored in message.policies {
        let policy = Policy::from_message(stored)?;
        policy.check().map_err(|_| CodecError::Field("a policy"))?;
        state.policies.insert(policy.name.clone(), policy);
    }
    for (address, until_ms) in message.manager_maintenance {
        state.manager_maintenance.insert(address, ClusterTime::from_millis(until_ms));
    }
    for record in message.stranded {
        state.put_stranded(Codec::from_message(record)?);
    }
    for record in message.hosts {
        state.put_host(HostRecord::from_message(record)?);
    }
    for node in message.nodes {
        state.nodes.insert(NodeId(node.id), node_from_message(node)?);
    }
    let records = message.records.into_iter().map(|record| v1::StateVolume::decode(record.as_slice()));
    for stored in message.volumes.into_iter().map(Ok).chain(records) {
        let volume = volume::from_message(stored?)?;
        state.volumes.insert(volume.id, volume);
    }
    for retired in message.retired_disks {
        state.retired_disks.insert(Codec::from_message(retired.disk)?, NodeId(retired.node));
    }
    for request in message.answered {
        let (id, outcome) = answered_from_message(request)?;
        state.answered.insert(id, outcome);
    }
    state.index = Index::build(&state);
    Ok(state)
}

fn host_to_message((process, host): (&Process, &Host)) -> v1::HostRecord {
    HostRecord { process: process.clone(), host: Some(host.clone()) }.to_message()
}

fn quota_to_message((prefix, bytes): (&String, &u64)) -> v1::StateQuota {
    v1::StateQuota { prefix: prefix.clone(), bytes: *bytes }
}

/// A manager of format 4 has only an id and an address, and so does its message.
fn manager_to_message((id, manager): (&u64, &Manager)) -> v1::StateManager {
    v1::StateManager {
        id: *id,
        address: manager.address.clone(),
        number: if manager.directory.is_some() { manager.number } else { 0 },
        directory: manager.directory.to_message(),
    }
}

fn manager_from_message(m: v1::StateManager) -> Result<(u64, Manager), CodecError> {
    let directory: Option<DirectoryId> = Codec::from_message(m.directory)?;
    let number = if directory.is_some() { m.number } else { m.id };
    Ok((m.id, Manager { number, address: m.address, directory }))
}

fn node_to_message(node: &Node) -> v1::StateNode {
    v1::StateNode {
        id: node.id.0,
        name: node.name.clone(),
        disk: node.disk.0.to_vec(),
        start_count: node.start_count,
        instance: node.instance.to_message(),
        data_address: node.data_address.clone(),
        admin_address: node.admin_address.clone(),
        zone: node.zone.clone(),
        capacity_bytes: node.capacity_bytes,
        version: node.version.clone(),
        health: node.health.cause().to_message(),
        unreachable_since_ms: node.health.absence().map_or(0, |absence| absence.since.as_millis()),
        machine: node.machine.clone(),
        labels: node.labels.clone(),
        pool: node.pool.clone(),
        configured_pool: node.configured_pool.clone(),
        device: node.device.clone(),
        serial: node.serial.clone(),
        mode: node.mode.to_message(),
        maintenance_until_ms: node.maintenance_until.as_millis(),
        maintenance_owner: node.maintenance_owner.clone(),
        disk_record: (node.disk_record != DiskRecord::default()).then(|| node.disk_record.to_message()),
        absences: node.absences.count,
        absences_ms: u64::try_from(node.absences.total.as_millis()).unwrap_or(u64::MAX),
        absences_ended_ms: node.absences.ended.as_millis(),
    }
}

fn node_from_message(m: v1::StateNode) -> Result<Node, CodecError> {
    let since = ClusterTime::from_millis(m.unreachable_since_ms);
    let absence = Option::<Cause>::from_message(m.health)?.map(|cause| Absence { cause, since });
    Ok(Node {
        id: NodeId(m.id),
        name: m.name,
        disk: Codec::from_message(m.disk)?,
        start_count: m.start_count,
        instance: Codec::from_message(m.instance)?,
        data_address: m.data_address,
        admin_address: m.admin_address,
        zone: m.zone,
        pool: m.pool,
        configured_pool: m.configured_pool,
        device: m.device,
        serial: m.serial,
        capacity_bytes: m.capacity_bytes,
        version: m.version,
        health: absence.map_or(Health::Online, Health::Unreachable),
        machine: m.machine,
        labels: m.labels,
        mode: Codec::from_message(m.mode)?,
        maintenance_until: ClusterTime::from_millis(m.maintenance_until_ms),
        maintenance_owner: m.maintenance_owner,
        disk_record: DiskRecord::from_message(m.disk_record.unwrap_or_default())?,
        absences: Absences {
            count: m.absences,
            total: Duration::from_millis(m.absences_ms),
            ended: ClusterTime::from_millis(m.absences_ended_ms),
        },
    })
}

fn answered_to_message((request, outcome): (RequestId, Outcome)) -> v1::AnsweredRequest {
    use v1::answered_request::Outcome as Message;
    let outcome = match outcome {
        Outcome::Done => Message::Done(v1::DoneOutcome {}),
        Outcome::Node(node) => Message::Node(v1::NodeOutcome { node: node.0 }),
        Outcome::Volume(volume) => Message::Volume(v1::VolumeOutcome { volume: volume.0 }),
        Outcome::Snapshot(snapshot) => Message::Snapshot(v1::SnapshotOutcome { snapshot: snapshot.0 }),
        Outcome::BackupJob(job) => Message::BackupJob(job),
        Outcome::Attached { volume, epoch, previous } => Message::Attached(v1::AttachedOutcome {
            volume: volume.0,
            epoch: epoch.0,
            previous_epoch: previous.map_or(0, |previous| previous.epoch.0),
            previous_instance: previous.map(|previous| previous.instance).to_message(),
        }),
    };
    v1::AnsweredRequest { request_id: request.0.to_vec(), outcome: Some(outcome) }
}

fn answered_from_message(m: v1::AnsweredRequest) -> Result<(RequestId, Outcome), CodecError> {
    use v1::answered_request::Outcome as Message;
    let request = RequestId::from_message(m.request_id)?;
    let outcome = match m.outcome.ok_or(CodecError::Unknown("outcome of a request"))? {
        Message::Done(_) => Outcome::Done,
        Message::Node(m) => Outcome::Node(NodeId(m.node)),
        Message::Volume(m) => Outcome::Volume(VolumeId(m.volume)),
        Message::Snapshot(m) => Outcome::Snapshot(SnapshotId(m.snapshot)),
        Message::BackupJob(job) => Outcome::BackupJob(job),
        Message::Attached(m) => Outcome::Attached {
            volume: VolumeId(m.volume),
            epoch: Epoch(m.epoch),
            previous: Option::<InstanceId>::from_message(m.previous_instance)?
                .map(|instance| Previous { epoch: Epoch(m.previous_epoch), instance }),
        },
    };
    Ok((request, outcome))
}
