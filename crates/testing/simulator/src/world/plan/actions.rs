//! The actions of a plan (`plans.rs`).

use crate::faults::{Fault, Victims};
use crate::plans::Action;
use crate::queue::{MILLISECOND, Nanos};
use crate::world::gateway::GatewayProcess;
use crate::world::{Event, Machine, Process, World};
use quoin_types::{BLOCK_BYTES, ReplicaRole, VolumeId};

impl World {
    pub(super) fn run_action(&mut self, volume: VolumeId, action: Action) {
        let time = self.fault_random.wait(self.setup.fault_time).max(MILLISECOND);
        let some = self.fault_random.index(self.nodes.len());
        let (node, source) = self.plan.as_ref().map_or((None, None), |plan| (plan.node, plan.source));
        let (node, source) = (node.unwrap_or(some), source.unwrap_or(some));
        let gateway = self.serving(volume).map_or(0, |(gateway, _)| gateway);
        let (node_machine, gateway_machine) = (self.nodes[node].machine, self.gateways[gateway].machine);
        match action {
            Action::Fault(kind) => self.carry_out_fault(kind, Victims { volume, node: some, gateway }, time),
            Action::PickSource => self.pick_source(some),
            Action::OnlySourceHears => self.only_source_hears(source, gateway_machine),
            Action::SlowPull => self.slow_pull(node, source),
            Action::CutNode => self.cut_both(node_machine, gateway_machine),
            Action::CutPeers => self.cut_peers(node),
            Action::MuteNode => self.cut(node_machine, gateway_machine),
            Action::UnmuteNode => self.unblock(node_machine, gateway_machine),
            Action::BreakSession => self.break_connections(node_machine, gateway_machine),
            Action::PowerNode => self.lose_power(node_machine, MILLISECOND),
            Action::PowerSource => self.lose_power(self.nodes[source].machine, MILLISECOND),
            Action::KillNode => self.kill(Process::Node(node), time),
            Action::PauseNode => self.pause(Process::Node(node), time),
            Action::HangNode => self.nodes[node].hung_until = self.now + time,
            Action::IsolateNode => self.isolate(node),
            Action::IsolateSource => self.isolate(source),
            Action::IsolateAnother => self.isolate_another([node, source]),
            Action::EndGateway => self.end_gateway_somehow(gateway, time),
            Action::PauseGateway => self.pause(Process::Gateway(gateway), time),
            Action::CutNextVoters => self.cut_next_voters(gateway_machine),
            Action::DelayViews => self.delay_views(gateway_machine),
            Action::IsolateKept => self.isolate_kept(),
            Action::DeafenFormer => self.deafen_former(volume, node, gateway),
            Action::SplitSegments => self.split_segments(volume, gateway, time),
            Action::RotUnderWrite => self.rot_under_write(volume),
            Action::RotSource => self.rot_on(volume, source),
            Action::KeepClientsThere => self.keep_clients_there(volume),
            Action::SparePlace => {
                self.volume_mut(volume).spared = self.plan.as_ref().and_then(|plan| plan.place);
            }
            Action::SomeClientsOnlyRead => {
                self.clients_of(volume)
                    .skip(1)
                    .step_by(2)
                    .for_each(|client| self.clients[client].only_reads = true);
            }
            Action::SplitOffReaders => self.split_beyond_lease(volume, &[some], gateway + 1, time),
            Action::ReadAcross => self.read_what_was_written(volume),
            Action::FillQueues => self.fill_queues(volume),
            Action::ClientsAway => self.send_clients_to(volume, gateway + 1),
            Action::SomeClientsAway => {
                self.clients_of(volume).step_by(2).for_each(|client| self.send_client(client, gateway + 1));
            }
            Action::OneClientAway => {
                let clients = self.clients_of(volume);
                let client = clients.start + self.fault_random.index(clients.len());
                self.send_client(client, gateway + 1);
            }
            Action::Reconnect => self.reconnect_cuts(),
        }
    }

    fn pick_source(&mut self, source: usize) {
        if let Some(plan) = &mut self.plan {
            plan.source = Some(source);
        }
    }

    fn only_source_hears(&mut self, source: usize, from: Machine) {
        for other in (0..self.nodes.len()).filter(|other| *other != source) {
            self.cut(from, self.nodes[other].machine);
        }
    }

    fn slow_pull(&mut self, node: usize, source: usize) {
        let by = self.fault_random.pick(&[2, 8, 20]) * MILLISECOND;
        self.network.set_slow(self.nodes[node].machine, self.nodes[source].machine, by);
        self.queue.push(self.now + 4 * by, Event::FaultEnds(Fault::SlowLinks, 0, 0));
    }

    fn cut_peers(&mut self, node: usize) {
        let machine = self.nodes[node].machine;
        (0..self.nodes.len()).for_each(|other| self.cut(self.nodes[other].machine, machine));
    }

    fn isolate_another(&mut self, but: [usize; 2]) {
        let others: Vec<usize> = (0..self.nodes.len()).filter(|other| !but.contains(other)).collect();
        if !others.is_empty() {
            let other = self.fault_random.pick(&others);
            self.isolate(other);
        }
    }

    fn isolate_kept(&mut self) {
        let kept = self.plan.as_mut().map(|plan| std::mem::take(&mut plan.kept)).unwrap_or_default();
        kept.into_iter().for_each(|node| self.isolate(node));
    }

    fn end_gateway_somehow(&mut self, gateway: usize, time: Nanos) {
        // A gateway on a node's machine is only killed: a loss of power would hit the node, too.
        if self.setup.local_gateways || self.fault_random.permille(500) {
            self.kill(Process::Gateway(gateway), time);
        } else {
            self.lose_power(self.gateways[gateway].machine, time);
        }
    }

