//! The entries of the log.

use super::{
    CodecError, access, change, cluster, directory, disk, durability, health, history, instance,
    instance_bytes, node, optional_instance, placement, random_16,
};
use crate::command::{Candidate, Command, Proposal, RegisterNode, RequestId};
use crate::health::{ClusterTime, HealthChange};
use crate::managers::Format;
use prost::Message as _;
use quoin_api::v1;
use quoin_api::v1::proposal::Command as Message;
use quoin_types::{Epoch, GatewayId, NodeId, ReplicaId, SnapshotId, VolumeId};

impl Proposal {
    /// Encodes the proposal as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let command = Some(to_message(&self.command));
        let (request_id, unix_ms) = (self.request.0.to_vec(), self.unix_ms);
        v1::Proposal { request_id, command, unix_ms }.encode_to_vec()
    }

    /// Decodes a log entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let message = v1::Proposal::decode(bytes)?;
        // The decoder skips fields that it does not know.
        if message.encoded_len() != bytes.len() {
            return Err(CodecError::Unknown("field of a command"));
        }
        let request = RequestId(random_16(&message.request_id, "request_id")?);
        let command = from_message(message.command.ok_or(CodecError::Unknown("command"))?)?;
        Ok(Self { request, unix_ms: message.unix_ms, command })
    }
}

