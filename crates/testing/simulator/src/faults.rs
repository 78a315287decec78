//! Faults: how each kind begins and ends.

use crate::checker::never_stalled;
use crate::disk::Failing;
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::world::{Event, Process, World};
use quoin_backup::{JobId, Series};
use quoin_types::{SnapshotId, VolumeId, mark};
use serde::Deserialize;

/// Time enough for clients to connect and make a few requests.
const TURN_BACK_AFTER: Nanos = 200 * MILLISECOND;
/// A link that flaps works for at least this long.
const LINK_UP_MIN: Nanos = 100 * MILLISECOND;
/// How many clients read snapshots in one series, which lasts through several other faults.
const SERIES_CLIENTS: usize = 12;

/// A kind of fault. Scenario files write the names in kebab case: `kill-node`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Connections between two machines break, and both ends learn of it.
    BreakConnections,
    /// Nothing gets through between two machines, and neither is told.
    Partition,
    /// Nothing gets through from one machine to another.
    OneWayPartition,
    /// A storage node's machine is cut off from all others.
    IsolateNode,
    /// A storage node still reaches the managers, but no gateway and no other node: in one direction or both, once or
    /// again and again.
    CutLink,
    /// Messages between two machines are slow.
    SlowLink,
    KillNode,
    KillGateway,
    /// All storage nodes are killed at once.
    KillAll,
    PowerNode,
    PowerGateway,
    PowerAllNodes,
    PowerEverything,
    PauseNode,
    PauseGateway,
    HangDisk,
    SlowDisk,
    /// All I/O on a disk fails, so the node's process ends.
    FailDisk,
    /// Syncs fail, so the node's process ends.
    FailSyncs,
    /// All clients of a volume move to another gateway, even if the present one works.
    TakeOver,
    /// Clients ask several gateways for their volume at once.
    AttachRace,
    /// The old gateway reaches only one storage node, and the new one reaches the others.
    SplitTakeOver,
    /// All cluster managers are killed.
    ManagersAway,
    KillManager,
    PowerManager,
    PauseManager,
    /// A manager is cut off from the others and shows its watchers an outdated state.
    CutManager,
    /// A manager comes back with an empty directory.
    LoseManager,
    /// A manager comes back with its directory as it was before an earlier start.
    SetBackManager,
    /// Replicas are moved, added or removed.
    Reconfigure,
    /// A snapshot is taken or deleted.
    Snapshot,
    /// A series of clients reads snapshots, each at any gateway.
    ReadSnapshot,
    /// A group of snapshots of several volumes is taken or deleted.
    Group,
    /// The policy for all volumes is changed.
    Policy,
    /// A volume grows.
    Resize,
    /// A volume's limits are set, changed or removed.
    Limit,
    /// A block or a map entry is damaged: by a flipped bit, a bad sector, or a write that was dropped or misplaced.
    Rot,
    /// The copies of a volume are compared.
    Verify,
    /// A bit flips in the newest record of a journal, and the process ends before the next one.
    RotTail,
    /// A node comes back with an empty disk.
    Wipe,
    /// All clients of a volume disconnect for a while, and their gateway is stopped.
    Leave,
    /// A node stays away until everything is healed.
    LoseNode,
    /// A node is drained for a while.
    Drain,
    /// A plan of faults that happen at certain moments (`plans.rs`).
    AtMoment,
    /// A node comes back with its disk as it was before an earlier start.
    RollBack,
    /// Other users take all free space of the filesystem under a disk.
    FillFilesystem,
    /// One storage node, always the same, is slow, hangs, is cut off or goes away.
    TroubleOne,
    /// All managers lose their directories, and are rebuilt from the disks.
    LoseAllManagers,
    /// An initiator logs in again, while its former connection holds requests that the gateway reads only later.
    LeaveUnread,
    /// The operator moves a volume and its iSCSI initiators to another gateway.
    HandOver,
    /// Clients move to a gateway that reaches no storage node yet, lose it, and return to the one that it replaces.
    TurnBack,
    /// A gateway's publication of a shared volume is withdrawn. It gets a new one if its clients stay.
    Fence,
    /// A gateway's views come late while its calls go through, so it does not hear that it must yield.
    StallViews,
    /// A volume's clients hang up, whatever they are waiting for.
    KillClients,
    KillMover,
    /// A mover stops until others have taken over its jobs, and finds that days have passed.
    PauseMover,
    /// A mover no longer reaches the managers, but goes on with its jobs.
    CutMover,
    /// The bucket refuses all calls.
    BucketAway,
    /// The operator moves a volume to the other pool, even if it has not arrived in the first one.
    ChangePool,
}