    fn delay_views(&mut self, to: Machine) {
        let wait = self.fault_random.pick(&[20, 60, 200]) * MILLISECOND;
        self.delay_views_by(to, wait);
    }

    pub(in crate::world) fn delay_views_by(&mut self, to: Machine, wait: Nanos) {
        for member in 0..self.managers.members.len() {
            let from = self.managers.members[member].machine;
            self.block(from, to);
            self.queue.push(self.now + wait, Event::FaultEnds(Fault::OneWay, from, to));
        }
    }

    fn send_client(&mut self, client: usize, gateway: usize) {
        self.clients[client].target = gateway % self.setup.gateways;
    }

    fn keep_clients_there(&mut self, volume: VolumeId) {
        let place = self.plan.as_ref().and_then(|plan| plan.place);
        self.clients_of(volume).for_each(|client| self.clients[client].bounds = place);
    }

    fn read_what_was_written(&mut self, volume: VolumeId) {
        if let Some((segment, extent)) = self.plan.as_ref().and_then(|plan| plan.across) {
            self.read_across(volume, segment, extent);
        }
    }

    /// The gateway that has the volume under the latest epoch, and that epoch.
    pub(super) fn serving(&self, volume: VolumeId) -> Option<(usize, u64)> {
        self.exports(volume).max_by_key(|(_, epoch)| *epoch)
    }

    fn exports(&self, volume: VolumeId) -> impl Iterator<Item = (usize, u64)> {
        let export = move |(index, gateway): (usize, &GatewayProcess)| {
            gateway.export(volume).map(|export| (index, export.epoch.0))
        };
        self.gateways.iter().enumerate().filter_map(export)
    }

    fn cut(&mut self, from: Machine, to: Machine) {
        self.block(from, to);
        if let Some(plan) = &mut self.plan {
            plan.cuts.push((from, to));
        }
    }

    fn cut_both(&mut self, a: Machine, b: Machine) {
        self.cut(a, b);
        self.cut(b, a);
    }

    fn isolate(&mut self, node: usize) {
        let machine = self.nodes[node].machine;
        (0..self.client_machine).for_each(|other| self.cut_both(machine, other));
    }

    pub(super) fn reconnect_cuts(&mut self) {
        let cuts = self.plan.as_mut().map(|plan| std::mem::take(&mut plan.cuts)).unwrap_or_default();
        for (from, to) in cuts {
            self.unblock(from, to);
        }
    }

    /// C1: lets the gateway's further writes reach a majority of the former voters, and as few of the next as possible.
    fn cut_next_voters(&mut self, gateway_machine: Machine) {
        let Some(plan) = &self.plan else { return };
        let Some(segment) =
            self.managers.volume(plan.volume).and_then(|volume| volume.segments.get(plan.segment))
        else {
            return;
        };
        let with = |wanted: ReplicaRole| {
            let members = segment.members().filter(move |(_, role)| *role == wanted);
            members.filter_map(|(replica, _)| self.node_index(replica.node)).collect::<Vec<usize>>()
        };
        let (mut staying, leaving, mut cut) =
            (with(ReplicaRole::Voter), with(ReplicaRole::Outgoing).len(), with(ReplicaRole::Incoming));
        let needed = (staying.len() + leaving) / 2 + 1;
        let kept = staying.split_off(staying.len() - needed.saturating_sub(leaving).min(staying.len()));
        cut.extend(staying);
        for node in cut {
            self.cut_both(self.nodes[node].machine, gateway_machine);
        }
        if let Some(plan) = &mut self.plan {
            plan.kept = kept;
        }
    }

    fn deafen_former(&mut self, volume: VolumeId, node: usize, gateway: usize) {
        let former =
            self.exports(volume).filter(|(index, _)| *index != gateway).max_by_key(|(_, epoch)| *epoch);
        let Some((former, _)) = former else { return };
        let to = self.gateways[former].machine;
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.cut(self.nodes[other].machine, to);
        }
        for member in 0..self.managers.members.len() {
            self.cut(self.managers.members[member].machine, to);
        }
    }

    /// Attach, step 6: the old gateway keeps a majority of one segment's voters, and its clients use that segment. The
    /// new one gets all other nodes, and its clients use another segment.
    fn split_segments(&mut self, volume: VolumeId, gateway: usize, time: Nanos) {
        let Some(known) = self.managers.volume(volume) else { return };
        let (count, blocks) = (known.segments.len(), known.segment_bytes / BLOCK_BYTES);
        let at = self.fault_random.index(count);
        let mut kept = self.voter_nodes(known, at);
        kept.truncate(kept.len() / 2 + 1);
        let new = (gateway + 1) % self.setup.gateways;
        self.split_beyond_lease(volume, &kept, new, time);
        for client in self.clients_of(volume) {
            let segment = if self.clients[client].target == new { (at + 1) % count } else { at };
            self.clients[client].bounds = Some((segment as u64 * blocks, blocks));
        }
    }

    fn split_beyond_lease(&mut self, volume: VolumeId, kept: &[usize], new: usize, time: Nanos) {
        let time = time.max(self.setup.timing.lease.as_nanos() as Nanos);
        self.split_take_over(volume, kept, new % self.setup.gateways, time, false);
        if let Some(plan) = &mut self.plan {
            plan.hold = 2 * time;
        }
    }

    /// W1: damages a map entry, so that a write to part of its extent is refused, and lets more writes follow.
    fn rot_under_write(&mut self, volume: VolumeId) {
        let Some((segment, extent)) = self.rot_entry(volume) else { return };
        self.focus_plan(segment, Some(extent));
        if let Some(plan) = &mut self.plan {
            plan.across = Some((segment, extent));
        }
        self.write_across(volume, segment, extent);
    }
}
