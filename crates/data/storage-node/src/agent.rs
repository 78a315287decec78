//! What a storage node tells the cluster managers. It builds the requests and takes their replies, but sends nothing
//! itself.

use crate::node::Node;
use crate::space_reports::SpaceReports;
use quoin_api::v1::{
    DiskErrors, HeartbeatReply, NodeHeartbeatRequest, RegisterNodeRequest, ReportReplicasRequest,
};
use quoin_store::{Engine, Unopened};
use quoin_types::{BootId, Moment, ReplicaId};
use std::collections::BTreeSet;
use std::time::Duration;

/// The request for permission to format an empty disk. `process` describes everything but the disk.
pub fn ask_to_format(process: &RegisterNodeRequest) -> RegisterNodeRequest {
    // Managers of version 0.5.0 would take a node without these bits for an old one.
    RegisterNodeRequest {
        knows_readers: true,
        knows_encryption: true,
        knows_snapshot_reserve: true,
        ..process.clone()
    }
}

/// The request for permission to start a disk. Nothing on the disk may change before it is granted, not even its
/// format (rules C2, E8).
pub fn ask_to_start(process: &RegisterNodeRequest, disk: &Unopened, boot: BootId) -> RegisterNodeRequest {
    RegisterNodeRequest {
        asks: true,
        last_mark: disk.last_start().mark.0.to_vec(),
        was_stopped: disk.was_stopped(),
        has_rebooted: !disk.was_started_under(boot),
        ..with_disk(process, disk.identity(), disk.next_start_count())
    }
}

/// The request to accept a disk's start. Nothing may be served before it is granted (rule C2).
pub fn report_start(process: &RegisterNodeRequest, engine: &Engine) -> RegisterNodeRequest {
    with_disk(process, engine.identity(), engine.start_count())
}

fn with_disk(
    process: &RegisterNodeRequest,
    disk: &quoin_store::Identity,
    start_count: u64,
) -> RegisterNodeRequest {
    RegisterNodeRequest {
        cluster_id: disk.cluster.as_bytes().to_vec(),
        disk: disk.disk.as_bytes().to_vec(),
        capacity_bytes: disk.capacity_bytes,
        start_count,
        ..ask_to_format(process)
    }
}

/// Speaks for a running node.
#[derive(Debug)]
pub struct Agent {
    registration: RegisterNodeRequest,
    heartbeat_interval: Duration,
    next_heartbeat: Moment,
    /// How many heartbeats there were.
    heartbeats: u64,
    space: SpaceReports,
    /// It has questions that the next heartbeat answers.
    last_reply: HeartbeatReply,
    /// How many batches of writes there were at the last heartbeat, and how many of them were held back.
    batches: (u64, u64),
    created: BTreeSet<u64>,
    dropped: BTreeSet<u64>,
}

impl Agent {
    /// The agent of a node whose [`report_start`] the managers have accepted.
    pub fn new(registration: RegisterNodeRequest, heartbeat_interval: Duration) -> Self {
        Self {
            registration,
            heartbeat_interval,
            next_heartbeat: Moment::ZERO,
            heartbeats: 0,
            space: SpaceReports::default(),
            last_reply: HeartbeatReply::default(),
            batches: (0, 0),
            created: BTreeSet::new(),
            dropped: BTreeSet::new(),
        }
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.registration.name
    }

    /// When to call [`Agent::heartbeat`] next.
    pub fn next_heartbeat(&self) -> Moment {
        self.next_heartbeat
    }

