//! Volumes, with their snapshots and copies.

use crate::view::{damage, iscsi, words};
use quoin_api::v1;
use quoin_csi::VolumeHandle;
use quoin_types::{WrappedKey, hex};
use serde::Serialize;
use std::collections::BTreeMap;

/// A volume, as in `volume show`.
#[derive(Serialize)]
pub(crate) struct Volume {
    id: u64,
    name: String,
    size_bytes: u64,
    segment_bytes: u64,
    used_bytes: Option<u64>,
    snapshot_bytes: Option<u64>,
    replicas: u32,
    min_replicas: Option<u32>,
    durability: &'static str,
    on: BTreeMap<String, String>,
    local: bool,
    pool: String,
    relocation: Option<Relocation>,
    limits: Option<Limits>,
    encryption: Option<Encryption>,
    labels: BTreeMap<String, String>,
    created: Option<String>,
    last_backup: Option<String>,
    claim: Option<String>,
    salvaged: Option<String>,
    csi_handle: Option<String>,
    guarded: bool,
    shared: bool,
    publication: Option<Publication>,
    publications: Vec<Publication>,
    iscsi: Option<iscsi::Target>,
    state: &'static str,
    epoch: u64,
    revision: u64,
    attachment: Option<Attachment>,
    segments: Vec<Segment>,
    snapshots: Vec<Snapshot>,
    source: Option<Source>,
    importing: bool,
    rolling_back: bool,
    role: &'static str,
    retained: bool,
    bin: Option<Bin>,
    dependents: Vec<Dependent>,
    lost: Vec<damage::Range>,
    comparison: Option<damage::Comparison>,
}

#[derive(Serialize)]
struct Bin {
    deleted: Option<String>,
    left_ms: u64,
}

#[derive(Serialize)]
struct Relocation {
    copies: u32,
    obstacle: Option<String>,
}

#[derive(Serialize)]
struct Source {
    name: Option<String>,
    volume_id: u64,
    snapshot_id: u64,
    repository: Option<String>,
    fill: Option<Fill>,
    problem: Option<String>,
}

#[derive(Serialize)]
struct Fill {
    done_bytes: u64,
    total_bytes: u64,
    detail: String,
}

#[derive(Serialize)]
struct Dependent {
    snapshot_id: u64,
    volume: String,
}

impl Source {
    fn of(volume: &v1::Volume) -> Option<Self> {
        let (source, said) =
            (volume.source?, |text: &String| Some(text.clone()).filter(|text| !text.is_empty()));
        let fill = |v1::Fill { done_bytes, total_bytes, detail }| Fill { done_bytes, total_bytes, detail };
        Some(Self {
            name: said(&volume.source_name),
            volume_id: source.volume,
            snapshot_id: source.snapshot,
            repository: volume.restoring().and_then(|one| Some(one.backup.as_ref()?.repository.clone())),
            fill: volume.fill.clone().map(fill),
            problem: said(&volume.source_trouble),
        })
    }
}

#[derive(Serialize)]
struct Limits {
    iops: Option<u32>,
    bytes_per_second: Option<u64>,
    burst_ms: u32,
}

/// The keys that a volume needs.
#[derive(Serialize)]
pub(crate) struct Encryption {
    pub(crate) key: String,
    pub(crate) key_id: String,
    data_key_id: String,
    pub(crate) source_key: Option<String>,
}

impl Encryption {
    pub(crate) fn of(volume: &v1::Volume) -> Option<Self> {
        let key = volume.key()?;
        let source = volume.rekeying.as_ref().and_then(|one| WrappedKey::parse(&one.source_key).ok());
        let source_key = source.map(|source| source.name().to_string());
        let (key_id, data_key_id) = (key.key_id().to_string(), key.id().to_string());
        Some(Self { key: key.name().to_string(), key_id, data_key_id, source_key })
    }
}

#[derive(Serialize)]
struct Publication {
    gateway: String,
    read_only: bool,
    withdrawn: bool,
}