impl Kind {
    /// Whether a node may come back without its data. Then other nodes must have that data, and room for another copy.
    pub(crate) fn loses_disks(self) -> bool {
        matches!(self, Kind::Wipe | Kind::RollBack | Kind::RotTail)
    }

    /// Whether it changes one volume or moves its clients, and leaves machines and links alone.
    fn is_per_volume(self) -> bool {
        matches!(
            self,
            Kind::TakeOver
                | Kind::AttachRace
                | Kind::Reconfigure
                | Kind::ChangePool
                | Kind::Snapshot
                | Kind::ReadSnapshot
                | Kind::Resize
                | Kind::Limit
                | Kind::Verify
                | Kind::LeaveUnread
                | Kind::HandOver
                | Kind::Fence
                | Kind::KillClients
        )
    }
}

/// What a fault hits. Each kind uses only some of these.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Victims {
    pub(crate) volume: VolumeId,
    pub(crate) node: usize,
    pub(crate) gateway: usize,
}

/// A fault that has to be ended after some time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    Partition,
    OneWay,
    Isolation,
    CutAgain,
    SlowLinks,
    SlowDisk,
    Disk,
    Race(VolumeId),
    FullFilesystem,
    Managers,
    Drain,
    TurnBack(VolumeId),
    CrashLoop,
    Rotation,
    Readers(VolumeId),
    Sources,
    Rewrap,
    Backups,
    Deletion(VolumeId),
    ReadEachExtent(VolumeId),
    Rollback(VolumeId, SnapshotId),
    Restore(VolumeId, Series, JobId),
    Standbys,
    Conversion(VolumeId, Series, JobId),
    Demotion(VolumeId),
    Migrations,
    AtSwitch(VolumeId),
}

impl World {
    /// Schedules the next fault.
    pub(crate) fn arm_fault(&mut self) {
        let wait = self.fault_random.wait(self.setup.fault_gap);
        self.queue.push(self.now + wait, Event::Fault);
    }

    pub(crate) fn begin_fault(&mut self) {
        if self.healed || self.setup.faults.is_empty() {
            return;
        }
        if self.is_between_rounds {
            return self.arm_fault();
        }
        if self.plan.is_some() && self.fault_random.permille(800) {
            // The plan causes its own faults.
            return self.arm_fault();
        }
        let kind = self.fault_random.pick(&self.setup.faults);
        let node = self.fault_random.index(self.setup.nodes);
        let gateway = self.fault_random.index(self.setup.gateways);
        let time = self.fault_random.wait(self.setup.fault_time).max(MILLISECOND);
        let mut volumes = self.volume_ids();
        // Otherwise each volume would see fewer changes, the more volumes there are.
        if !kind.is_per_volume() || self.fault_random.permille(300) {
            volumes = vec![self.fault_random.pick(&volumes)];
        }
        for volume in volumes {
            let victims = Victims { volume, node, gateway };
            self.trace.line(self.now, || format!("fault {kind:?}: {victims:?}, {time} ns"));
            self.carry_out_fault(kind, victims, time);
        }
        let is_grave = matches!(
            kind,
            Kind::KillAll
                | Kind::PowerAllNodes
                | Kind::PowerEverything
                | Kind::SplitTakeOver
                | Kind::TurnBack
                | Kind::IsolateNode
                | Kind::LoseAllManagers
        );
        // Sometimes the cluster gets time to recover: constant faults only show that nothing works.
        let pause = if is_grave { 700 } else { 60 };
        if self.fault_random.permille(pause) {
            let lossy_after = self.setup.timing.lossy_after.as_nanos() as Nanos;
            let wait = self.fault_random.below(2 * lossy_after);
            return self.queue.push(self.now + time + wait, Event::Fault);
        }
        self.arm_fault();
    }

