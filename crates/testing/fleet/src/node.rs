//! A storage node that creates and drops whatever it is told to, at once.

use crate::sizes::CopyBytes;
use crate::{Gateway, Layout, Managers};
use prost::Message as _;
use quoin_api::v1;
use quoin_cluster::commands::RegisterNode;
use quoin_cluster_manager::member::{Answer, Reply, Request, Ticket};
use quoin_cluster_manager::watch::NodeWatch;
use quoin_types::limits::COPY_SIZES_MAX;
use quoin_types::{Epoch, Moment, NodeId, VolumeId};
use std::collections::BTreeMap;

/// The model of a storage node.
pub struct Node {
    /// Why the managers refused its last start.
    pub refused: Option<String>,
    /// What it says of each replica that the managers ask about.
    pub contents: v1::ReplicaContents,
    /// The figures of volumes that its next heartbeat carries.
    pub space: BTreeMap<u64, v1::VolumeSpace>,
    /// The number of its last heartbeat.
    pub heartbeats: u64,
    /// Since which one the leader says that it has them all.
    pub space_since: u64,
    /// What is wrong with it although it reports.
    pub defect: Option<Defect>,
    /// How many damaged extents it reports, by the id of the volume.
    pub damaged: BTreeMap<u64, u64>,
    /// The blocks that its copies lack.
    pub lacking: Vec<v1::LackingBlocks>,
    /// The volumes whose copies it doubts, until they are attached after this epoch.
    doubted: BTreeMap<VolumeId, Epoch>,
    /// The errors of its disk.
    pub errors: v1::DiskErrors,
    /// The host name that it reports.
    pub host: String,
    /// The nodes on its filesystem, and the size of that.
    pub filesystem: Option<(Vec<NodeId>, u64)>,
    /// How many copies and snapshots it can hold, if it says so.
    pub replica_limit: Option<v1::ReplicaLimit>,
    /// Its filesystem, if that is copy-on-write.
    pub copying_filesystem: String,
    /// What has happened to its disk, in its last heartbeat.
    pub disk_failure: String,
    /// The format of its disk.
    pub disk_format: u32,
    /// The id that it has, or had when it last ran.
    pub(crate) last_id: NodeId,
    /// Whether its machine is away.
    pub(crate) is_silent: bool,
    /// Since when it has had that defect.
    defect_since: Moment,
    layout: Layout,
    who: RegisterNode,
    stage: Stage,
    /// The requests of the last step.
    pending: Vec<Ticket>,
    /// The gateways that the managers ask about.
    silent: Vec<Vec<u8>>,
    /// The replicas that they ask about.
    inspect: Vec<u64>,
    is_asked_for_inventory: bool,
    whole: v1::ReplicaAssignments,
}

/// What can be wrong with a node that reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Defect {
    /// Nobody can connect to its data port.
    Unreachable,
    /// Its disk does not answer.
    DiskHangs,
    /// Its disk answers reads with errors.
    ReadsFail,
    /// It serves what it has, but cannot connect to other nodes, so its new copies are never filled.
    CannotPull,
}

enum Stage {
    Down,
    Starting,
    Up(NodeId, NodeWatch),
}

impl Node {
    pub(crate) fn new(layout: &Layout, number: u64) -> Self {
        let who = layout.node(number);
        let stage = Stage::Up(NodeId(number), NodeWatch::new(NodeId(number), who.disk, true));
        Self {
            refused: None,
            defect: None,
            damaged: BTreeMap::new(),
            lacking: Vec::new(),
            doubted: BTreeMap::new(),
            errors: v1::DiskErrors::default(),
            host: String::new(),
            filesystem: None,
            replica_limit: None,
            copying_filesystem: String::new(),
            disk_failure: String::new(),
            disk_format: 5,
            space: BTreeMap::new(),
            heartbeats: 0,
            space_since: 0,
            last_id: NodeId(number),
            is_silent: false,
            defect_since: Moment::ZERO,
            layout: *layout,
            who,
            stage,
            pending: Vec::new(),
            silent: Vec::new(),
            contents: v1::ReplicaContents { exists: true, ..Default::default() },
            inspect: Vec::new(),
            is_asked_for_inventory: false,
            whole: Default::default(),
        }
    }

    /// Its id, while it runs.
    pub fn id(&self) -> Option<NodeId> {
        if let Stage::Up(id, _) = self.stage { Some(id) } else { None }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.id().is_some() && !self.is_silent
    }

