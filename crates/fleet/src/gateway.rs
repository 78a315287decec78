//! A gateway whose copies are in sync whenever their nodes run, and whose new copies take a fixed time to fill.

use crate::layout::id;
use crate::{Layout, Managers};
use quoin_api::v1::{self, ReplicaHealth, ReplicaRole};
use quoin_cluster_manager::member::Request;
use quoin_cluster_manager::watch::GatewayWatch;
use quoin_types::{GatewayId, Moment};
use std::collections::{BTreeMap, BTreeSet};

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
    layout: Layout,
    /// Its heartbeat, with the reports that were sent last.
    heartbeat: v1::GatewayHeartbeatRequest,
    watch: GatewayWatch,
    whole: v1::GatewayView,
    volumes: BTreeMap<u64, Served>,
    /// The nodes that were down when the reports were made.
    down: BTreeSet<u64>,
}

#[derive(Default)]
struct Served {
    attachment: v1::Attachment,
    generations: Vec<u64>,
    /// The members of all segments, with their nodes.
    members: Vec<(u64, u64)>,
    /// When each learner is filled.
    filled: BTreeMap<u64, Moment>,
    /// Kept for as long as nothing changes.
    report: Option<v1::AttachmentReport>,
}

impl Gateway {
    pub(crate) fn new(layout: &Layout, number: u64) -> Self {
        let (gateway, instance, machine) =
            (format!("gateway-{number}"), id(number).to_vec(), layout.node(number).machine);
        Self {
            life: Life::Running,
            is_idle: false,
            layout: *layout,
            watch: GatewayWatch::new(GatewayId(gateway.clone()), true),
            heartbeat: v1::GatewayHeartbeatRequest {
                gateway,
                instance,
                machine,
                knows_publications: true,
                ..Default::default()
            },
            whole: v1::GatewayView::default(),
            volumes: BTreeMap::new(),
            down: BTreeSet::new(),
        }
    }

    /// The request with which it takes a volume over for a client.
    pub fn attach(&self, volume: &str) -> Request {
        let (gateway, instance) = (self.heartbeat.gateway.clone(), self.heartbeat.instance.clone());
        Request::Attach(v1::AttachRequest {
            volume: volume.to_owned(),
            gateway,
            instance,
            take_over: true,
            ..Default::default()
        })
    }

    /// From now on it serves iSCSI at this address, and all its clients are initiators.
    pub fn serve_iscsi(&mut self, address: &str) {
        self.heartbeat.iscsi_addresses = vec![address.to_owned()];
        self.heartbeat.host.clone_from(&self.heartbeat.machine);
    }

    /// The request that it makes when an initiator logs in.
    pub fn log_in(&self, volume_id: u64, take_over_epoch: Option<u64>) -> Request {
        let (gateway, instance) = (self.heartbeat.gateway.clone(), self.heartbeat.instance.clone());
        Request::Attach(v1::AttachRequest {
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

    pub(crate) fn step(&mut self, managers: &mut Managers, down: &BTreeSet<u64>, is_due: bool) {
        if self.life != Life::Running {
            return;
        }
        if let Some(news) = managers.watch(|state| self.watch.next(state)) {
            self.see(&news, managers.now());
            if self.layout.checks_watches {
                self.whole.update(news);
                assert_eq!(
                    self.whole,
                    managers.leader().gateway_view(&GatewayId(self.heartbeat.gateway.clone()))
                );
            }
        }
        if is_due {
            if self.down != *down {
                self.down.clone_from(down);
                self.volumes.values_mut().for_each(|served| served.report = None);
            }
            self.heartbeat.attachments = self
                .volumes
                .iter_mut()
                .map(|(id, served)| served.report(*id, down, managers.now()))
                .collect();
            if self.is_idle {
                self.heartbeat.attachments.iter_mut().for_each(|report| report.clients = 0);
            }
            if !self.heartbeat.iscsi_addresses.is_empty() {
                for report in &mut self.heartbeat.attachments {
                    report.iscsi = Some(v1::IscsiUsage { clients: report.clients, ..Default::default() });
                }
            }
            managers.heartbeat(&self.heartbeat, Request::GatewayHeartbeat);
        }
    }

    fn see(&mut self, news: &v1::GatewayView, now: Moment) {
        let is_unchanged =
            |id: &u64| news.difference.as_ref().is_some_and(|difference| !difference.volumes.contains(id));
        self.volumes.retain(|id, _| is_unchanged(id) || news.volumes.iter().any(|volume| volume.id == *id));
        for volume in &news.volumes {
            let served = self.volumes.entry(volume.id).or_default();
            let members = || volume.segments.iter().flat_map(|segment| &segment.replicas);
            let learners = members().filter(|replica| replica.role() == ReplicaRole::Learner);
            let filled = |id| served.filled.get(&id).copied().unwrap_or(now + self.layout.copy_time);
            *served = Served {
                attachment: volume.attachment.clone().expect("it is attached here"),
                generations: volume.segments.iter().map(|segment| segment.generation).collect(),
                members: members().map(|replica| (replica.id, replica.node)).collect(),
                filled: learners.map(|replica| (replica.id, filled(replica.id))).collect(),
                report: None,
            };
        }
    }
}

impl Served {
    fn report(&mut self, volume: u64, down: &BTreeSet<u64>, now: Moment) -> v1::AttachmentReport {
        if let Some(report) = self.report.as_ref().filter(|_| self.filled.is_empty()) {
            return report.clone();
        }
        let replica = |(replica, node): &(u64, u64)| {
            let (health, detail) = match self.filled.get(replica) {
                _ if down.contains(node) => {
                    (ReplicaHealth::Missing, format!("node-{node} cannot be reached by the gateway"))
                }
                Some(filled) if now < *filled => (ReplicaHealth::CatchingUp, String::new()),
                _ => (ReplicaHealth::InSync, String::new()),
            };
            v1::ReplicaReport {
                replica: *replica,
                health: health.into(),
                whole: health == ReplicaHealth::InSync,
                detail,
                ..Default::default()
            }
        };
        let segment = |(index, generation): (u32, &u64)| v1::SegmentReport {
            index,
            generation: *generation,
            settled: true,
        };
        let report = v1::AttachmentReport {
            volume,
            epoch: self.attachment.epoch,
            clients: u32::from(!self.attachment.steward),
            available: true,
            exclusive: self.attachment.steward,
            replicas: self.members.iter().map(replica).collect(),
            segments: (0..).zip(&self.generations).map(segment).collect(),
            ..Default::default()
        };
        let packed = report.packed();
        self.report = Some(packed.clone());
        packed
    }
}
