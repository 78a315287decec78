//! The operator takes and deletes groups of snapshots (rule N8). `client/relay.rs` writes to their volumes meanwhile.

use super::World;
use crate::faults::Kind;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster_manager::member::Request;
use quoin_types::VolumeId;

impl World {
    /// Takes a group with this volume, or deletes one. Most stay, because only those are checked in the end.
    pub(crate) fn group(&mut self, first: VolumeId) {
        self.extend_relay();
        let name = format!("group-{}", self.fault_random.below(24));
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
        // Otherwise all gateways would get the order at nearly the same time. Some are so late that the others give up.
        let limit = self.setup.timing.unanswered_max.as_nanos() as Nanos;
        let most = self.fault_random.pick(&[0, 50 * MILLISECOND, 100 * MILLISECOND, 2 * limit]);
        let (late, wait) =
            (self.gateways[self.wanted_gateway(first)].machine, self.fault_random.between(most / 2, most));
        self.delay_views_by(late, wait);
    }

    /// Whether the operator takes one group after the other, besides those that come as faults.
    pub(super) fn keeps_taking_groups(&self) -> bool {
        self.setup.faults.contains(&Kind::Group) && self.steady_since.is_some() && !self.healed
    }
}
