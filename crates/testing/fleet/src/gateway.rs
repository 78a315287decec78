//! A gateway whose copies are in sync whenever it reaches their nodes, and whose new copies take a fixed time to fill.

use crate::keys::Keys;
use crate::layout::id;
use crate::sources::Work;
use crate::{Layout, Managers};
use quoin_api::v1::{self, ReplicaHealth, ReplicaRole};
use quoin_cluster::State;
use quoin_cluster_manager::member::{Answer, Reply, Request, Ticket};
use quoin_cluster_manager::watch::GatewayWatch;
use quoin_types::{GatewayId, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Whether a gateway runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Life {
    /// It serves clients and reports.
    Running,
    /// It serves clients, but cannot reach the managers.
    CutOff,
    /// Its machine is gone.
    Dead,
}

/// The model of a gateway.
pub struct Gateway {
    /// Whether it runs.
    pub life: Life,
    /// Whether its volumes have no clients.
    pub is_idle: bool,
    /// Whether it reports as soon as it has a new view, instead of with its next heartbeat.
    pub is_prompt: bool,
    /// For how long limits have held back each of its volumes, and still do.
    pub held_back_ms: u64,
    /// The initiators of each of its volumes that no longer answer.
    pub silent_initiators: Vec<String>,
    /// The initiators that it sends elsewhere in vain.
    pub failed_redirects: Vec<v1::FailedRedirect>,
    /// The age of the oldest request of each of its volumes.
    pub waiting_ms: u64,
    /// The requests that it has ever answered.
    pub load: v1::Load,
    /// Whether its watch delivers nothing, although its heartbeats arrive.
    pub is_watch_stalled: bool,
    /// How long views take to reach it.
    pub view_delay: Duration,
    /// How long its heartbeats take to reach the managers.
    pub heartbeat_delay: Duration,
    /// Whether it gives up its pauses for groups of snapshots before the release (rule N8).
    pub is_impatient: bool,
    /// What becomes of freezing, if its clients offer that. With `Unspecified`, it never ends.
    pub freeze: Option<v1::Freeze>,
    /// The nodes that it cannot reach, although others can.
    pub cut_off_from: BTreeSet<u64>,
    /// The replicas that it reports as failed, from the next change of their volume on.
    pub failed: BTreeSet<u64>,
    /// The volumes whose fills stand still.
    pub stalled_fills: BTreeSet<u64>,
    /// The volumes whose fills take a thousand times as long, although nothing holds them up.
    pub slow_fills: BTreeSet<u64>,
    /// Whether it still waits for the leases of earlier gateways.
    pub awaits_leases: bool,
    /// Its keys.
    pub keys: Keys,
    layout: Layout,
    /// The heartbeat of the last step.
    pending: Option<Ticket>,
    /// Its heartbeat, with the reports that were sent last.
    heartbeat: v1::GatewayHeartbeatRequest,
    /// The messages that are on their way, each with the time when it was sent.
    views: VecDeque<(Moment, v1::GatewayView)>,
    heartbeats: VecDeque<(Moment, v1::GatewayHeartbeatRequest)>,
    watch: GatewayWatch,
    whole: v1::GatewayView,
    volumes: BTreeMap<u64, Served>,
    /// What was in its way when the reports were made.
    obstacles: Obstacles,
}

/// What keeps the copies on some nodes from working.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct Obstacles {
    /// Nodes that take no connections.
    pub(crate) closed: BTreeSet<u64>,
    /// Nodes that take connections, but whose disks do not answer.
    pub(crate) hung: BTreeSet<u64>,
    pub(crate) cannot_pull: BTreeSet<u64>,
}

#[derive(Default)]
struct Served {
    attachment: v1::Attachment,
    /// The first snapshot that it has taken since the volume had clients.
    unchanged_since: Option<u64>,
    generations: Vec<u64>,
    /// The members of all segments, with their nodes.
    members: Vec<(u64, u64)>,
    /// The nodes of the segments with two voters. Without one of those, it gets nothing done.
    paired: BTreeSet<u64>,
    work: Work,
    /// The members that have failed, or were on disks which their nodes have replaced.
    wiped: BTreeSet<u64>,
    /// When each learner is filled.
    filled: BTreeMap<u64, Moment>,
    /// The snapshots that it was asked for, which it takes at once.
    taken: Vec<u64>,
    /// The members of groups that it has placed.
    pauses: BTreeMap<u64, v1::Pause>,
    /// The comparison that it was asked for, which ends at once.
    comparison: Option<v1::Comparison>,
    /// Kept for as long as nothing changes.
    report: Option<v1::AttachmentReport>,
}

impl Gateway {
    pub(crate) fn new(layout: &Layout, number: u64) -> Self {
        Self::named(layout, number, format!("gateway-{number}"))
    }