    fn fail_disk(&mut self, node: usize, failing: Failing, time: Nanos) {
        self.nodes[node].disk.set_failing(Some(failing));
        self.end_later(Fault::Disk, node, 0, time);
    }

    fn fail_syncs(&mut self, node: usize, time: Nanos) {
        match self.fault_random.below(4) {
            0 => self.fail_disk(node, Failing::Syncs, time),
            // Accepted writes are lost only if a majority loses them, and no gateway remembers them (rule A2).
            1 => {
                (0..self.nodes.len()).for_each(|node| self.fail_disk(node, Failing::Syncs, time));
                (0..self.gateways.len()).for_each(|gateway| self.kill(Process::Gateway(gateway), time));
            }
            // Otherwise it is nearly always the journal's sync that fails first.
            _ => {
                let file =
                    self.fault_random.pick(&["map.", "layers", "data", "checkpoint.", "summary.", "starts"]);
                self.nodes[node].disk.set_failing(Some(Failing::NextSyncOf(file)));
            }
        }
    }

    pub(crate) fn carry_out_fault(&mut self, kind: Kind, victims: Victims, time: Nanos) {
        let Victims { volume, node, gateway } = victims;
        // Half of the time the leader, otherwise any manager.
        let manager = match self.fault_random.below(2) {
            0 => self.managers.leader(),
            _ => self.fault_random.index(self.managers.members.len()),
        };
        match kind {
            Kind::BreakConnections | Kind::Partition | Kind::OneWayPartition | Kind::SlowLink => {
                self.between_machines(kind, node, gateway, time);
            }
            Kind::IsolateNode => {
                let machine = self.nodes[node].machine;
                for other in 0..self.client_machine {
                    self.block(machine, other);
                    self.block(other, machine);
                }
                self.end_later(Fault::Isolation, machine, 0, time);
            }
            Kind::CutLink if self.setup.only_cuts_a_link => self.cut_link(0),
            Kind::CutLink => self.cut_link(node),
            Kind::KillNode => self.kill(Process::Node(node), time),
            Kind::KillGateway => self.kill(Process::Gateway(gateway), time),
            Kind::KillAll => {
                for node in 0..self.setup.nodes {
                    let away = self.fault_random.wait(time);
                    self.kill(Process::Node(node), away);
                }
            }
            Kind::PowerNode => self.lose_power(self.nodes[node].machine, time),
            Kind::PowerGateway => self.lose_power(self.gateways[gateway].machine, time),
            Kind::PowerAllNodes | Kind::PowerEverything => {
                let everything = kind == Kind::PowerEverything;
                let machines = self.setup.nodes + if everything { self.setup.gateways } else { 0 };
                for machine in 0..machines {
                    let away = self.fault_random.wait(time);
                    self.lose_power(machine, away);
                }
            }
            Kind::PauseNode => self.pause(Process::Node(node), time),
            Kind::PauseGateway => {
                self.pause(Process::Gateway(gateway), time);
                if self.fault_random.permille(500) {
                    self.send_clients_to(volume, gateway + 1);
                }
            }
            Kind::HangDisk => self.nodes[node].hung_until = self.now + time,
            Kind::SlowDisk => {
                self.nodes[node].slowness = self.fault_random.pick(&[5, 50]);
                self.end_later(Fault::SlowDisk, node, 0, time);
            }
            Kind::FailDisk => {
                let failing = self.fault_random.pick(&[Failing::Everything, Failing::AnyCall]);
                self.observer.harm.reads_have_failed = true;
                self.fail_disk(node, failing, time);
            }
            Kind::FailSyncs => self.fail_syncs(node, time),
            Kind::TakeOver => self.send_clients_to(volume, gateway),
            Kind::AttachRace => {
                for client in self.clients_of(volume) {
                    self.clients[client].target = self.fault_random.index(self.setup.gateways);
                }
                self.end_later(Fault::Race(volume), gateway, 0, time);
            }
            Kind::SplitTakeOver => {
                let restart = self.fault_random.permille(500);
                self.split_take_over(volume, &[node], gateway, time, restart);
            }
            Kind::ManagersAway => {
                for member in 0..self.managers.members.len() {
                    self.kill(Process::Manager(member), time);
                }
            }
            Kind::KillManager => self.kill(Process::Manager(manager), time),
            Kind::PowerManager => self.lose_power(self.managers.members[manager].machine, time),
            Kind::PauseManager => self.pause(Process::Manager(manager), time),
            Kind::CutManager => self.cut_manager(manager, 4 * time),
            Kind::LoseManager => self.lose_manager(manager, time),
            Kind::LoseAllManagers => self.lose_all_managers(time),
            Kind::SetBackManager => self.set_back_manager(manager, time),
            Kind::Reconfigure => self.reconfigure(volume),
            Kind::ChangePool => self.change_pool(volume),
            Kind::Snapshot => self.snapshot(volume),
            Kind::Group => self.group(volume),
            Kind::Policy => self.set_policy(),
            Kind::ReadSnapshot => self.read_snapshots(volume, SERIES_CLIENTS),
            Kind::Resize => self.resize(volume),
            Kind::Limit => self.limit(volume),
            Kind::Rot => self.rot(volume),
            Kind::Verify => self.verify(volume),
            Kind::RotTail => self.rot_tail(node, time),
            Kind::Wipe => self.wipe(node, time),
            Kind::Leave => {
                let away = time + self.fault_random.below(2 * SECOND);
                self.leave_volume(volume, away);
            }
            Kind::LoseNode => self.lose_node(node),
            Kind::Drain => self.drain_node(node, 8 * time),
            Kind::AtMoment => self.begin_plan(volume),
            Kind::RollBack => self.roll_back(node, time),
            Kind::FillFilesystem => self.fill_filesystem(node, time),
            Kind::LeaveUnread => self.leave_unread(volume, 2 * time),
            Kind::TurnBack => self.stalled_take_over(volume, time),
            Kind::HandOver => self.hand_over(volume, gateway),
            Kind::Fence => self.fence_some_gateway(victims),
            Kind::StallViews => self.stall_views(gateway),
            Kind::KillClients => self.send_clients_away(volume, self.now + time),
            Kind::TroubleOne => self.trouble_one(victims, time),
            Kind::KillMover | Kind::PauseMover | Kind::CutMover => self.trouble_mover(kind, time),
            Kind::BucketAway => self.bucket.away_until = self.now + time,
        }
    }

