//! What the operator asks the managers to do with a volume.

use super::{Process, World};
use crate::run::{HEALING_MAX, until};
use crate::setup::POOLS;
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_types::VolumeId;
use std::mem::{Discriminant, discriminant};

/// A request for whose answer the operator waits.
#[derive(Default)]
pub(super) struct Inquiry {
    awaited: Option<Discriminant<Request>>,
    answer: Option<Box<Answer>>,
}

impl World {
    pub(super) fn operate(&mut self, request: Request) {
        self.call_manager(Process::Operator, request);
    }

    /// Whether one of the operator's requests may still take effect.
    pub(crate) fn operator_waits(&self) -> bool {
        self.managers.is_called_by(Process::Operator)
    }

    /// Makes a request, and runs the world until it has ended. No other request of its kind may be in flight.
    pub(super) fn inquire(&mut self, request: Request) -> Result<Option<Answer>, String> {
        self.inquiry.awaited = Some(discriminant(&request));
        self.operate(request);
        until(self, HEALING_MAX, "the managers do not answer", |world| world.inquiry.awaited.is_none())?;
        Ok(self.inquiry.answer.take().map(|answer| *answer))
    }

    pub(super) fn operator_is_answered(&mut self, request: &Request, answer: Option<Box<Answer>>) {
        if let Some(Answer::Reply(Reply::ListStandbys(reply))) = answer.as_deref()
            && !self.healed
        {
            self.promote_as_planned(&reply.standbys);
        }
        if self.inquiry.awaited.take_if(|kind| *kind == discriminant(request)).is_some() {
            self.inquiry.answer = answer;
        }
    }

    /// The ranges that `quoin volume show` lists as lost.
    pub(super) fn lost_ranges(&mut self, id: VolumeId) -> Result<Vec<v1::LostRange>, String> {
        let request = v1::GetVolumeRequest { name: String::new(), volume: self.volume_ref(id) };
        Ok(match self.inquire(Request::GetVolume(request))? {
            Some(Answer::Reply(Reply::GetVolume(volume))) => volume.lost,
            _ => Vec::new(),
        })
    }

    /// Has a volume's copies compared.
    pub(crate) fn verify(&mut self, id: VolumeId) {
        self.operate(Request::VerifyVolume(v1::VerifyVolumeRequest { volume: self.volume_ref(id) }));
    }

    pub(super) fn volume_ref(&self, volume: VolumeId) -> Option<v1::VolumeRef> {
        Some(v1::VolumeRef { cluster_id: self.state()?.cluster_id()?.0.to_vec(), id: volume.0 })
    }

    /// A gateway is about to attach a volume. If the clients want it there, takes the next step towards a publication
    /// for that gateway, as Kubernetes does for a pod that has moved.
    pub(super) fn before_attach(&mut self, gateway: usize, name: &str) {
        let Some(known) = self.managers.volume_named(name) else { return };
        if known.settings.shared {
            return self.publish_for_clients(known.id, gateway);
        }
        let is_wanted = self.volumes.contains_key(&known.id) && self.wanted_gateway(known.id) == gateway;
        let (gateway, volume) = (&self.gateways[gateway].name, self.volume_ref(known.id));
        if !is_wanted || volume.is_none() || known.access.admits(gateway) {
            return;
        }
        self.operate(match known.publication() {
            Some(former) => Request::Fence(v1::FenceRequest {
                volume,
                gateway: former.gateway.0.clone(),
                ..Default::default()
            }),
            None => Request::PublishVolume(v1::PublishVolumeRequest {
                volume,
                gateway: gateway.0.clone(),
                ..Default::default()
            }),
        });
    }

    /// Moves a volume and its iSCSI initiators to this gateway.
    pub(crate) fn hand_over(&mut self, volume: VolumeId, gateway: usize) {
        let Some(volume) = self.volume_ref(volume) else { return };
        let gateway = self.gateways[gateway].name.0.clone();
        self.operate(Request::HandOver(v1::HandOverRequest { volume: Some(volume), gateway }));
    }