    pub(crate) fn named(layout: &Layout, number: u64, gateway: String) -> Self {
        let (instance, machine) = (id(number).to_vec(), layout.node(number).machine);
        Self {
            life: Life::Running,
            is_idle: false,
            is_prompt: false,
            held_back_ms: 0,
            silent_initiators: Vec::new(),
            failed_redirects: Vec::new(),
            waiting_ms: 0,
            load: v1::Load::default(),
            is_watch_stalled: false,
            view_delay: Duration::ZERO,
            heartbeat_delay: Duration::ZERO,
            views: VecDeque::new(),
            heartbeats: VecDeque::new(),
            is_impatient: false,
            freeze: None,
            cut_off_from: BTreeSet::new(),
            failed: BTreeSet::new(),
            pending: None,
            stalled_fills: BTreeSet::new(),
            slow_fills: BTreeSet::new(),
            awaits_leases: false,
            keys: Keys::new(number),
            layout: *layout,
            watch: GatewayWatch::new(GatewayId(gateway.clone()), true),
            heartbeat: v1::GatewayHeartbeatRequest {
                gateway,
                instance,
                machine,
                version: crate::VERSION.to_owned(),
                probes: true,
                seen: Some(v1::Seen::default()),
                ..Default::default()
            },
            whole: v1::GatewayView::default(),
            volumes: BTreeMap::new(),
            obstacles: Obstacles::default(),
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.heartbeat.gateway
    }

    /// Says goodbye to the managers, and ends.
    pub fn stop(&mut self, managers: &mut Managers) {
        let last = v1::GatewayHeartbeatRequest { leaving: true, ..self.heartbeat.clone() };
        managers.heartbeat(&last, Request::GatewayHeartbeat);
        self.life = Life::Dead;
    }

    /// The same, while its clients are still connected.
    pub fn stop_under_clients(&mut self, managers: &mut Managers) {
        let in_use = self.heartbeat.attachments.iter().filter(|report| report.clients > 0);
        self.heartbeat.stranded = in_use.map(|report| report.volume).collect();
        self.stop(managers);
        self.heartbeat.stranded.clear();
    }

    /// Starts another process after the last one has ended.
    pub fn start(&mut self) {
        self.heartbeat.gone.push(self.heartbeat.instance.clone());
        self.heartbeat.instance[0] += 1;
        self.life = Life::Running;
    }

    /// The request with which it takes a volume over for a client, or asks for a turn.
    pub fn attach(&self, volume: &str) -> Request {
        let (gateway, instance) = (self.heartbeat.gateway.clone(), self.heartbeat.instance.clone());
        Request::Attach(v1::AttachRequest {
            volume: volume.to_owned(),
            gateway,
            instance,
            take_over: true,
            version: crate::VERSION.to_owned(),
            ..Default::default()
        })
    }

    /// From now on it says that it runs there.
    pub fn set_host(&mut self, host: quoin_cluster::Host) {
        self.heartbeat.machine = host.machine;
        self.heartbeat.host = host.name;
    }

    /// From now on it serves iSCSI at this address, and all its clients are initiators.
    pub fn serve_iscsi(&mut self, address: &str) {
        self.heartbeat.iscsi_addresses = vec![address.to_owned()];
        self.heartbeat.host.clone_from(&self.heartbeat.machine);
    }

    /// From now on it names this version in its heartbeats.
    pub fn set_version(&mut self, version: &str) {
        version.clone_into(&mut self.heartbeat.version);
    }

    /// The request that it makes when an initiator logs in.
    pub fn log_in(&self, volume_id: u64, take_over_epoch: Option<u64>) -> Request {
        let (gateway, instance) = (self.heartbeat.gateway.clone(), self.heartbeat.instance.clone());
        Request::Attach(v1::AttachRequest {
            version: crate::VERSION.to_owned(),
            volume_id,
            gateway,
            instance,
            redirects: true,
            take_over_epoch,
            ..Default::default()
        })
    }

    /// What it has learned from its watch, if the layout checks watches.
    pub fn view(&self) -> &v1::GatewayView {
        &self.whole
    }

    pub(crate) fn holds_leases_as(&self, process: &[u8]) -> bool {
        self.life != Life::Dead && self.heartbeat.instance == process
    }

    pub(crate) fn step(&mut self, managers: &mut Managers, obstacles: &Obstacles, mut is_due: bool) {
        if self.life != Life::Running {
            return;
        }
        if let Some(Answer::Reply(Reply::GatewayHeartbeat(reply))) =
            self.pending.take().and_then(|pending| managers.answer(pending))
        {
            let result = |v1::Probe { node, address, start_count }| {
                let is_closed = obstacles.closed.contains(&node) || self.cut_off_from.contains(&node);
                let error = if is_closed { "no answer" } else { "" }.to_owned();
                v1::ProbeResult { node, address, error, start_count }
            };
            self.heartbeat.seen.iter_mut().for_each(|seen| seen.reply = reply.stamp);
            is_due |= reply.report_again;
            self.heartbeat.probed = reply.probe.into_iter().map(result).collect();
            self.heartbeat.key_results =
                reply.key_orders.iter().filter_map(|order| self.keys.answer(order)).collect();
        }
        let seen = self.heartbeat.seen;
        self.follow_watch(managers);
        is_due |= self.is_prompt && self.heartbeat.seen != seen;
        let now = managers.now();
        if is_due {
            self.report(obstacles, now);
        }
        while let Some((_, heartbeat)) =
            self.heartbeats.pop_front_if(|(sent, _)| now.since(*sent) >= self.heartbeat_delay)
        {
            self.pending = Some(managers.heartbeat(&heartbeat, Request::GatewayHeartbeat));
        }
    }

    fn follow_watch(&mut self, managers: &mut Managers) {
        let now = managers.now();
        if !self.is_watch_stalled {
            self.views.extend(managers.watch(|state| self.watch.next(state)).map(|news| (now, news)));
        }
        while let Some((sent, news)) =
            self.views.pop_front_if(|(sent, _)| now.since(*sent) >= self.view_delay)
        {
            self.see(&news, &managers.leader().state(), now);
            self.heartbeat.seen.iter_mut().for_each(|seen| seen.view_revision = news.revision);
            if self.layout.checks_watches {
                self.whole.update(news);
                if sent == now {
                    let name = GatewayId(self.heartbeat.gateway.clone());
                    assert_eq!(self.whole, managers.leader().gateway_view(&name));
                }
            }
        }
    }

    /// Sends a heartbeat on its way.
    fn report(&mut self, obstacles: &Obstacles, now: Moment) {
        let obstacles = Obstacles { closed: &obstacles.closed | &self.cut_off_from, ..obstacles.clone() };
        if self.obstacles != obstacles {
            self.obstacles = obstacles;
            self.volumes.values_mut().for_each(|served| served.report = None);
        }
        self.heartbeat.attachments = self
            .volumes
            .iter_mut()
            .map(|(id, served)| served.report(*id, &self.obstacles, self.layout.copy_time, now))
            .collect();
        self.heartbeat.load = Some(self.load);
        self.heartbeat.failed_redirects.clone_from(&self.failed_redirects);
        for report in &mut self.heartbeat.attachments {
            (report.held_back_ms, report.at_limit) = (self.held_back_ms, self.held_back_ms > 0);
            report.waiting_ms = self.waiting_ms;
        }
        if self.is_idle {
            self.heartbeat.attachments.iter_mut().for_each(|report| report.clients = 0);
        }
        for (served, report) in self.volumes.values_mut().zip(&mut self.heartbeat.attachments) {
            let since = served.unchanged_since.or(served.taken.first().copied());
            served.unchanged_since = since.filter(|_| report.clients == 0);
            report.unchanged_since = served.unchanged_since.unwrap_or_default();
        }
        if !self.heartbeat.iscsi_addresses.is_empty() {
            for report in &mut self.heartbeat.attachments {
                let (clients, silent) = (report.clients, self.silent_initiators.clone());
                report.iscsi = Some(v1::IscsiUsage { clients, silent, ..Default::default() });
            }
        }
        for (served, report) in self.volumes.values().zip(&mut self.heartbeat.attachments) {
            let slowdown = if self.slow_fills.contains(&report.volume) { 1000 } else { 1 };
            let fill_time = Some(self.layout.copy_time * slowdown)
                .filter(|_| !self.stalled_fills.contains(&report.volume));
            if report.available {
                served.work.report(report, fill_time, &self.keys, now);
            }
            report.exclusive &= !self.awaits_leases;
            report.may_freeze = self.freeze.is_some();
            if let Some(freeze) = self.freeze.filter(|freeze| *freeze != v1::Freeze::Unspecified) {
                report.prepared.clone_from(&served.taken);
                report.freezes = served.taken.iter().map(|id| (*id, i32::from(freeze))).collect();
            }
        }
        self.heartbeats.push_back((now, self.heartbeat.clone()));
        self.heartbeat.probed.clear();
        self.heartbeat.key_results.clear();
    }

    fn see(&mut self, news: &v1::GatewayView, state: &State, now: Moment) {
        let is_unchanged =
            |id: &u64| news.difference.as_ref().is_some_and(|difference| !difference.volumes.contains(id));
        self.volumes.retain(|id, _| is_unchanged(id) || news.volumes.iter().any(|volume| volume.id == *id));
        for volume in &news.volumes {
            let served = self.volumes.entry(volume.id).or_default();
            let members = || volume.segments.iter().flat_map(|segment| &segment.replicas);
            let learners = members().filter(|replica| replica.role() == ReplicaRole::Learner);
            let filled = |id| served.filled.get(&id).copied().unwrap_or(now + self.layout.copy_time);
            let is_wiped = |replica: &&v1::Replica| {
                state.nodes()[&NodeId(replica.node)].disk.0.as_slice() != replica.disk
                    || self.failed.contains(&replica.id)
            };
            let taking = volume.snapshots.iter().filter(|one| one.state() == v1::SnapshotState::Taking);
            let pairs =
                volume.segments.iter().flat_map(v1::Segment::halves).filter(|voters| voters.len() == 2);
            *served = Served {
                paired: pairs.flatten().map(|voter| voter.node).collect(),
                taken: taking.map(|snapshot| snapshot.id).collect(),
                unchanged_since: served.unchanged_since.filter(|_| served.attachment.epoch == volume.epoch),
                wiped: members().filter(is_wiped).map(|replica| replica.id).collect(),
                attachment: volume.attachment.clone().expect("it is attached here"),
                work: served.work.next(volume, now),
                generations: volume.segments.iter().map(|segment| segment.generation).collect(),
                members: members().map(|replica| (replica.id, replica.node)).collect(),
                filled: learners.map(|replica| (replica.id, filled(replica.id))).collect(),
                pauses: pauses(volume, &served.pauses, self.is_impatient),
                comparison: volume.comparison.clone().map(|asked| v1::Comparison { running: false, ..asked }),
                report: None,
            };
        }
    }
}

/// The pauses after a view of a volume. Unlike real ones, they have no time limit.
fn pauses(
    volume: &v1::Volume,
    before: &BTreeMap<u64, v1::Pause>,
    is_impatient: bool,
) -> BTreeMap<u64, v1::Pause> {
    let taking = volume
        .snapshots
        .iter()
        .filter(|one| one.state() == v1::SnapshotState::Taking && one.epoch == volume.epoch);
    let pause = |one: &v1::Snapshot| match (one.group?.stage(), before.get(&one.id)) {
        (_, Some(done @ (v1::Pause::Waited | v1::Pause::GaveUp))) => Some((one.id, *done)),
        _ if is_impatient => Some((one.id, v1::Pause::GaveUp)),
        (v1::GroupStage::Released, _) => Some((one.id, v1::Pause::Waited)),
        _ => Some((one.id, v1::Pause::Waiting)),
    };
    taking.filter_map(pause).collect()
}

impl Served {
    fn report(
        &mut self,
        volume: u64,
        obstacles: &Obstacles,
        copy_time: Duration,
        now: Moment,
    ) -> v1::AttachmentReport {
        if let Some(report) = self.report.as_ref().filter(|_| self.filled.is_empty()) {
            return report.clone();
        }
        let replica = |(replica, node): &(u64, u64)| {
            let total = copy_time.as_millis() as u64;
            let left = self.filled.get(replica).map_or(0, |filled| {
                if obstacles.cannot_pull.contains(node) {
                    total
                } else {
                    filled.since(now).as_millis() as u64
                }
            });
            let (health, detail) = if obstacles.closed.contains(node) {
                (ReplicaHealth::Missing, String::new())
            } else if obstacles.hung.contains(node) {
                (ReplicaHealth::Missing, "its disk does not answer".to_owned())
            } else if self.wiped.contains(replica) {
                (ReplicaHealth::Failed, "it no longer exists".to_owned())
            } else if left > 0 {
                (ReplicaHealth::CatchingUp, String::new())
            } else {
                (ReplicaHealth::InSync, String::new())
            };
            let total = if health == ReplicaHealth::CatchingUp { total } else { 0 };
            v1::ReplicaReport {
                replica: *replica,
                health: health.into(),
                whole: health == ReplicaHealth::InSync,
                detail,
                resync_done_bytes: total.saturating_sub(left),
                resync_total_bytes: total,
                ..Default::default()
            }
        };
        let segment = |(index, generation): (u32, &u64)| v1::SegmentReport {
            index,
            generation: *generation,
            settled: true,
        };
        let has_both = self.paired.is_disjoint(&obstacles.closed);
        let report = v1::AttachmentReport {
            volume,
            epoch: self.attachment.epoch,
            clients: u32::from(!self.attachment.steward),
            available: has_both,
            exclusive: has_both,
            snapshots: if has_both { self.taken.clone() } else { Vec::new() },
            comparison: self.comparison.clone(),
            pauses: self.pauses.iter().map(|(id, pause)| (*id, (*pause).into())).collect(),
            replicas: self.members.iter().map(replica).collect(),
            segments: (0..).zip(&self.generations).map(segment).collect(),
            ..Default::default()
        };
        let packed = report.packed();
        self.report = Some(packed.clone());
        packed
    }
}