    /// Always the first node, so that the others stay healthy.
    fn trouble_one(&mut self, victims: Victims, time: Nanos) {
        let kinds = [
            Kind::PauseNode,
            Kind::HangDisk,
            Kind::SlowDisk,
            Kind::IsolateNode,
            Kind::KillNode,
            Kind::PowerNode,
        ];
        let kind = self.fault_random.pick(&kinds);
        self.carry_out_fault(kind, Victims { node: 0, ..victims }, 2 * time);
    }

    fn between_machines(&mut self, kind: Kind, node: usize, gateway: usize, time: Nanos) {
        let here = match self.setup.has_restores && self.fault_random.one_in(4) {
            true => self.movers[node % self.movers.len()].machine,
            false => self.nodes[node].machine,
        };
        // A storage node, a gateway, a mover, or the managers.
        let there = match self.fault_random.below(6) {
            0 | 1 => self.nodes[self.fault_random.index(self.setup.nodes)].machine,
            2 => self.managers.members[self.managers.leader()].machine,
            3 if !self.movers.is_empty() => self.movers[gateway % self.movers.len()].machine,
            _ => self.gateways[gateway].machine,
        };
        match kind {
            Kind::BreakConnections => self.break_connections(here, there),
            Kind::Partition => {
                self.block(here, there);
                self.block(there, here);
                self.end_later(Fault::Partition, here, there, time);
            }
            Kind::OneWayPartition => {
                let (from, to) = if self.fault_random.permille(500) { (here, there) } else { (there, here) };
                self.block(from, to);
                self.end_later(Fault::OneWay, from, to, time);
            }
            _ => {
                let by = self.fault_random.pick(&[5, 50, 200]) * MILLISECOND;
                self.network.set_slow(here, there, by);
                self.end_later(Fault::SlowLinks, here, there, time);
            }
        }
    }

