//! The machines and pods of an ageing cluster, which come and go.

use super::{Cluster, HOUR, IN_USE, is_idle};
use crate::*;
use quoin_cluster::Host;
use quoin_cluster_manager::member::Caller;
use quoin_fleet::Outage;
use quoin_mover::{Lookout, Mover, Profile};
use quoin_types::InstanceId;
use quoin_types::identity::PUBLIC_KEY_BYTES;

impl Cluster {
    /// A pod joins with its service account and a new key.
    pub(super) fn join(&mut self, role: &str, name: &str) {
        let caller = Caller::Vouched(format!("{role}/{name}").parse().unwrap());
        let public_key = self.site.random.bytes_16().into_iter().cycle().take(PUBLIC_KEY_BYTES).collect();
        self.site.fleet.call_as(&caller, v1::JoinRequest { public_key, ..Default::default() }).unwrap();
    }

    /// Kubernetes gets a node with a gateway. Returns its name.
    pub(super) fn add_worker(&mut self) -> String {
        let name = self.unique("worker");
        self.join("gateway", &name);
        let gateway = self.site.fleet.add_gateway(&name);
        gateway.set_host(Host::reported(&name, &name));
        gateway.is_prompt = true;
        name
    }

    /// Such a node goes for good, and only half of them say so.
    pub(super) fn remove_worker(&mut self, name: String) {
        let fleet = &mut self.site.fleet;
        let mut gateway =
            fleet.gateways.remove(fleet.gateways.iter().position(|one| one.name() == name).unwrap());
        if self.site.random.one_in(2) {
            gateway.stop(&mut fleet.managers);
        }
        self.gone.push(name);
    }

    /// Some jobs run, and a mover crashes before it has opened a repository.
    pub(super) fn pass_pods(&mut self) {
        for _ in 0..3 {
            let name = self.unique("job");
            self.join("controller", &name);
        }
        let name = self.unique("mover");
        self.join("mover", &name);
        let (instance, host) = (InstanceId(self.site.random.bytes_16()), self.unique("host"));
        let profile = Profile {
            name: name.clone(),
            instance,
            address: format!("{name}:1"),
            jobs_max: 2,
            wrap_up_after: HOUR,
        };
        let heartbeat = Mover::new(profile, []).heartbeat(|_| 0);
        let host = Some(v1::Host { machine: host.clone(), name: host });
        self.call(v1::MoverHeartbeatRequest { host, ..heartbeat });
        self.gone.push(name);
    }

    pub(super) fn replace_mover(&mut self) {
        let last = v1::MoverHeartbeatRequest { leaving: true, ..self.site.movers[0].heartbeat() };
        self.site.fleet.call(last).unwrap();
        let name = self.unique("mover");
        self.join("mover", &name);
        self.site.movers[0] = self.site.start_mover(name, HOUR);
        self.site.movers[0].lookout = Lookout::new(12 * HOUR);
        self.site.report(0);
    }

    /// A new storage node takes the place of the last one.
    pub(super) fn replace_disk(&mut self) {
        let (old, host) = (self.site.fleet.nodes.len(), self.unique("server"));
        self.site.fleet.add_node_with(|node| node.host = host);
        let name = format!("node-{old}");
        self.call(v1::SetNodeModeRequest { name: name.clone(), mode: v1::NodeMode::Draining.into() });
        let id = id_of(&self.site.fleet, old as u64);
        self.until(|fleet| fleet.state().replica_count_on(id) == 0);
        let node = &mut self.site.fleet.nodes[old - 1];
        node.kill();
        self.gone.extend(Some(node.host.clone()).filter(|host| !host.is_empty()));
        self.until(|fleet| !fleet.state().nodes()[&id].health.is_online());
        self.call(v1::RemoveNodeRequest { name });
        self.done.disks += 1;
    }

    /// A gateway has started. Its identity does not outlive a reboot.
    pub(super) fn start_clients(&mut self, index: usize) {
        let name = self.site.fleet.gateways[index].name().to_owned();
        self.site.fleet.gateways[index].set_host(Host::reported(&format!("machine-{}", index + 1), &name));
        self.join("gateway", &name);
        for (volume, _) in IN_USE.iter().filter(|(_, at)| *at == index) {
            self.attach(&name, volume);
        }
    }

    pub(super) fn attach(&mut self, gateway: &str, volume: &str) {
        let gateway = self.site.fleet.gateways.iter().find(|one| one.name() == gateway).unwrap();
        let Request::Attach(request) = gateway.attach(volume) else { unreachable!() };
        self.call(request);
    }

    pub(super) fn reboot(&mut self, machine: u64) {
        let index = machine as usize - 1;
        let maintenance = |for_ms| v1::AnnounceMaintenanceRequest {
            name: format!("node-{machine}"),
            for_ms,
            owner: "updates".to_owned(),
            ..Default::default()
        };
        self.call(maintenance(600_000));
        self.call(v1::ReportShutdownRequest { names: vec![format!("machine-{machine}")], has_disks: false });
        let fleet = &mut self.site.fleet;
        fleet.gateways[index].stop_under_clients(&mut fleet.managers);
        fleet.run(SECOND);
        fleet.take_away(machine, Outage::Dead);
        self.run(20 * SECOND);
        self.site.fleet.bring_back(machine, Outage::Dead);
        self.start_clients(index);
        self.run(10 * SECOND);
        self.call(maintenance(0));
        self.until(|fleet| is_idle(fleet) && is_healthy(fleet));
    }
}