fn to_message(command: &Command) -> Message {
    match command {
        Command::InitCluster { cluster_id, managers } => {
            let managers = managers.iter().map(|(id, address)| v1::StateManager {
                id: *id,
                address: address.clone(),
                ..v1::StateManager::default()
            });
            Message::InitCluster(v1::InitClusterCommand {
                cluster_id: cluster_id.0.to_vec(),
                managers: managers.collect(),
            })
        }
        Command::Upgrade { history, directories } => {
            let managers = directories.iter().map(|(id, directory)| v1::StateManager {
                id: *id,
                directory: directory.0.to_vec(),
                ..v1::StateManager::default()
            });
            Message::Upgrade(v1::UpgradeCommand { history: history.0.to_vec(), managers: managers.collect() })
        }
        Command::RaiseFormat { format, members } => Message::RaiseFormat(v1::RaiseFormatCommand {
            format: *format as u32,
            members: members.iter().copied().collect(),
        }),
        Command::Note { kind, subject, text } => Message::Note(v1::NoteCommand {
            kind: kind.clone(),
            subject: subject.clone(),
            text: text.clone(),
        }),
        Command::RelocateManager { id, address } => {
            Message::RelocateManager(v1::RelocateManagerCommand { id: *id, address: address.clone() })
        }
        Command::RegisterNode(node) => Message::RegisterNode(register_to_message(node)),
        Command::RemoveNode { node, disk, start_count } => Message::RemoveNode(v1::RemoveNodeCommand {
            node: node.0,
            disk: disk.0.to_vec(),
            start_count: *start_count,
        }),
        Command::SetNodeMode { node, mode } => Message::SetNodeMode(v1::SetNodeModeCommand {
            node: node.0,
            mode: node::mode_to_message(*mode).into(),
        }),
        Command::LabelNode { node, set, remove } => Message::LabelNode(v1::LabelNodeCommand {
            node: node.0,
            set: set.clone(),
            remove: remove.clone(),
        }),
        Command::ExcuseNodes { nodes, at, until } => {
            Message::AnnounceMaintenance(v1::AnnounceMaintenanceCommand {
                nodes: nodes.iter().map(|node| node.0).collect(),
                cluster_time_ms: at.as_millis(),
                until_ms: until.as_millis(),
            })
        }
        Command::ReportReplicas { node, disk, created, dropped } => {
            Message::ReportReplicas(v1::ReportReplicasCommand {
                node: node.0,
                disk: disk.0.to_vec(),
                created: created.iter().map(|id| id.0).collect(),
                dropped: dropped.iter().map(|id| id.0).collect(),
            })
        }
        Command::CreateVolume {
            name,
            size_bytes,
            segment_bytes,
            replicas,
            min_replicas,
            durability,
            placement,
            labels,
            guarded,
            candidates,
        } => Message::CreateVolume(v1::CreateVolumeCommand {
            name: name.clone(),
            size_bytes: *size_bytes,
            segment_bytes: *segment_bytes,
            replicas: *replicas,
            min_replicas: min_replicas.unwrap_or(0),
            durability: v1::Durability::from(*durability).into(),
            placement: placement::to_message(placement),
            labels: labels.clone(),
            guarded: *guarded,
            candidates: candidates_to_message(candidates),
        }),
        Command::DeleteVolume { name, expected_epoch } => Message::DeleteVolume(v1::DeleteVolumeCommand {
            name: name.clone(),
            expected_epoch: expected_epoch.map(|epoch| epoch.0),
        }),
        Command::AmendVolume { volume, amendment } => Message::AmendVolume(v1::AmendVolumeCommand {
            volume: volume.0,
            amendment: Some(access::amendment_to_message(amendment.clone())),
        }),
        Command::ResizeVolume { name, size_bytes, candidates } => {
            Message::ResizeVolume(v1::ResizeVolumeCommand {
                name: name.clone(),
                size_bytes: *size_bytes,
                candidates: candidates_to_message(candidates),
            })
        }
        Command::Attach { volume, gateway, instance, expected_epoch } => Message::Attach(v1::AttachCommand {
            volume: volume.clone(),
            gateway: gateway.0.clone(),
            instance: instance.0.to_vec(),
            expected_epoch: expected_epoch.0,
        }),
        Command::Detach { volume, gateway, epoch, clean } => Message::Detach(v1::DetachCommand {
            volume: volume.clone(),
            gateway: gateway.0.clone(),
            epoch: epoch.0,
            clean: *clean,
        }),
        Command::AssignSteward { volume, gateway, instance, expected_epoch } => {
            Message::AssignSteward(v1::AssignStewardCommand {
                volume: volume.0,
                gateway: gateway.0.clone(),
                instance: instance.0.to_vec(),
                expected_epoch: expected_epoch.0,
            })
        }
        Command::MarkLossy { volume, epoch } => {
            Message::MarkLossy(v1::MarkLossyCommand { volume: volume.0, epoch: epoch.0 })
        }
        Command::BeginChange { volume, epoch, replicas, segments } => {
            Message::BeginChange(v1::BeginChangeCommand {
                volume: volume.0,
                epoch: epoch.0,
                replicas: replicas.unwrap_or(0),
                segments: segments.iter().map(change::to_message).collect(),
            })
        }
        Command::EnterJoint { volume, epoch, segments } => {
            Message::EnterJoint(change::step_to_message(*volume, *epoch, segments))
        }
        Command::FinishChange { volume, epoch, segments } => {
            Message::FinishChange(change::step_to_message(*volume, *epoch, segments))
        }
        Command::AbortChange { volume, epoch, segments } => {
            Message::AbortChange(change::step_to_message(*volume, *epoch, segments))
        }
        Command::Shrink { volume, epoch, segment, remove } => Message::Shrink(v1::ShrinkCommand {
            volume: volume.0,
            epoch: epoch.0,
            segment: Some(change::at_to_message(*segment)),
            remove: remove.0,
        }),
        Command::BeginSnapshot { volume, name } => {
            Message::BeginSnapshot(v1::BeginSnapshotCommand { volume: volume.clone(), name: name.clone() })
        }
        Command::CommitSnapshot { volume, snapshot, epoch, size_bytes } => {
            Message::CommitSnapshot(v1::CommitSnapshotCommand {
                volume: volume.0,
                snapshot: snapshot.0,
                size_bytes: *size_bytes,
                epoch: epoch.0,
            })
        }
        Command::DeleteSnapshot { volume, name } => {
            Message::DeleteSnapshot(v1::DeleteSnapshotCommand { volume: volume.clone(), name: name.clone() })
        }
        Command::SetQuota { prefix, bytes } => {
            Message::SetQuota(v1::SetQuotaCommand { prefix: prefix.clone(), bytes: *bytes })
        }
        Command::SetOvercommit { percent } => {
            Message::SetOvercommit(v1::SetOvercommitCommand { percent: *percent })
        }
        Command::ChangeHealth { at, changes } => Message::ChangeHealth(v1::ChangeHealthCommand {
            cluster_time_ms: at.as_millis(),
            changes: changes.iter().map(change_to_message).collect(),
        }),
    }
}

