//! The operator clones, flattens, rolls back and deletes volumes while the faults go on.

use super::{CHECK_AGAIN, KEY_NAMES, Process, World};
use crate::checker::sources_are_inherited;
use crate::faults::{Fault, Kind};
use crate::queue::{MILLISECOND, Nanos};
use crate::setup::{CLONE_CLIENTS_MAX, VolumeSetup};
use quoin_api::v1;
use quoin_cluster::{Retained, SnapshotState, State, Volume, VolumeStage};
use quoin_cluster_manager::member::Request;
use quoin_types::{EXTENT_BYTES, Epoch, ReplicaId, SnapshotId, VolumeId, mark};
use std::collections::BTreeSet;

/// The average time between the operator's actions.
const ACTION_GAP: Nanos = 120 * MILLISECOND;
/// With this many volumes in use, one is deleted before another is made.
pub(super) const VOLUMES_MAX: usize = 3;
/// The same for the snapshots of a volume, of which each rollback adds one.
const SNAPSHOTS_MAX: usize = 4;
/// How many of those actions are restores, in runs that have any.
const RESTORES_PERMILLE: u64 = 300;

/// How often copies are compared, by the fast wall clock.
const COMPARE_EVERY_MS: u64 = 400_000;

/// What the operator has asked for.
#[derive(Default)]
pub(super) struct Clones {
    /// Clones that are not ready, and may have been refused.
    requested: Vec<VolumeSetup>,
    count: u64,
    /// The latest mark of a rollback.
    mark: Option<SnapshotId>,
    /// The volumes that the operator has seen since the managers were last rebuilt.
    seen: BTreeSet<VolumeId>,
    /// Replicas that a rebuild has left on the disks, because other parts of their clones did not exist yet.
    left_out: BTreeSet<ReplicaId>,
}

impl World {
    /// Does one thing to a volume, and schedules the next.
    pub(crate) fn act_on_sources(&mut self) {
        if self.healed {
            return;
        }
        // A shared volume's rollback keeps its clients away for longer.
        let wait = self.fault_random.wait(if self.setup.shared { 4 * ACTION_GAP } else { ACTION_GAP });
        self.end_later(Fault::Sources, 0, 0, wait);
        let id = self.fault_random.pick(&self.volume_ids());
        self.act_on(id);
    }

    fn act_on(&mut self, id: VolumeId) {
        let is_used = |_: &&Volume| !self.healed && self.volumes.contains_key(&id);
        let Some(volume) = self.managers.volume(id).filter(is_used).cloned() else { return };
        let usable = volume.snapshots.iter().filter(|one| one.state == SnapshotState::Ready && !one.hidden);
        let usable: Vec<u64> = usable.map(|snapshot| snapshot.id.0).collect();
        let snapshot = if usable.is_empty() { 0 } else { self.fault_random.pick(&usable) };
        let of = v1::SnapshotRef { volume_name: volume.name.clone(), id: snapshot, ..Default::default() };
        // A rollback holds up the backups of its whole group, so the operator only sees to it that there are two volumes.
        if self.setup.backs_up_groups {
            match self.volumes.keys().filter(|id| self.closed_volume(**id).is_none()).count() {
                0 | 1 if self.has_room_for_volume() => self.clone_volume(&volume, of),
                3.. if !self.is_at_two_sites(id) => self.delete_volume(id),
                _ => {}
            }
            return;
        }
        if self.setup.has_restores
            && usable.len() <= SNAPSHOTS_MAX
            && self.fault_random.permille(RESTORES_PERMILLE)
            && self.restore_backup(&volume)
        {
            return;
        }
        match self.fault_random.below(14) {
            _ if usable.len() > SNAPSHOTS_MAX => {
                let name =
                    volume.snapshot(SnapshotId(snapshot)).map(|one| one.name.clone()).unwrap_or_default();
                self.operate(Request::DeleteSnapshot(v1::DeleteSnapshotRequest {
                    volume: volume.name,
                    name,
                }));
            }
            0..=2 if self.has_room_for_volume() => self.clone_volume(&volume, of),
            // A standby must last for some rounds.
            0..=3 if self.is_at_two_sites(id) && !self.fault_random.one_in(10) => {}
            0..=3 if self.volumes.len() > 1 => self.delete_volume(id),
            4 if volume.source.is_some() => {
                self.operate(Request::FlattenVolume(v1::FlattenVolumeRequest {
                    volume: self.volume_ref(id),
                }));
            }
            10 | 11 if volume.source.is_some() && self.setup.faults.contains(&Kind::SplitTakeOver) => {
                self.split_clone(id);
            }
            4..=10 if snapshot != 0 => self.prepare_rollback(id, snapshot, volume.attachment.is_none()),
            _ => self.snapshot(id),
        }
    }

