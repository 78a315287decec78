//! What the managers say about the cluster and the drill's volume, and where a copy of that can go.

use quoin_api::v1::{self, ReplicaHealth};

/// One look at the cluster.
#[derive(Clone, Debug, Default)]
pub struct Sight {
    /// The cluster's status, which may be brief.
    pub status: v1::ClusterStatus,
    /// The drill's volume. It has one segment.
    pub volume: v1::Volume,
}

/// Whether the managers know this machine under that host name.
pub fn is_host(machine: &v1::Machine, host: &str) -> bool {
    machine.hosts.iter().chain([&machine.name]).any(|name| name == host)
}

impl Sight {
    /// The volume's copies, with those that are being added or dropped.
    pub fn copies(&self) -> impl Iterator<Item = &v1::Replica> {
        self.volume.segments.iter().flat_map(|segment| &segment.replicas)
    }

    /// The storage node with this name.
    pub fn node(&self, name: &str) -> Option<&v1::Node> {
        self.status.nodes.iter().find(|node| node.name == name)
    }

    /// The name of the storage node with this id.
    pub fn node_name(&self, id: u64) -> String {
        let node = self.status.nodes.iter().find(|node| node.id == id);
        node.map_or_else(|| id.to_string(), |node| node.name.clone())
    }

    /// The volume's copy on the storage node with this name.
    pub fn copy_on(&self, name: &str) -> Option<&v1::Replica> {
        let node = self.node(name)?;
        self.copies().find(|copy| copy.node == node.id)
    }

    /// Whether the volume has just the copies that it should have, and none is being moved.
    pub fn is_settled(&self) -> bool {
        self.copies().count() == self.volume.replicas as usize
            && self.volume.segments.iter().all(|segment| segment.change.is_none())
    }

    pub(crate) fn machine(&self, is_it: impl Fn(&v1::Machine) -> bool) -> Option<&v1::Machine> {
        self.status.machines.iter().find(|machine| is_it(machine))
    }

    /// The storage nodes and then the machines that are in maintenance.
    pub(crate) fn in_maintenance(&self) -> impl Iterator<Item = &str> {
        let nodes = self.status.nodes.iter().map(|node| (node.name.as_str(), node.maintenance_ms));
        let machines = self.status.machines.iter().map(|one| (one.name.as_str(), one.maintenance_ms));
        nodes.chain(machines).filter(|(_, left_ms)| *left_ms > 0).map(|(name, _)| name)
    }

    /// What has failed on other machines than this one. A storage node that no volume needs does not count.
    pub(crate) fn failure_beside(&self, name: &str) -> Option<String> {
        let own = self.machine(|machine| machine.name == name)?;
        let mut managers = self.status.managers.iter().filter(|one| !own.managers.contains(&one.id));
        if let Some(one) = managers.find(|one| one.role() == v1::ManagerRole::Voter && !one.reachable) {
            return Some(format!("manager {} does not answer", one.id));
        }
        // After an election, there are findings about nodes that are well, too.
        let is_down =
            |node: &v1::Node| !matches!(node.health(), v1::NodeHealth::Online | v1::NodeHealth::Unspecified);
        let others = || self.status.nodes.iter().filter(|node| !own.nodes.contains(&node.name));
        let mut serious = self.status.findings.iter().filter(|one| one.rank() != v1::FindingRank::Notable);
        serious
            .find(|one| others().any(|node| node.id == one.node && is_down(node)))
            .map(|one| one.text.clone())
    }

    /// Why the drill cannot go on yet.
    pub(crate) fn unrest(&self) -> Option<String> {
        if !self.status.healthy {
            return Some(self.status.problems.first().cloned().unwrap_or_default());
        }
        let is_in_sync = self.copies().all(|copy| copy.health() == ReplicaHealth::InSync);
        let is_ready = is_in_sync && self.is_settled() && self.volume.serving_gateway().is_some();
        (!is_ready).then(|| format!("the copies of {} are not all in place and in sync", self.volume.name))
    }

    /// A storage node that could take a copy, and has none.
    pub(crate) fn spare_node(&self) -> Option<&v1::Node> {
        self.status
            .nodes
            .iter()
            .find(|node| self.why_closed(node).is_none() && self.copies().all(|copy| copy.node != node.id))
    }

