//! Shared volumes. Each has a guest that migrates again and again: the even clients stand for one machine, and the odd
//! ones for the other. Now and then all work at once. The operator publishes a volume wherever its clients ask for it.

use super::client::Role;
use super::{Process, World};
use crate::faults::{Fault, Kind, Victims};
use crate::queue::{MILLISECOND, Nanos, SECOND};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_types::{VolumeId, mark};

/// The average time between the steps of a migration.
const STEP_GAP: Nanos = 100 * MILLISECOND;
/// Most fences are complete after this time.
const FENCE_TIME: Nanos = 700 * MILLISECOND;
/// The faults that also strike just when a turn begins or ends.
const AT_SWITCH: [Kind; 6] = [
    Kind::KillGateway,
    Kind::PauseGateway,
    Kind::PowerAllNodes,
    Kind::KillManager,
    Kind::KillClients,
    Kind::Fence,
];

impl World {
    /// The gateway whose turn it is, according to the managers.
    pub(crate) fn holder(&self, id: VolumeId) -> Option<usize> {
        let turn = self.managers.volume(id)?.serving()?;
        self.gateways.iter().position(|process| process.name == turn.gateway)
    }

    /// Takes one step with each guest, and schedules the next.
    pub(crate) fn act_on_guests(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.fault_random.wait(STEP_GAP);
        self.end_later(Fault::Migrations, 0, 0, wait);
        for id in self.volume_ids() {
            // This also ends a migration that faults have brought to a halt.
            if !self.setup.only_migrates && self.fault_random.one_in(25) {
                self.spread_clients(id);
                continue;
            }
            let (even, odd): (Vec<_>, Vec<_>) =
                self.clients_of(id).partition(|client| client.is_multiple_of(2));
            if !self.migrate(id, &even, &odd) {
                self.migrate(id, &odd, &even);
            }
        }
    }

    /// Takes the next step of a migration in this direction. Returns whether one was due.
    fn migrate(&mut self, id: VolumeId, source: &[usize], destination: &[usize]) -> bool {
        let (Some(&old), Some(&new)) = (source.first(), destination.first()) else { return false };
        let from = self.clients[old].target;
        let to = self.clients[new].target;
        let is_drained = source.iter().all(|client| self.clients[*client].is_idle());
        let is_open = destination.iter().all(|client| self.clients[*client].is_connected());
        // The last migration's fence would be a fault for the next.
        let is_settled = self.managers.volume(id).is_some_and(|volume| volume.sharers().count() == 1);
        match (self.clients[old].role, self.clients[new].role) {
            (Role::Works, Role::Works) if self.setup.only_migrates || self.fault_random.one_in(20) => {
                self.assign(destination, Role::Away, to);
            }
            (Role::Works, Role::Away) if is_settled || !self.setup.only_migrates => {
                let other = from + 1 + self.fault_random.index(self.setup.gateways - 1);
                self.assign(destination, Role::Probes, other);
            }
            (Role::Works, Role::Probes) if is_open => self.assign(source, Role::Flushes, from),
            (Role::Flushes, Role::Probes) if is_drained => self.assign(destination, Role::Works, to),
            (Role::Flushes, Role::Works) if is_drained && self.holder(id) == Some(to) => {
                self.assign(source, Role::Away, from);
                if from != to {
                    mark!("turns.guest_migrated");
                    self.fence(id, from);
                }
            }
            _ => return false,
        }
        true
    }

    /// Lets a volume's clients work at different gateways.
    pub(crate) fn spread_clients(&mut self, id: VolumeId) {
        let first = self.fault_random.index(self.setup.gateways);
        self.clients_of(id).for_each(|client| self.assign(&[client], Role::Works, first + client));
    }

    /// Lets them all connect to one gateway, and work there.
    pub(crate) fn gather_clients(&mut self, id: VolumeId) {
        self.send_clients_away(id, self.now);
        self.work_at(id, self.wanted_gateway(id));
    }