fn from_message(message: Message) -> Result<Command, CodecError> {
    Ok(match message {
        Message::InitCluster(m) => Command::InitCluster {
            cluster_id: cluster(&m.cluster_id)?,
            managers: m.managers.into_iter().map(|manager| (manager.id, manager.address)).collect(),
        },
        Message::Upgrade(m) => {
            let of = |manager: &v1::StateManager| Ok((manager.id, directory(&manager.directory)?));
            Command::Upgrade {
                history: history(&m.history)?,
                directories: m.managers.iter().map(of).collect::<Result<_, CodecError>>()?,
            }
        }
        Message::RaiseFormat(m) => Command::RaiseFormat {
            format: Format::numbered(m.format).ok_or(CodecError::Unknown("format of the state"))?,
            members: m.members.into_iter().collect(),
        },
        Message::Note(v1::NoteCommand { kind, subject, text }) => Command::Note { kind, subject, text },
        Message::RelocateManager(m) => Command::RelocateManager { id: m.id, address: m.address },
        Message::RegisterNode(m) => Command::RegisterNode(register_from_message(m)?),
        Message::RemoveNode(m) => {
            Command::RemoveNode { node: NodeId(m.node), disk: disk(&m.disk)?, start_count: m.start_count }
        }
        Message::SetNodeMode(m) => {
            Command::SetNodeMode { node: NodeId(m.node), mode: node::mode_from_message(m.mode)? }
        }
        Message::LabelNode(m) => Command::LabelNode { node: NodeId(m.node), set: m.set, remove: m.remove },
        Message::AnnounceMaintenance(m) => Command::ExcuseNodes {
            nodes: m.nodes.into_iter().map(NodeId).collect(),
            at: ClusterTime::from_millis(m.cluster_time_ms),
            until: ClusterTime::from_millis(m.until_ms),
        },
        Message::ReportReplicas(m) => Command::ReportReplicas {
            node: NodeId(m.node),
            disk: disk(&m.disk)?,
            created: m.created.into_iter().map(ReplicaId).collect(),
            dropped: m.dropped.into_iter().map(ReplicaId).collect(),
        },
        Message::CreateVolume(m) => Command::CreateVolume {
            name: m.name,
            size_bytes: m.size_bytes,
            segment_bytes: m.segment_bytes,
            replicas: m.replicas,
            min_replicas: Some(m.min_replicas).filter(|min| *min > 0),
            durability: durability(m.durability)?,
            placement: placement::from_message(m.placement),
            labels: m.labels,
            guarded: m.guarded,
            candidates: candidates_from_message(&m.candidates),
        },
        Message::DeleteVolume(m) => {
            Command::DeleteVolume { name: m.name, expected_epoch: m.expected_epoch.map(Epoch) }
        }
        Message::AmendVolume(m) => Command::AmendVolume {
            volume: VolumeId(m.volume),
            amendment: access::amendment_from_message(m.amendment)?,
        },
        Message::ResizeVolume(m) => Command::ResizeVolume {
            name: m.name,
            size_bytes: m.size_bytes,
            candidates: candidates_from_message(&m.candidates),
        },
        Message::Attach(m) => Command::Attach {
            volume: m.volume,
            gateway: GatewayId(m.gateway),
            instance: instance(&m.instance)?,
            expected_epoch: Epoch(m.expected_epoch),
        },
        Message::Detach(m) => Command::Detach {
            volume: m.volume,
            gateway: GatewayId(m.gateway),
            epoch: Epoch(m.epoch),
            clean: m.clean,
        },
        Message::AssignSteward(m) => Command::AssignSteward {
            volume: VolumeId(m.volume),
            gateway: GatewayId(m.gateway),
            instance: instance(&m.instance)?,
            expected_epoch: Epoch(m.expected_epoch),
        },
        Message::BeginChange(m) => Command::BeginChange {
            volume: VolumeId(m.volume),
            epoch: Epoch(m.epoch),
            replicas: Some(m.replicas).filter(|replicas| *replicas > 0),
            segments: m.segments.into_iter().map(change::from_message).collect::<Result<_, _>>()?,
        },
        Message::EnterJoint(m) => {
            let (volume, epoch, segments) = change::step_from_message(&m);
            Command::EnterJoint { volume, epoch, segments }
        }
        Message::FinishChange(m) => {
            let (volume, epoch, segments) = change::step_from_message(&m);
            Command::FinishChange { volume, epoch, segments }
        }
        Message::AbortChange(m) => {
            let (volume, epoch, segments) = change::step_from_message(&m);
            Command::AbortChange { volume, epoch, segments }
        }
        Message::Shrink(m) => Command::Shrink {
            volume: VolumeId(m.volume),
            epoch: Epoch(m.epoch),
            segment: change::at_from_message(&m.segment.ok_or(CodecError::Field("segment"))?),
            remove: ReplicaId(m.remove),
        },
        Message::BeginSnapshot(m) => Command::BeginSnapshot { volume: m.volume, name: m.name },
        Message::CommitSnapshot(m) => Command::CommitSnapshot {
            volume: VolumeId(m.volume),
            snapshot: SnapshotId(m.snapshot),
            size_bytes: m.size_bytes,
            epoch: Epoch(m.epoch),
        },
        Message::DeleteSnapshot(m) => Command::DeleteSnapshot { volume: m.volume, name: m.name },
        Message::MarkLossy(m) => Command::MarkLossy { volume: VolumeId(m.volume), epoch: Epoch(m.epoch) },
        Message::ForceDetach(_) | Message::RenameVolume(_) => return Err(CodecError::Unknown("command")),
        Message::SetQuota(m) => Command::SetQuota { prefix: m.prefix, bytes: m.bytes },
        Message::SetOvercommit(m) => Command::SetOvercommit { percent: m.percent },
        Message::ChangeHealth(m) => Command::ChangeHealth {
            at: ClusterTime::from_millis(m.cluster_time_ms),
            changes: m.changes.iter().map(change_from_message).collect::<Result<_, _>>()?,
        },
    })
}