    /// The heartbeat to send now.
    pub fn heartbeat(&mut self, node: &Node, now: Moment) -> NodeHeartbeatRequest {
        self.next_heartbeat = now.next_multiple(self.heartbeat_interval);
        self.heartbeats += 1;
        let (space, (lacking, lacks_more)) = (node.engine().space(), node.lacking_blocks());
        let (unchecked, more_unchecked) = node.unchecked_volumes();
        NodeHeartbeatRequest {
            node: node.identity().node.0,
            disk: self.registration.disk.clone(),
            start_count: self.registration.start_count,
            used_bytes: space.used_bytes,
            capacity_bytes: space.capacity_bytes,
            replicas: node.replica_counts().0 as u32,
            damaged_extents: node.damaged_extents() as u64,
            damaged_volumes: node.damaged_volumes(),
            disk_errors: Some(node.disk_errors()),
            lacking,
            lacks_more,
            unchecked,
            more_unchecked,
            scrub_interval_ms: node.scrub_interval().map(|time| time.as_millis() as u64),
            disk_stuck_ms: node.disk_stuck_for().as_millis() as u64,
            reads_fail_ms: node.reads_fail_for().map(|time| time.as_millis() as u64),
            copy_sizes: node.copy_sizes(now),
            number: self.heartbeats,
            space: self.space.next(node, self.heartbeats),
            leaving: false,
            // The shell has the wall clock and the catalog, and knows the filesystem.
            unix_ms: 0,
            trial: false,
            copying_filesystem: String::new(),
            disk_failure: String::new(),
            exposed_files: Vec::new(),
            filesystem: None,
            inventory: None,
            machine: self.registration.machine.clone(),
            host: self.registration.host.clone(),
            reserve_bytes: space.reserve_bytes,
            filesystem_full: space.filesystem_full,
            replica_limit: self.registration.replica_limit.clone(),
            disk_is_slow: self.disk_is_slow(node),
            inspected: node.contents_of(&self.last_reply.inspect),
            without_lease: node.without_lease(&self.last_reply.silent, now),
            // Managers of version 0.5.0 would take a node without these bits for an old one.
            knows_losses: true,
            knows_readers: true,
            knows_encryption: true,
            knows_snapshot_reserve: true,
            disk_format: node.engine().disk_format() as u32,
        }
    }

    /// Takes the reply to a heartbeat. If the managers do not know the node, returns the registration to send again.
    pub fn on_heartbeat_reply(&mut self, reply: HeartbeatReply) -> Option<RegisterNodeRequest> {
        if !reply.known {
            return Some(self.registration.clone());
        }
        self.space.on_reply(reply.space_since);
        self.last_reply = reply;
        None
    }

    /// Whether the next heartbeat is to have the disk's inventory (rule C10).
    pub fn is_asked_for_inventory(&self) -> bool {
        self.last_reply.wants_inventory
    }

    /// The last heartbeat, after which nothing new is placed on the node.
    pub fn goodbye(&mut self, node: &Node, now: Moment) -> NodeHeartbeatRequest {
        self.last_reply = HeartbeatReply::default();
        NodeHeartbeatRequest { leaving: true, ..self.heartbeat(node, now) }
    }

    /// The last heartbeat after the disk has failed, with that error, which the disk may be unable to keep. It is no
    /// goodbye, so the managers count a crash.
    pub fn report_failure(&mut self, node: &Node, now: Moment) -> NodeHeartbeatRequest {
        let disk_errors = Some(node.disk_errors().plus(DiskErrors { io_errors: 1, damaged_extents: 0 }));
        NodeHeartbeatRequest { disk_errors, leaving: false, ..self.goodbye(node, now) }
    }

    /// Takes the node's [`Output::Created`](crate::node::Output::Created).
    pub fn created(&mut self, id: ReplicaId) {
        self.created.insert(id.0);
    }

    /// Takes the node's [`Output::Dropped`](crate::node::Output::Dropped).
    pub fn dropped(&mut self, id: ReplicaId) {
        self.dropped.insert(id.0);
    }

    /// The report of the replicas that were created or dropped since the last one, if there are any. Repeat it until a
    /// manager answers, and pass the replicas in the reply to [`Node::on_unwanted`].
    pub fn take_report(&mut self, node: &Node) -> Option<ReportReplicasRequest> {
        (!self.created.is_empty() || !self.dropped.is_empty()).then(|| ReportReplicasRequest {
            node: node.identity().node.0,
            disk: self.registration.disk.clone(),
            created: std::mem::take(&mut self.created).into_iter().collect(),
            dropped: std::mem::take(&mut self.dropped).into_iter().collect(),
        })
    }

    /// Whether most batches since the last heartbeat were held back.
    fn disk_is_slow(&mut self, node: &Node) -> bool {
        let (all, held) = (node.engine().statistics().batches, node.held_batches());
        let (all_before, held_before) = std::mem::replace(&mut self.batches, (all, held));
        (held - held_before) * 2 > all - all_before
    }
}