    pub(super) fn has_room_for_volume(&self) -> bool {
        // On full disks, clones wait for their copies, and would pile up.
        let creating = self.managers.volumes().filter(|one| one.stage() == VolumeStage::Creating).count();
        self.volumes.len() + creating < VOLUMES_MAX
    }

    /// F2: the gateway keeps some clients and a copy, for longer than its leases, and is not told that it is replaced.
    fn split_clone(&mut self, id: VolumeId) {
        let (kept, new) = (self.fault_random.index(self.setup.nodes), self.wanted_gateway(id) + 1);
        let lease = self.setup.timing.lease.as_nanos() as Nanos;
        self.read_each_extent(id);
        self.split_take_over(id, &[kept], new % self.setup.gateways, lease, false);
        // By then, the clients' queues are full of requests that wait for a majority.
        self.end_later(Fault::ReadEachExtent(id), 0, 0, lease / 4 * 7);
    }

    fn clone_volume(&mut self, volume: &Volume, mut from: v1::SnapshotRef) {
        if self.fault_random.permille(300) {
            from.id = 0;
        }
        let volume = Some(self.expect_volume(volume.id, volume.size_bytes));
        let flatten = self.fault_random.permille(200);
        let request = v1::CloneVolumeRequest { volume, from: Some(from), flatten, may_share_data_key: true };
        self.operate(Request::CloneVolume(request));
    }

    /// Draws a volume that is like another one, and has at least this size. Its clients start if it is ever ready.
    pub(super) fn expect_volume(&mut self, like: VolumeId, size_bytes: u64) -> v1::CreateVolumeRequest {
        self.clones.count += 1;
        let random = &mut self.fault_random;
        let segment_bytes = EXTENT_BYTES * random.pick(&[4, 8, 16]);
        let setup = VolumeSetup {
            name: format!("clone-{}", self.clones.count),
            segments: (size_bytes + self.volumes[&like].setup.cut_bytes).div_ceil(segment_bytes) as u32
                + u32::from(random.permille(100)),
            segment_bytes,
            clients: random.between(1, CLONE_CLIENTS_MAX) as usize + usize::from(self.setup.shared),
            key: (self.setup.has_keys && random.permille(700)).then(|| random.pick(&KEY_NAMES)),
            ..self.volumes[&like].setup.clone()
        };
        let request = self.request_for(&setup);
        self.clones.requested.push(setup);
        request
    }

    fn prepare_rollback(&mut self, id: VolumeId, snapshot: u64, at_once: bool) {
        let wait = if at_once { 0 } else { self.fault_random.between(50, 200) * MILLISECOND };
        self.clear_volume_for(Fault::Rollback(id, SnapshotId(snapshot)), id, wait);
    }

    /// The managers learn during the wait that the clients have left. Those come back at any step of the action.
    pub(super) fn clear_volume_for(&mut self, action: Fault, id: VolumeId, wait: Nanos) {
        let wait = wait + self.unpublish_if_shared(id);
        let away = wait + self.fault_random.between(30, 300) * MILLISECOND;
        self.send_clients_away(id, self.now + away);
        self.end_later(action, 0, 0, wait);
    }

    pub(crate) fn roll_back_volume(&mut self, id: VolumeId, snapshot: SnapshotId) {
        let to = v1::SnapshotRef { volume: self.volume_ref(id), id: snapshot.0, ..Default::default() };
        self.operate(Request::RollBack(v1::RollBackRequest {
            to: vec![to],
            accept_loss: vec![id.0],
            ..Default::default()
        }));
    }

    pub(super) fn delete_volume(&mut self, id: VolumeId) {
        self.end_plan_for(id);
        self.retire_clients(id);
        self.volumes.remove(&id);
        self.insist_on_deletion(id);
    }

    /// Asks the managers to delete a volume, and again until they have.
    pub(crate) fn insist_on_deletion(&mut self, id: VolumeId) {
        let is_there =
            |volume: &&Volume| volume.retained.is_none() && volume.stage() != VolumeStage::Deleting;
        let Some(volume) = self.managers.volume(id).filter(is_there) else { return };
        let delete = v1::DeleteVolumeRequest { name: volume.name.clone(), force: true, ..Default::default() };
        let request = match self.fault_random.permille(200) {
            true => Request::RetainVolume(v1::RetainVolumeRequest { delete: Some(delete) }),
            false => Request::DeleteVolume(delete),
        };
        self.operate(request);
        self.end_later(Fault::Deletion(id), 0, 0, CHECK_AGAIN);
    }