    /// Why a storage node cannot get a copy of the volume.
    pub(crate) fn why_closed(&self, node: &v1::Node) -> Option<&'static str> {
        if node.health() != v1::NodeHealth::Online {
            Some("not online")
        } else if matches!(node.mode(), v1::NodeMode::Cordoned | v1::NodeMode::Draining) {
            Some("cordoned or drained")
        } else if !node.serves(self.volume.pool()) {
            Some("in another pool, which needs a drill with --pool")
        } else {
            let is_left_out = self.volume.placement.as_ref().is_some_and(|wanted| !node.meets(&wanted.on));
            is_left_out.then_some("left out by --on or --zones")
        }
    }

    /// The request that brings a copy to this node. It takes the nearest one, so that the copies stay as far apart as
    /// they are. Of equals, the one beside the gateway stays, because the managers would bring a local copy back.
    pub fn move_to(&self, name: &str) -> Option<v1::MoveReplicaRequest> {
        let to = self.node(name)?;
        let gateway = self.volume.attachment.as_ref().map(|attachment| &attachment.machine);
        let holders = self.status.nodes.iter().filter(|node| self.copies().any(|copy| copy.node == node.id));
        let from = holders.max_by_key(|node| {
            (node.machine == to.machine, node.zone == to.zone, Some(&node.machine) != gateway)
        })?;
        let volume = self.volume.name.clone();
        Some(v1::MoveReplicaRequest { volume, segment: None, from: from.name.clone(), to: to.name.clone() })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Three machines, each with a manager, a gateway and two disks. The volume is on the first disks, and is used on
    /// host-3. Manager 2 leads.
    pub(crate) fn three_machines() -> Sight {
        let mut status = v1::ClusterStatus { healthy: true, ..Default::default() };
        let mut segment = v1::Segment::default();
        for number in 1..=3 {
            let host = format!("host-{number}");
            let nodes = vec![format!("{host}-a"), format!("{host}-b")];
            for (id, name) in (10 * number..).zip(nodes.clone()) {
                status.nodes.push(v1::Node { id, name, machine: host.clone(), ..Default::default() });
            }
            let health = ReplicaHealth::InSync.into();
            segment.replicas.push(v1::Replica { node: 10 * number, health, ..Default::default() });
            let role = v1::ManagerRole::Voter.into();
            status.managers.push(v1::Manager { id: number, leader: number == 2, role, ..Default::default() });
            let gateways = vec![host.clone()];
            status.machines.push(v1::Machine {
                hosts: vec![format!("{host}.example.net")],
                name: host,
                nodes,
                managers: vec![number],
                gateways,
                ..Default::default()
            });
        }
        let attachment = Some(v1::Attachment { gateway: "host-3".to_owned(), ..Default::default() });
        Sight {
            status,
            volume: v1::Volume { replicas: 3, segments: vec![segment], attachment, ..Default::default() },
        }
    }

    #[test]
    fn only_what_endangers_the_cluster_from_another_machine_is_a_second_failure() {
        let elsewhere = |sight: &Sight| ["host-1", "host-2"].map(|name| sight.failure_beside(name).is_some());
        let mut sight = three_machines();
        sight.status.managers.iter_mut().for_each(|one| one.reachable = one.id != 1);
        assert_eq!(elsewhere(&sight), [false, true]);
        sight.status.managers[0].reachable = true;
        sight.status.nodes[3].set_health(v1::NodeHealth::Faulty);
        for (rank, counts) in [(v1::FindingRank::Notable, false), (v1::FindingRank::Endangered, true)] {
            sight.status.findings = vec![v1::Finding { node: 21, rank: rank.into(), ..Default::default() }];
            assert_eq!(elsewhere(&sight), [counts, false]);
        }
        sight.status.nodes[3].set_health(v1::NodeHealth::Online);
        assert_eq!(elsewhere(&sight), [false; 2]);
    }

    #[test]
    fn a_host_is_the_machine_that_the_managers_say() {
        let mut status = three_machines().status;
        status.machines[1].hosts = vec!["host-1.example.org".to_owned()];
        let found = status.machines.iter().map(|machine| is_host(machine, "host-1.example.org"));
        assert_eq!(found.collect::<Vec<_>>(), [false, true, false]);
    }

    #[test]
    fn a_move_never_puts_two_copies_on_one_machine() {
        for host in ["host-1", "host-2", "host-3"] {
            assert_eq!(three_machines().move_to(&format!("{host}-b")).unwrap().from, format!("{host}-a"));
        }
    }
}