    fn work_at(&mut self, id: VolumeId, gateway: usize) {
        let clients: Vec<_> = self.clients_of(id).collect();
        self.assign(&clients, Role::Works, gateway);
    }

    /// Publishes a volume to a gateway that asks for it, if any client wants to use that one.
    pub(super) fn publish_for_clients(&mut self, id: VolumeId, gateway: usize) {
        let (Some(known), Some(used)) = (self.managers.volume(id), self.volumes.get(&id)) else { return };
        let name = &self.gateways[gateway].name;
        let is_wanted = self.clients[self.clients_of(id)]
            .iter()
            .any(|one| one.target == gateway && one.role != Role::Away);
        if is_wanted
            && (self.healed || used.away_until <= self.now)
            && known.access.publication_of(name).is_none()
        {
            let request = v1::PublishVolumeRequest {
                volume: self.volume_ref(id),
                gateway: name.0.clone(),
                ..Default::default()
            };
            self.operate(Request::PublishVolume(request));
        }
    }

    fn fence(&mut self, id: VolumeId, gateway: usize) {
        let gateway = self.gateways[gateway].name.0.clone();
        self.operate(Request::Fence(v1::FenceRequest {
            volume: self.volume_ref(id),
            gateway,
            ..Default::default()
        }));
    }

    /// Fences all gateways, as before a rollback. Returns how long to wait for that.
    pub(super) fn unpublish_if_shared(&mut self, id: VolumeId) -> Nanos {
        if !self.setup.shared {
            return 0;
        }
        self.operate(Request::Fence(v1::FenceRequest {
            volume: self.volume_ref(id),
            all: true,
            ..Default::default()
        }));
        FENCE_TIME
    }

    /// Fences a gateway, which often does not hear of it.
    pub(crate) fn fence_some_gateway(&mut self, Victims { volume, node, mut gateway }: Victims) {
        match (self.fault_random.below(4), self.holder(volume)) {
            // It keeps some clients and a copy, so only its leases end its reads (rule T7).
            (0, Some(holder)) => {
                let lease = self.setup.timing.lease.as_nanos() as Nanos;
                self.work_at(volume, holder);
                self.split_take_over(volume, &[node], gateway, lease / 2, false);
                self.end_later(Fault::ReadEachExtent(volume), 0, 0, lease / 2);
                gateway = holder;
            }
            // It is published again while its old connections are open (rule T6).
            (1, _) => self.hold_views(Process::Gateway(gateway), self.now + 2 * SECOND),
            _ => {}
        }
        self.fence(volume, gateway);
    }

    /// Some stalls outlast the time that a gateway has to yield (rule T3).
    pub(crate) fn stall_views(&mut self, gateway: usize) {
        let time = self.fault_random.pick(&[300, 1_500, 7_000]) * MILLISECOND;
        self.hold_views(Process::Gateway(gateway), self.now + time);
    }

    /// A gateway's turn begins or ends. Chance alone would seldom bring a fault just then.
    pub(super) fn note_switch(&mut self, id: VolumeId, gateway: usize) {
        if self.steady_since.is_some() && self.fault_random.one_in(15) {
            let wait = self.fault_random.wait(self.setup.delay.1);
            self.end_later(Fault::AtSwitch(id), gateway, 0, wait);
        }
    }

    pub(crate) fn strike_at_switch(&mut self, volume: VolumeId, gateway: usize) {
        let kind = self.fault_random.pick(&AT_SWITCH);
        if !self.healed && self.setup.faults.contains(&kind) && self.volumes.contains_key(&volume) {
            let victims = Victims { volume, node: self.fault_random.index(self.setup.nodes), gateway };
            self.trace.line(self.now, || format!("fault {kind:?} at a change of turns: {victims:?}"));
            self.carry_out_fault(kind, victims, self.setup.fault_time);
        }
    }
}