    /// Lets a new gateway take over while the old one still reaches the `kept` nodes, so that only leases limit what it
    /// serves (rule R2). With `restart`, the other nodes restart and must still honour the leases they granted.
    pub(crate) fn split_take_over(
        &mut self,
        volume: VolumeId,
        kept: &[usize],
        gateway: usize,
        time: Nanos,
        restart: bool,
    ) {
        let old = self.wanted_gateway(volume);
        let new = if gateway == old { (gateway + 1) % self.setup.gateways } else { gateway };
        let (old_machine, new_machine) = (self.gateways[old].machine, self.gateways[new].machine);
        let time = time * 2;
        for member in 0..self.managers.members.len() {
            let machine = self.managers.members[member].machine;
            self.block(machine, old_machine);
            self.end_later(Fault::OneWay, machine, old_machine, time);
        }
        for other in 0..self.setup.nodes {
            let machine = self.nodes[other].machine;
            let cut = if kept.contains(&other) { new_machine } else { old_machine };
            self.block(cut, machine);
            self.block(machine, cut);
            self.end_later(Fault::Partition, cut, machine, time);
            if !kept.contains(&other) && restart {
                self.kill(Process::Node(other), MILLISECOND);
            }
        }
        // Half of the clients stay.
        for client in self.clients_of(volume).step_by(2) {
            self.clients[client].target = new;
        }
        self.end_later(Fault::Race(volume), new, 0, time);
    }

    /// The next gateway gets an epoch but no promises, and the old one does not hear of it.
    fn stalled_take_over(&mut self, volume: VolumeId, time: Nanos) {
        let old = self.wanted_gateway(volume);
        let new = (old + 1) % self.setup.gateways;
        let unheard = self.managers.members.iter().map(|member| (member.machine, self.gateways[old].machine));
        let unasked = self.nodes.iter().map(|node| (self.gateways[new].machine, node.machine));
        for (from, to) in unheard.chain(unasked).collect::<Vec<_>>() {
            self.block(from, to);
            self.end_later(Fault::OneWay, from, to, 2 * TURN_BACK_AFTER + time);
        }
        self.send_clients_to(volume, new);
        self.end_later(Fault::TurnBack(volume), old, new, TURN_BACK_AFTER);
    }

    /// The new gateway does not learn that its clients have left, until the old one's leases have ended.
    fn turn_back(&mut self, volume: VolumeId, old: usize, new: usize) {
        if !self.healed {
            let (machine, lease) = (self.gateways[new].machine, self.setup.timing.lease.as_nanos() as Nanos);
            self.block(self.client_machine, machine);
            self.end_later(Fault::OneWay, self.client_machine, machine, 2 * lease + SECOND);
            self.send_clients_to(volume, old);
        }
    }

    /// Some cuts end before a gateway notices, some while the managers act on them, and some long afterwards.
    fn cut_link(&mut self, node: usize) {
        if self.healed || self.now < self.link_cut_until {
            return;
        }
        let here = self.nodes[node].machine;
        let time = self.fault_random.pick(&[50, 2_900, 3_300, 8_000]) * MILLISECOND
            + self.fault_random.below(500 * MILLISECOND);
        let (inbound, outbound) = self.fault_random.pick(&[(true, true), (true, false), (false, true)]);
        if inbound != outbound {
            mark!("faults.link_is_cut_one_way");
        }
        let others = self.nodes.iter().map(|node| node.machine);
        let others: Vec<_> = others.chain(self.gateways.iter().map(|gateway| gateway.machine)).collect();
        for other in others {
            let ways = [inbound.then_some((other, here)), outbound.then_some((here, other))];
            for (from, to) in ways.into_iter().flatten() {
                self.block(from, to);
                self.end_later(Fault::OneWay, from, to, time);
            }
        }
        if self.now < self.link_back_at + never_stalled::usual(&self.setup) {
            mark!("faults.link_is_cut_again_at_once");
            self.link_flaps.push(self.now);
        }
        self.link_back_at = self.now + time;
        // The next cut may hit the copy while it catches up, or gets its vote back.
        let until_next = time + self.fault_random.between(LINK_UP_MIN, 2 * SECOND);
        self.link_cut_until = self.now + until_next;
        if self.fault_random.permille(500) {
            self.end_later(Fault::CutAgain, node, 0, until_next);
        }
    }