    pub(crate) fn is_on(&self, machine: u64) -> bool {
        self.who.machine == format!("machine-{machine}")
    }

    /// Ends it without a word.
    pub fn kill(&mut self) {
        self.stage = Stage::Down;
        self.pending.clear();
    }

    /// Starts it again.
    pub fn start(&mut self) {
        (self.stage, self.refused) = (Stage::Starting, None);
    }

    /// Gives it another disk for its next start.
    pub fn swap_disk(&mut self) {
        self.who.disk.0[0] += 1;
        self.errors = v1::DiskErrors::default();
    }

    /// Moves it to the machine with this name for its next start.
    pub fn set_machine(&mut self, name: &str) {
        name.clone_into(&mut self.who.machine);
    }

    /// Sets the pool that it names at its next start.
    pub fn set_pool(&mut self, name: &str) {
        name.clone_into(&mut self.who.pool);
    }

    /// Gives its disk another size for its next start.
    pub fn set_capacity(&mut self, bytes: u64) {
        self.who.capacity_bytes = bytes;
    }

    pub(crate) fn step(
        &mut self,
        managers: &mut Managers,
        gateways: &[Gateway],
        sizes: &CopyBytes,
        is_due: bool,
    ) {
        if self.is_silent {
            return;
        }
        if self.defect.is_none() {
            self.defect_since = managers.now();
        }
        for ticket in std::mem::take(&mut self.pending) {
            self.hear(managers.answer(ticket));
        }
        let (id, news) = match &mut self.stage {
            Stage::Down => return,
            Stage::Starting => return self.register(managers),
            Stage::Up(id, watch) => (*id, managers.watch(|state| watch.next(state))),
        };
        if let Some(news) = news {
            self.carry_out(managers, id, news);
        }
        if is_due {
            let has_none =
                |process: &&Vec<u8>| !gateways.iter().any(|gateway| gateway.holds_leases_as(process));
            let now = managers.now();
            let defect_ms = now.since(self.defect_since).as_millis() as u64;
            let ms_with = |defect| (self.defect == Some(defect)).then_some(defect_ms);
            let (disk_stuck_ms, reads_fail_ms) = (ms_with(Defect::DiskHangs), ms_with(Defect::ReadsFail));
            let (used_bytes, copy_sizes) = {
                let state = managers.leader().state();
                self.doubted.retain(|id, epoch| state.living(*id).is_ok_and(|volume| volume.epoch == *epoch));
                (sizes.used(&state, id), sizes.some(&state, id, now).take(COPY_SIZES_MAX).collect())
            };
            self.heartbeats += 1;
            let heartbeat = v1::NodeHeartbeatRequest {
                node: id.0,
                disk: self.who.disk.0.to_vec(),
                start_count: self.who.start_count,
                used_bytes: used_bytes.min(self.who.capacity_bytes),
                copy_sizes,
                filesystem: self
                    .filesystem
                    .as_ref()
                    .map(|(nodes, bytes)| sizes.room(&managers.leader().state(), nodes, *bytes)),
                number: self.heartbeats,
                space: std::mem::take(&mut self.space),
                disk_stuck_ms: disk_stuck_ms.unwrap_or(0),
                reads_fail_ms,
                damaged_extents: self.damaged.values().sum(),
                disk_errors: Some(self.errors),
                damaged_volumes: self.damaged.clone(),
                lacking: self.lacking.clone(),
                unchecked: self.doubted.keys().map(|id| id.0).collect(),
                capacity_bytes: self.who.capacity_bytes,
                machine: self.who.machine.clone(),
                host: self.host.clone(),
                inspected: self
                    .inspect
                    .iter()
                    .map(|id| v1::ReplicaContents { replica: *id, ..self.contents.clone() })
                    .collect(),
                without_lease: self.silent.iter().filter(has_none).cloned().collect(),
                disk_format: self.disk_format,
                replica_limit: self.replica_limit.clone(),
                copying_filesystem: self.copying_filesystem.clone(),
                disk_failure: self.disk_failure.clone(),
                inventory: self.is_asked_for_inventory.then(|| self.inventory().encode_to_vec()),
                ..Default::default()
            };
            self.pending.push(managers.heartbeat(&heartbeat, Request::NodeHeartbeat));
        }
    }