    /// Moves a replica, changes the number of replicas, or aborts such a change.
    pub(crate) fn reconfigure(&mut self, id: VolumeId) {
        let Some(known) = self.managers.volume(id) else { return };
        let (volume, random) = (known.name.clone(), &mut self.fault_random);
        // Where disks are lost, a random removal might take the last good copies, so the number of replicas stays.
        let count_stays = self.setup.faults.iter().any(|kind| kind.loses_disks());
        let request = match random.below(5) {
            0 => Request::AbortChange(v1::AbortChangeRequest { volume }),
            1 | 2 if !count_stays => {
                let replicas = random.between(1, self.setup.nodes.min(5) as u64) as u32;
                Request::SetReplicas(v1::SetReplicasRequest { volume, replicas })
            }
            _ => {
                let segment = Some(random.index(known.segments.len()) as u32);
                let from = self.nodes[random.index(self.setup.nodes)].name.clone();
                Request::MoveReplica(v1::MoveReplicaRequest { volume, segment, from, to: String::new() })
            }
        };
        self.operate(request);
    }

    pub(crate) fn change_pool(&mut self, id: VolumeId) {
        let Some(known) = self.managers.volume(id) else { return };
        let other = POOLS.into_iter().find(|pool| *pool != known.settings.placement.pool());
        self.operate(Request::ModifyVolume(v1::ModifyVolumeRequest {
            volume: self.volume_ref(id),
            pool: other.map(str::to_owned),
            ..Default::default()
        }));
    }

    pub(crate) fn set_replicas(&mut self, id: VolumeId, replicas: u32) {
        let Some(volume) = self.managers.volume(id).map(|known| known.name.clone()) else { return };
        self.operate(Request::SetReplicas(v1::SetReplicasRequest { volume, replicas }));
    }

    /// Changes some of a volume's limits. Its clients mostly want more than the lowest ones allow.
    pub(crate) fn limit(&mut self, volume: VolumeId) {
        if self.volume_ref(volume).is_none() {
            return;
        }
        let change = v1::IoLimitsChange {
            iops: self.fault_random.pick(&[None, Some(0), Some(100), Some(100), Some(300)]),
            bytes_per_second: self.fault_random.pick(&[None, Some(0), Some(0), Some(10 << 20)]),
            burst_ms: self.fault_random.pick(&[None, Some(10), Some(10), Some(200)]),
        };
        self.set_limits(volume, change);
    }

    pub(crate) fn set_limits(&mut self, volume: VolumeId, change: v1::IoLimitsChange) {
        let volume = self.volume_ref(volume);
        self.operate(Request::LimitVolume(v1::LimitVolumeRequest { volume, change: Some(change) }));
    }

    /// Takes or deletes a snapshot. All volumes use the same few names.
    pub(crate) fn snapshot(&mut self, id: VolumeId) {
        let Some(known) = self.managers.volume(id) else { return };
        let (volume, name) = (known.name.clone(), format!("snapshot-{}", self.fault_random.below(5)));
        self.operate(if known.snapshot_named(&name).is_some() {
            Request::DeleteSnapshot(v1::DeleteSnapshotRequest { volume, name })
        } else {
            Request::CreateSnapshot(v1::CreateSnapshotRequest { volume, name, no_wait: true })
        });
    }

    /// Deletes all snapshots, for the last round; `true` once there are none.
    pub(crate) fn delete_snapshots(&mut self) -> bool {
        let mut requests = Vec::new();
        for volume in self.managers.volumes() {
            requests.extend(volume.snapshots.iter().filter(|snapshot| !snapshot.hidden).map(|snapshot| {
                v1::DeleteSnapshotRequest { volume: volume.name.clone(), name: snapshot.name.clone() }
            }));
        }
        let none = requests.is_empty();
        requests.into_iter().for_each(|request| self.operate(Request::DeleteSnapshot(request)));
        none
    }

    /// Grows a volume by half a segment or a whole one, up to two segments beyond its first size.
    pub(crate) fn resize(&mut self, id: VolumeId) {
        let Some(known) = self.managers.volume(id) else { return };
        let size_bytes = known.size_bytes + known.segment_bytes / self.fault_random.pick(&[1, 2]);
        if size_bytes <= self.volumes[&id].setup.size_bytes() + 2 * known.segment_bytes {
            let name = known.name.clone();
            self.operate(Request::ResizeVolume(v1::ResizeVolumeRequest { name, size_bytes }));
        }
    }
}
