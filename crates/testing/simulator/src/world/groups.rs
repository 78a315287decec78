//! The operator takes and deletes groups of snapshots (rule N8). `client/relay.rs` writes to their volumes meanwhile.

use super::{Process, World};
use crate::queue::Nanos;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster_manager::member::Request;
use quoin_types::VolumeId;

impl World {
    /// Takes a group with this volume, or deletes one. Most stay, because only those are checked in the end.
    pub(crate) fn group(&mut self, first: VolumeId, gateway: usize) {
        let name = format!("group-{}", self.fault_random.below(12));
        let names = |volumes: Vec<&Volume>| volumes.iter().map(|volume| volume.name.clone()).collect();
        let members: Vec<_> =
            self.managers.volumes().filter(|one| one.snapshot_named(&name).is_some()).collect();
        if !members.is_empty() {
            if self.fault_random.permille(300) {
                let volumes = names(members);
                self.operate(Request::DeleteSnapshots(v1::DeleteSnapshotsRequest { volumes, name }));
            }
            return;
        }
        let chosen = self.managers.volumes().filter(|one| one.id == first || self.fault_random.permille(850));
        let volumes = names(chosen.collect());
        let request = v1::CreateSnapshotGroupRequest { volumes, name, no_wait: true };
        self.operate(Request::CreateSnapshotGroup(request));
        self.extend_relay();
        // One gateway is late, so that the others wait for about as long as they may.
        if self.fault_random.permille(150) {
            let limit = self.setup.timing.unanswered_max.as_nanos() as Nanos;
            let time = self.fault_random.between(limit / 2, 2 * limit);
            self.pause(Process::Gateway(gateway), time);
        }
    }
}