    fn cut_manager(&mut self, index: usize, time: Nanos) {
        self.managers.apart_until = self.now + time;
        self.wake_watchers();
        let machine = self.managers.members[index].machine;
        for other in (0..self.managers.members.len()).filter(|other| *other != index) {
            let other = self.managers.members[other].machine;
            self.block(machine, other);
            self.block(other, machine);
            self.end_later(Fault::Partition, machine, other, time);
        }
    }

    pub(crate) fn send_clients_to(&mut self, volume: VolumeId, gateway: usize) {
        let gateway = gateway % self.setup.gateways;
        self.clients_of(volume).for_each(|client| self.clients[client].target = gateway);
    }

    pub(crate) fn end_later(&mut self, fault: Fault, a: usize, b: usize, time: Nanos) {
        self.queue.push(self.now + time, Event::FaultEnds(fault, a, b));
    }

    pub(crate) fn end_fault(&mut self, fault: Fault, a: usize, b: usize) {
        match fault {
            Fault::Partition => {
                self.unblock(a, b);
                self.unblock(b, a);
            }
            Fault::OneWay => self.unblock(a, b),
            Fault::Isolation => {
                for other in 0..self.client_machine {
                    self.unblock(a, other);
                    self.unblock(other, a);
                }
            }
            Fault::CutAgain => self.cut_link(a),
            Fault::SlowLinks => self.network.no_longer_slow(),
            Fault::SlowDisk => self.nodes[a].slowness = 1,
            Fault::Disk => {
                self.nodes[a].disk.set_failing(None);
            }
            Fault::FullFilesystem => self.nodes[a].disk.set_full(false),
            Fault::Managers => self.add_managers(),
            Fault::Drain => self.open_node(a),
            Fault::TurnBack(volume) => self.turn_back(volume, a, b),
            Fault::CrashLoop => self.crash_again(a),
            Fault::Rotation => self.rotate(),
            Fault::Readers(volume) => self.read_snapshots(volume, a),
            Fault::Sources => self.act_on_sources(),
            Fault::Migrations => self.act_on_guests(),
            Fault::AtSwitch(volume) => self.strike_at_switch(volume, a),
            Fault::Rewrap => self.rewrap(),
            Fault::Backups => self.act_on_backups(),
            Fault::Rollback(volume, snapshot) => self.roll_back_volume(volume, snapshot),
            Fault::Restore(volume, series, backup) => self.restore_in_place(volume, series, backup, false),
            Fault::Standbys => self.act_on_standbys(),
            Fault::Conversion(volume, series, backup) => self.convert_to_standby(volume, series, backup),
            Fault::Demotion(volume) => self.demote(volume),
            Fault::ReadEachExtent(volume) => self.read_each_extent(volume),
            Fault::Deletion(volume) => self.insist_on_deletion(volume),
            Fault::Race(volume) => {
                if !self.healed {
                    self.send_clients_to(volume, a);
                }
            }
        }
    }

    /// Ends all faults for good, except that lost nodes stay away until [`World::start_lost_nodes`].
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.end_plan();
        self.unblock_all();
        self.network.no_longer_slow();
        for member in &mut self.managers.members {
            member.paused_until = member.paused_until.min(self.now);
        }
        for node in &mut self.nodes {
            node.slowness = 1;
            node.hung_until = node.hung_until.min(self.now);
            node.paused_until = node.paused_until.min(self.now);
            node.disk.set_failing(None);
            node.disk.set_full(false);
        }
        for gateway in &mut self.gateways {
            gateway.paused_until = gateway.paused_until.min(self.now);
        }
        for mover in &mut self.movers {
            mover.paused_until = mover.paused_until.min(self.now);
        }
        if self.setup.faults.contains(&Kind::Drain) {
            // When no request to drain one is in progress any more.
            (0..self.nodes.len()).for_each(|node| self.end_later(Fault::Drain, node, 0, 5 * SECOND));
        }
        for volume in self.volume_ids() {
            let target = self.fault_random.index(self.setup.gateways);
            self.send_clients_to(volume, target);
        }
    }
}
