//! H1: takes the cluster at its word. As soon as the status says that any machine can fail, or maintenance is granted, a
//! machine goes, and the volumes must open. Their histories show in the end whether they had the right data.

use super::manager::HEARTBEAT;
use super::nbd_client::Command;
use super::{Machine, Process, World};
use crate::checker::exempt;
use crate::queue::{Nanos, SECOND};
use crate::run::{HEALING_MAX, report, step, until};
use quoin_api::v1::{self, Condition};
use quoin_cluster::Volume;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_replication::writer::VoterHealth;
use quoin_types::{VolumeId, mark};
use std::collections::BTreeSet;

pub(super) const BEAT: Nanos = HEARTBEAT.as_nanos() as Nanos;
/// How long a fault may go unnoticed, as the manual states it.
pub(super) const UNNOTICED_MAX: Nanos = 40 * BEAT;
/// The same for what a fault has left behind, once all processes run again.
pub(super) const AFTERMATH_MAX: Nanos = 5 * BEAT;
/// Longer than any run.
pub(super) const FOR_EVER: Nanos = 86_400 * SECOND;

/// Whether a volume has enough copies to work without one of them.
fn has_spare(volume: &Volume) -> bool {
    volume.settings.replicas > 2 || (volume.settings.replicas == 2 && volume.may_shrink())
}

impl World {
    /// What `quoin status` shows.
    pub(crate) fn status(&mut self) -> Result<v1::ClusterStatus, String> {
        let end = self.now + HEALING_MAX;
        while self.now < end {
            let request = Request::GetStatus(v1::GetStatusRequest { brief: true });
            if let Some(Answer::Reply(Reply::GetStatus(status))) = self.inquire(request)? {
                return Ok(status);
            }
        }
        Err("the managers give no status".into())
    }

    /// Detaches a volume, and keeps its clients away until [`World::wake_volumes`].
    pub(crate) fn rest_volume(&mut self, id: VolumeId) {
        self.trace.line(self.now, || format!("volume {id} rests"));
        self.volume_mut(id).is_resting = true;
        self.send_clients_away(id, self.now);
        for index in 0..self.gateways.len() {
            if self.gateways[index].export(id).is_some() && self.gateways[index].paused_until <= self.now {
                self.release_volume(index, id);
            }
        }
    }

    pub(super) fn wake_volumes(&mut self) {
        self.volumes.values_mut().for_each(|volume| volume.is_resting = false);
    }

    /// For the time after faults: follows the advice until the cluster promises something, and tests that.
    pub(crate) fn test_first_promise(&mut self) -> Result<(), String> {
        until(self, HEALING_MAX, "not all processes start", |world| {
            world.nodes.iter().all(|process| process.node.is_some())
                && world.gateways.iter().all(|process| process.running.is_some())
                && world.managers.members.iter().all(|process| process.member.is_some())
                && !world.managers.is_called_by(Process::Operator)
        })?;
        let was_active = std::mem::replace(&mut self.workload.active, false);
        step(self, AFTERMATH_MAX)?;
        let end = self.now + 2 * HEALING_MAX;
        // Disks that are too small stay full.
        while !self.test_promise()? && !self.setup.fills {
            let status = self.status()?;
            if self.now >= end {
                return Err(format!("the advice does not lead to a healthy cluster: {:?}", status.causes));
            }
            self.follow_advice(&status)?;
            step(self, BEAT)?;
        }
        self.wake_volumes();
        self.workload.active = was_active;
        Ok(())
    }

    /// Asks whether a machine can go, and if so takes it away. Returns whether it did.
    pub(super) fn test_promise(&mut self) -> Result<bool, String> {
        let node = self.fault_random.index(self.nodes.len());
        if self.nodes[node].node.is_some() && self.fault_random.one_in(2) {
            return self.test_maintenance(node);
        }
        let machine = match self.fault_random.below(6) {
            0 => self.gateways[self.fault_random.index(self.gateways.len())].machine,
            1 => self.managers.members[self.managers.leader()].machine,
            _ => self.nodes[node].machine,
        };
        self.test_verdict(machine)
    }

