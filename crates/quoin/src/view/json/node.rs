//! Storage nodes.

use super::volume::Replica;
use crate::view::words;
use quoin_api::v1;
use quoin_types::hex;
use serde::Serialize;
use std::collections::BTreeMap;

/// A storage node, as in `node list`.
#[derive(Serialize)]
pub(crate) struct Node {
    id: u64,
    name: String,
    data_address: String,
    admin_address: String,
    zone: String,
    pool: String,
    disk: String,
    device: Option<String>,
    serial: Option<String>,
    start_count: u64,
    health: &'static str,
    detail: String,
    capacity_bytes: u64,
    used_bytes: u64,
    free_bytes: Option<u64>,
    usable_bytes: u64,
    replicas: u32,
    replicas_max: Option<u32>,
    last_heartbeat_age_ms: u64,
    version: String,
    commit: Option<String>,
    damaged_extents: u64,
    disk_record: Option<DiskRecord>,
    machine: String,
    mode: &'static str,
    labels: BTreeMap<String, String>,
    maintenance_ms: u64,
    drain: Option<Drain>,
}

/// What a disk has got wrong since its record was last cleared.
#[derive(Serialize)]
struct DiskRecord {
    damaged_extents: u64,
    io_errors: u64,
    last_error: Option<String>,
    failing: bool,
}

impl From<v1::DiskRecord> for DiskRecord {
    fn from(record: v1::DiskRecord) -> Self {
        let v1::DiskErrors { damaged_extents, io_errors } = record.errors.unwrap_or_default();
        Self {
            damaged_extents,
            io_errors,
            last_error: words::time(record.last_unix_ms),
            failing: record.failing,
        }
    }
}

/// How far a node is drained.
#[derive(Serialize)]
struct Drain {
    copies: u32,
    held: u32,
    detail: String,
}

impl From<&v1::NodeDrain> for Drain {
    fn from(drain: &v1::NodeDrain) -> Self {
        Self { copies: drain.copies, held: drain.held, detail: drain.detail.clone() }
    }
}

impl From<&v1::Node> for Node {
    fn from(node: &v1::Node) -> Self {
        Self {
            id: node.id,
            name: node.name.clone(),
            data_address: node.data_address.clone(),
            admin_address: node.admin_address.clone(),
            zone: node.zone.clone(),
            pool: node.pool().to_owned(),
            disk: hex::encode(&node.disk),
            device: Some(node.device.clone()).filter(|text| !text.is_empty()),
            serial: Some(node.serial.clone()).filter(|text| !text.is_empty()),
            start_count: node.start_count,
            health: words::node_health(node.health()).1,
            detail: node.detail.clone(),
            capacity_bytes: node.capacity_bytes,
            used_bytes: node.used_bytes,
            free_bytes: node.free_bytes,
            usable_bytes: node.usable_bytes(),
            replicas: node.replicas,
            replicas_max: node.replica_limit.as_ref().map(|limit| limit.max),
            last_heartbeat_age_ms: node.last_heartbeat_age_ms,
            version: words::version(&node.version).to_owned(),
            commit: words::commit(&node.version),
            damaged_extents: node.damaged_extents,
            disk_record: node.disk_record.map(DiskRecord::from),
            machine: node.machine.clone(),
            mode: words::node_mode(node.mode()),
            labels: node.labels.clone(),
            maintenance_ms: node.maintenance_ms,
            drain: node.drain.as_ref().map(Drain::from),
        }
    }
}

/// A storage node with its replicas, as in `node show`.
#[derive(Serialize)]
pub(crate) struct NodeDetail {
    #[serde(flatten)]
    pub(crate) node: Node,
    pub(crate) placements: Vec<Placement>,
}

/// A replica on a node.
#[derive(Serialize)]
pub(crate) struct Placement {
    volume: String,
    segment: u32,
    #[serde(flatten)]
    replica: Replica,
}

/// Every replica that a node holds, by volume and segment.
pub(crate) fn placements(volumes: &[v1::Volume], node: u64) -> Vec<Placement> {
    let mut placements = Vec::new();
    for volume in volumes {
        for segment in &volume.segments {
            for replica in segment.replicas.iter().filter(|replica| replica.node == node) {
                let (volume, segment) = (volume.name.clone(), segment.index);
                placements.push(Placement { volume, segment, replica: Replica::from(replica) });
            }
        }
    }
    placements
}