fn register_to_message(node: &RegisterNode) -> v1::RegisterNodeCommand {
    v1::RegisterNodeCommand {
        cluster_id: node.cluster_id.0.to_vec(),
        name: node.name.clone(),
        disk: node.disk.0.to_vec(),
        start_count: node.start_count,
        instance: instance_bytes(node.instance),
        data_address: node.data_address.clone(),
        admin_address: node.admin_address.clone(),
        zone: node.zone.clone(),
        capacity_bytes: node.capacity_bytes,
        version: node.version.clone(),
        machine: node.machine.clone(),
    }
}

fn register_from_message(m: v1::RegisterNodeCommand) -> Result<RegisterNode, CodecError> {
    Ok(RegisterNode {
        cluster_id: cluster(&m.cluster_id)?,
        name: m.name,
        disk: disk(&m.disk)?,
        start_count: m.start_count,
        instance: optional_instance(&m.instance)?,
        data_address: m.data_address,
        admin_address: m.admin_address,
        zone: m.zone,
        capacity_bytes: m.capacity_bytes,
        version: m.version,
        machine: m.machine,
    })
}

fn change_to_message(change: &HealthChange) -> v1::NodeHealthChange {
    v1::NodeHealthChange {
        node: change.node.0,
        disk: change.disk.0.to_vec(),
        start_count: change.start_count,
        known: health::to_message(change.known).into(),
        health: health::to_message(change.absent).into(),
    }
}

fn change_from_message(m: &v1::NodeHealthChange) -> Result<HealthChange, CodecError> {
    Ok(HealthChange {
        node: NodeId(m.node),
        disk: disk(&m.disk)?,
        start_count: m.start_count,
        known: health::from_message(m.known)?,
        absent: health::from_message(m.health)?,
    })
}

fn candidates_to_message(candidates: &[Candidate]) -> Vec<v1::PlacementCandidate> {
    candidates
        .iter()
        .map(|candidate| v1::PlacementCandidate {
            node: candidate.node.0,
            free_bytes: candidate.free_bytes,
            replicas_max: candidate.replicas_max,
        })
        .collect()
}

fn candidates_from_message(candidates: &[v1::PlacementCandidate]) -> Vec<Candidate> {
    candidates
        .iter()
        .map(|candidate| Candidate {
            node: NodeId(candidate.node),
            free_bytes: candidate.free_bytes,
            replicas_max: candidate.replicas_max,
        })
        .collect()
}