    /// Its disk has what its last list names, if the layout checks watches. All copies have its `contents`.
    fn inventory(&self) -> v1::Inventory {
        let v1::ReplicaAssignments { revision, replicas, volumes, roster, deleted, .. } = self.whole.clone();
        let snapshots = volumes.iter().flat_map(|volume| &volume.snapshots);
        let ready: Vec<u64> =
            snapshots.filter(|one| one.state() == v1::SnapshotState::Ready).map(|one| one.id).collect();
        let found = |listed: v1::ReplicaAssignment| v1::FoundReplica {
            id: listed.replica,
            volume: listed.volume,
            segment: listed.segment,
            segment_bytes: listed.segment_bytes,
            generation: listed.generation,
            promised_epoch: listed.epoch,
            epoch: self.contents.epoch,
            seq: self.contents.seq,
            mixed: self.contents.mixed,
            snapshots: listed.snapshots.into_iter().filter(|id| ready.contains(id)).collect(),
        };
        let kept = replicas.into_iter().filter(|one| one.state() != v1::ReplicaState::Dropping);
        let replicas = kept.map(found).collect();
        let catalog = Some(v1::Catalog { revision, roster, volumes, deleted, unlisted: Vec::new() });
        v1::Inventory { catalog, replicas, ..Default::default() }
    }

    fn hear(&mut self, answer: Option<Answer>) {
        match answer {
            Some(Answer::Reply(Reply::RegisterNode(reply))) => self.watch_as(NodeId(reply.node)),
            Some(Answer::Reply(Reply::NodeHeartbeat(reply))) => {
                self.space_since = reply.space_since;
                self.is_asked_for_inventory = reply.wants_inventory;
                self.disk_format = self.disk_format.max(reply.disk_format);
                (self.silent, self.inspect) = (reply.silent, reply.inspect);
            }
            Some(Answer::Reply(_)) => {}
            Some(Answer::Refused(refused)) => {
                (self.stage, self.refused) = (Stage::Down, Some(refused.message));
            }
            // A new stream shows again what a lost report was about.
            Some(Answer::TryAgain { .. }) | None => self.id().into_iter().for_each(|id| self.watch_as(id)),
        }
    }

    fn watch_as(&mut self, id: NodeId) {
        self.last_id = id;
        self.stage = Stage::Up(id, NodeWatch::new(id, self.who.disk, true));
    }

    fn register(&mut self, managers: &mut Managers) {
        self.who.start_count += 1;
        let RegisterNode {
            cluster_id,
            name,
            disk,
            start_count,
            data_address,
            zone,
            pool,
            capacity_bytes,
            machine,
            version,
            ..
        } = self.who.clone();
        let (cluster_id, disk) = (cluster_id.0.to_vec(), disk.0.to_vec());
        let request = v1::RegisterNodeRequest {
            cluster_id,
            name,
            disk,
            start_count,
            data_address,
            zone,
            pool,
            capacity_bytes,
            machine,
            version,
            ..Default::default()
        };
        self.pending.push(managers.request(Request::RegisterNode(request)));
    }

    /// Doubts all its copies, as after a power cut while they were in use.
    pub fn doubt_copies(&mut self, state: &quoin_cluster::State) {
        let volumes = self.id().into_iter().flat_map(|node| state.volumes_on(node));
        self.doubted = volumes.map(|(id, _)| (id, state.volumes()[&id].epoch)).collect();
    }

    fn carry_out(&mut self, managers: &mut Managers, id: NodeId, news: v1::ReplicaAssignments) {
        let ids = |state| {
            news.replicas.iter().filter(|one| one.state() == state).map(|one| one.replica).collect::<Vec<_>>()
        };
        let (created, dropped) = (ids(v1::ReplicaState::Creating), ids(v1::ReplicaState::Dropping));
        if self.layout.checks_watches {
            self.whole.update(news);
            let mut fresh = managers.leader().node_view(id, self.who.disk);
            // A snapshot raises `snapshots_to` for all volumes, but only its own is sent again.
            for (known, fresh) in self.whole.replicas.iter().zip(&mut fresh.replicas) {
                assert!(known.snapshots.iter().all(|snapshot| *snapshot <= known.snapshots_to), "{known:?}");
                fresh.snapshots_to = fresh.snapshots_to.min(known.snapshots_to);
                // Nor is a new epoch news.
                fresh.epoch = fresh.epoch.min(known.epoch);
            }
            assert_eq!(self.whole, fresh);
        }
        if !created.is_empty() || !dropped.is_empty() {
            let report =
                v1::ReportReplicasRequest { node: id.0, disk: self.who.disk.0.to_vec(), created, dropped };
            self.pending.push(managers.request(Request::ReportReplicas(report)));
        }
    }
}