impl From<&v1::Publication> for Publication {
    fn from(known: &v1::Publication) -> Self {
        Self { gateway: known.gateway.clone(), read_only: known.read_only, withdrawn: known.withdrawn }
    }
}

/// A snapshot, as in `snapshot list`.
#[derive(Serialize)]
pub(crate) struct Snapshot {
    id: u64,
    volume: String,
    name: String,
    state: &'static str,
    epoch: u64,
    size_bytes: u64,
    freed_bytes: Option<u64>,
    changed_bytes: Option<u64>,
    created: Option<String>,
    hidden: bool,
    holds: Vec<String>,
    policy: Option<String>,
    group: Option<Group>,
    freeze: Option<&'static str>,
}

#[derive(Serialize)]
struct Group {
    id: u64,
    volumes: u32,
}

impl Snapshot {
    /// A snapshot of this volume, with its figures.
    pub(crate) fn within(volume: &v1::Volume, snapshot: &v1::Snapshot) -> Self {
        let space = volume.space_of(snapshot);
        Self {
            freed_bytes: space.map(|space| space.freed_bytes),
            changed_bytes: space.map(|space| space.changed_bytes),
            ..Self::of(&volume.name, snapshot)
        }
    }

    /// A snapshot of this volume.
    pub(crate) fn of(volume: &str, snapshot: &v1::Snapshot) -> Self {
        Self {
            id: snapshot.id,
            volume: volume.to_owned(),
            name: snapshot.name.clone(),
            state: words::snapshot_state(snapshot),
            epoch: snapshot.epoch,
            size_bytes: snapshot.size_bytes,
            freed_bytes: None,
            changed_bytes: None,
            created: words::time(snapshot.created_unix_ms),
            hidden: snapshot.hidden,
            holds: snapshot.holds.clone(),
            policy: Some(snapshot.policy.clone()).filter(|policy| !policy.is_empty()),
            group: snapshot.group.map(|group| Group { id: group.id, volumes: group.members }),
            freeze: snapshot.freeze().word(),
        }
    }
}

#[derive(Serialize)]
struct Attachment {
    gateway: String,
    instance: String,
    epoch: u64,
    lossy: bool,
    held_back_ms: u64,
    at_limit: bool,
    /// Always false. Scripts may still read it.
    ignores_limits: bool,
    clients: u32,
    available: bool,
    detail: String,
    steward: bool,
    silent: bool,
    client_list: Vec<Client>,
}

#[derive(Serialize)]
struct Client {
    name: String,
    protocol: String,
    connections: u32,
}

#[derive(Serialize)]
struct Segment {
    index: u32,
    generation: u64,
    replicas: Vec<Replica>,
    change: Option<Change>,
}

#[derive(Serialize)]
struct Change {
    add: Vec<u64>,
    remove: Vec<u64>,
    stage: &'static str,
}

#[derive(Serialize)]
pub(super) struct Replica {
    id: u64,
    node: u64,
    disk: String,
    state: &'static str,
    role: &'static str,
    reason: &'static str,
    health: &'static str,
    resync_done_bytes: u64,
    resync_total_bytes: u64,
    resync_bytes_per_second: u64,
    detail: String,
}