    /// Deletes all volumes and snapshots, for the last round; `true` once there are none.
    pub(crate) fn delete_everything(&mut self) -> bool {
        self.volume_ids().into_iter().for_each(|id| self.delete_volume(id));
        if !self.managers.is_called_by(Process::Operator) {
            self.delete_snapshots();
        }
        self.managers.volumes().next().is_none()
    }

    /// The managers will continue from a state that was rebuilt from the disks.
    pub(super) fn note_rebuild(&mut self, state: &State, inventories: &[v1::Inventory]) {
        if state.volumes().values().any(Volume::is_rolling_back) {
            mark!("source.rebuilt_during_rollback");
        }
        self.clones.seen.clear();
        let found = inventories.iter().flat_map(|disk| &disk.replicas);
        let left_out = found.filter(|replica| !state.volumes().contains_key(&VolumeId(replica.volume)));
        self.clones.left_out.extend(left_out.map(|replica| ReplicaId(replica.id)));
    }

    /// Whether a replica stays on its disk although the managers do not know it (rule D1).
    pub(crate) fn is_left_out(&self, replica: ReplicaId) -> bool {
        self.clones.left_out.contains(&replica)
    }

    /// Rebuilt managers forget deletions, and which requests they have answered. So a deleted clone may be back, or be
    /// made a second time.
    fn delete_strays(&mut self) {
        let Clones { seen, requested, .. } = &mut self.clones;
        let is_wanted = |volume: &Volume| {
            self.volumes.is_empty()
                || self.volumes.contains_key(&volume.id)
                || requested.iter().chain(&self.awaited_volumes).any(|setup| setup.name == volume.name)
        };
        let strays = self.managers.volumes().filter(|volume| seen.insert(volume.id) && !is_wanted(volume));
        for id in strays.map(|volume| volume.id).collect::<Vec<_>>() {
            self.insist_on_deletion(id);
        }
    }

    /// The managers' state has changed.
    pub(super) fn follow_sources(&mut self) {
        self.delete_strays();
        sources_are_inherited::read_new_snapshots(self);
        for setup in std::mem::take(&mut self.clones.requested) {
            match self.managers.volume_named(&setup.name) {
                Some(volume) if volume.stage() == VolumeStage::Ready => self.use_volume(volume.id, setup),
                _ => self.clones.requested.push(setup),
            }
        }
        // These volumes are filled so quickly that chance would hardly bring a request in between.
        let latest = self
            .managers
            .volumes()
            .map(|volume| (volume.source.and_then(|source| source.mark), volume.id))
            .max();
        if let Some((mark, id)) = latest.filter(|(mark, _)| *mark > self.clones.mark) {
            self.clones.mark = mark;
            self.act_on(id);
        }
        for volume in self.managers.volumes() {
            let source = volume.source.as_ref();
            let parent = source.and_then(|source| self.managers.volume(source.volume));
            let snapshot = source.and_then(|source| parent?.snapshot(source.snapshot));
            if snapshot.is_some_and(|snapshot| snapshot.source.is_some()) {
                mark!("source.has_a_source");
            }
            if parent.is_some_and(|parent| parent.retained == Some(Retained::Trimmed)) {
                mark!("source.deleted_and_trimmed");
            }
            if source.is_some_and(|source| source.mark.is_some()) {
                mark!("source.rolled_back");
                if volume.rollback.is_some() {
                    mark!("source.rolled_back_during_fill");
                }
            }
        }
    }

    /// Whether no volume is being filled, rolled back, deleted or trimmed, or about to be.
    pub(crate) fn sources_are_settled(&self) -> bool {
        let is_settled = |volume: &Volume| match volume.retained {
            Some(retained) => retained == Retained::Trimmed,
            None => {
                self.volumes.contains_key(&volume.id)
                    && volume.is_primary()
                    && volume.rollback.is_none()
                    && volume.source.as_ref().is_none_or(|source| !source.fill)
            }
        };
        !self.managers.is_called_by(Process::Operator) && self.managers.volumes().all(is_settled)
    }

    /// A process is about to call the managers.
    pub(super) fn before_call(&mut self, request: &mut Request) {
        match request {
            // The scrub's own interval is so short that some comparison would always be running.
            Request::NodeHeartbeat(heartbeat) => {
                let is_wanted = self.setup.compares_regularly() && !self.healed;
                heartbeat.scrub_interval_ms = is_wanted.then_some(COMPARE_EVERY_MS);
            }
            Request::GatewayHeartbeat(heartbeat) => {
                let is_flat = |fill: &v1::FillReport| {
                    fill.durable && fill.source.is_some_and(|source| source.mark == 0)
                };
                for report in
                    heartbeat.attachments.iter().filter(|report| report.fill.as_ref().is_some_and(is_flat))
                {
                    self.observer.reports_filled(VolumeId(report.volume), Epoch(report.epoch));
                }
            }
            _ => {}
        }
    }
}