    /// Returns whether it was granted.
    pub(super) fn test_maintenance(&mut self, node: usize) -> Result<bool, String> {
        let id = self.nodes[node].id();
        // The managers learn of a copy that has just come back only with the gateway's next report.
        let mut in_use = self.volumes_in_sync_on(node);
        if self.state().is_some_and(|state| state.nodes().get(&id).is_some_and(|it| !it.health.is_online())) {
            step(self, AFTERMATH_MAX)?;
            in_use = &in_use & &self.volumes_in_sync_on(node);
        }
        let granted = self.announce_maintenance(node, 600_000)?;
        if let Some(nodes) = &granted {
            mark!("promises.maintenance_is_tested");
            let is_unheard = nodes.iter().all(|node| node.health() == v1::NodeHealth::Unreachable);
            let is_promised = |volume: &Volume| {
                let is_waiting = is_unheard && !has_spare(volume) && !in_use.contains(&volume.id);
                // It says nothing about volumes that have no copy there.
                volume.replicas().any(|(.., copy)| copy.node == id)
                    && !exempt!("volume_waits_for_the_machine_already", is_waiting)
            };
            self.do_without(self.nodes[node].machine, is_promised)
                .map_err(|why| format!("maintenance was granted, but {why}"))?;
        }
        // It may also have been granted without an answer.
        self.announce_maintenance(node, 0)?;
        Ok(granted.is_some())
    }

    /// The volumes whose gateways have a copy in sync on this node.
    fn volumes_in_sync_on(&self, node: usize) -> BTreeSet<VolumeId> {
        let reports = self.volumes.keys().filter_map(|id| report(self, *id));
        let using = reports.filter(|it| {
            it.replicas
                .iter()
                .any(|copy| copy.node == self.nodes[node].name && copy.health == VoterHealth::InSync)
        });
        using.map(|report| report.volume).collect()
    }

    /// Returns whether the status has promised anything.
    pub(super) fn test_verdict(&mut self, machine: Machine) -> Result<bool, String> {
        let status = self.status()?;
        let verdict = status.verdict.unwrap_or_default();
        let is_all = verdict.condition() == Condition::Safe;
        if !is_all && !status.healthy {
            return Ok(false);
        }
        mark!("promises.verdict_is_tested");
        self.do_without(machine, |volume| is_all || (has_spare(volume) && volume.source.is_none()))
            .map_err(|why| format!("the status said {:?}, but {why}", verdict.text))?;
        Ok(true)
    }

    /// Returns the nodes of the machine, if the request is granted.
    fn announce_maintenance(&mut self, node: usize, for_ms: u64) -> Result<Option<Vec<v1::Node>>, String> {
        let request = v1::AnnounceMaintenanceRequest {
            name: self.nodes[node].name.clone(),
            for_ms,
            ..Default::default()
        };
        Ok(match self.inquire(Request::AnnounceMaintenance(request))? {
            Some(Answer::Reply(Reply::AnnounceMaintenance(reply))) => Some(reply.nodes),
            _ => None,
        })
    }

    /// Cuts a machine's power, and reads the volumes that were promised to work at any other gateway.
    fn do_without(&mut self, machine: Machine, is_promised: impl Fn(&Volume) -> bool) -> Result<(), String> {
        let is_left = |index: &usize| {
            self.gateways[*index].machine != machine && self.gateways[*index].running.is_some()
        };
        let gateways: Vec<usize> = (0..self.gateways.len()).filter(is_left).collect();
        let promised = self.managers.volumes().filter(|volume| is_promised(volume) && !gateways.is_empty());
        let promised: Vec<VolumeId> = promised.map(|volume| volume.id).collect();
        self.trace.line(self.now, || format!("machine {machine} is taken away"));
        self.workload.active = false;
        self.lose_power(machine, FOR_EVER);
        for id in promised {
            // Deleted volumes have no clients, and standbys admit none.
            let Some(volume) = self.volumes.get(&id).filter(|_| self.closed_volume(id).is_none()) else {
                continue;
            };
            let size_bytes = volume.setup.size_bytes();
            if volume.is_resting {
                mark!("promises.detached_volume_is_opened");
            }
            if volume.is_resting || !gateways.contains(&self.wanted_gateway(id)) {
                let gateway = self.fault_random.pick(&gateways);
                self.send_clients_to(id, gateway);
                self.send_clients_away(id, self.now);
            }
            self.volume_mut(id).is_resting = false;
            self.demand(id, Command::Read, 0, size_bytes)
                .map_err(|why| format!("without machine {machine}, {why}"))?;
        }
        self.power_back(machine);
        Ok(())
    }
}