impl From<&v1::Volume> for Volume {
    fn from(volume: &v1::Volume) -> Self {
        let v1::Placement { on, local } = volume.placement.clone().unwrap_or_default();
        Self {
            id: volume.id,
            name: volume.name.clone(),
            size_bytes: volume.size_bytes,
            segment_bytes: volume.segment_bytes,
            used_bytes: volume.space.as_ref().map(|space| space.used_bytes),
            snapshot_bytes: volume.space.as_ref().map(|space| space.snapshot_bytes),
            replicas: volume.replicas,
            min_replicas: Some(volume.min_replicas).filter(|min| *min > 0),
            durability: volume.durability().or_default().name(),
            on,
            local,
            pool: volume.pool().to_owned(),
            relocation: volume.relocation.clone().map(|left| Relocation {
                copies: left.copies,
                obstacle: Some(left.obstacle).filter(|why| !why.is_empty()),
            }),
            encryption: Encryption::of(volume),
            limits: volume.limits.map(|limits| Limits {
                iops: Some(limits.iops).filter(|rate| *rate > 0),
                bytes_per_second: Some(limits.bytes_per_second).filter(|rate| *rate > 0),
                burst_ms: limits.burst_ms,
            }),
            labels: volume.labels.clone(),
            created: words::time(volume.created_unix_ms),
            last_backup: words::time(volume.backed_up_unix_ms),
            claim: words::claim(&volume.labels),
            salvaged: volume.salvaged.and_then(|salvaged| words::time(salvaged.unix_ms)),
            csi_handle: (!volume.cluster_id.is_empty())
                .then(|| VolumeHandle::from(volume.reference()).to_string()),
            guarded: volume.guarded,
            shared: volume.shared,
            publication: volume.publication.as_ref().map(Publication::from),
            publications: volume.all_publications().iter().map(Publication::from).collect(),
            iscsi: iscsi::Target::of(volume),
            state: words::volume_state(volume.state()),
            epoch: volume.epoch,
            revision: volume.revision,
            attachment: volume.attachment.as_ref().map(Attachment::from),
            segments: volume.segments.iter().map(Segment::from).collect(),
            snapshots: volume.snapshots.iter().map(|s| Snapshot::within(volume, s)).collect(),
            source: Source::of(volume),
            role: words::role(volume),
            importing: volume.import.is_some(),
            rolling_back: volume.rollback.is_some() || volume.source.is_some_and(|source| source.mark != 0),
            retained: volume.retained,
            bin: volume
                .bin
                .map(|bin| Bin { deleted: words::time(bin.deleted_unix_ms), left_ms: volume.bin_left_ms }),
            lost: damage::Range::lost(volume),
            comparison: damage::Comparison::of(volume),
            dependents: volume
                .dependents
                .iter()
                .map(|one| Dependent { snapshot_id: one.snapshot, volume: one.volume.clone() })
                .collect(),
        }
    }
}

impl From<&v1::Attachment> for Attachment {
    fn from(attachment: &v1::Attachment) -> Self {
        let client = |v1::Client { name, protocol, connections }| Client { name, protocol, connections };
        Self {
            gateway: attachment.gateway.clone(),
            instance: hex::encode(&attachment.instance),
            epoch: attachment.epoch,
            lossy: attachment.lossy,
            held_back_ms: attachment.held_back_ms,
            at_limit: attachment.at_limit,
            ignores_limits: false,
            clients: attachment.clients,
            available: attachment.available,
            detail: attachment.detail.clone(),
            steward: attachment.steward,
            silent: attachment.silent,
            client_list: attachment.client_list.iter().cloned().map(client).collect(),
        }
    }
}

impl From<&v1::Segment> for Segment {
    fn from(segment: &v1::Segment) -> Self {
        let replicas = segment.replicas.iter().map(Replica::from).collect();
        let change = segment.change.as_ref().map(|change| Change {
            add: change.add.clone(),
            remove: change.remove.clone(),
            stage: if change.joint { "joint" } else { "filling" },
        });
        Self { index: segment.index, generation: segment.generation, replicas, change }
    }
}

impl From<&v1::Replica> for Replica {
    fn from(replica: &v1::Replica) -> Self {
        Self {
            id: replica.id,
            node: replica.node,
            disk: hex::encode(&replica.disk),
            state: words::replica_state(replica.state()),
            role: words::replica_role(replica.role()),
            reason: words::replica_reason(replica.reason()),
            health: words::replica_health(replica.health()),
            resync_done_bytes: replica.resync_done_bytes,
            resync_total_bytes: replica.resync_total_bytes,
            resync_bytes_per_second: replica.resync_bytes_per_second,
            detail: replica.detail.clone(),
        }
    }
}
