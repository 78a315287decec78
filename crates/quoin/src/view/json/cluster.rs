//! The status of the cluster, its managers, gateways and movers.

use super::{Node, Volume};
use crate::view::words;
use quoin_api::v1;
use quoin_types::hex;
use serde::Serialize;

/// The whole cluster, as in `status`.
#[derive(Serialize)]
pub(crate) struct Status {
    cluster_id: String,
    cluster_name: Option<String>,
    healthy: bool,
    problems: Vec<String>,
    verdict: Option<Verdict>,
    findings: Vec<Finding>,
    causes: Vec<Cause>,
    notes: Vec<Cause>,
    repairs: Option<Repairs>,
    security: &'static str,
    raft_term: u64,
    space: Space,
    pools: Vec<Pool>,
    machines: Vec<Machine>,
    managers: Vec<Manager>,
    nodes: Vec<Node>,
    gateways: Vec<Gateway>,
    movers: Vec<Mover>,
    repositories: Vec<UsedRepository>,
    volumes: Vec<Volume>,
    volumes_left_out: u64,
}

#[derive(Serialize)]
struct Verdict {
    condition: &'static str,
    text: String,
    volumes: u64,
    unprotected: u64,
}

#[derive(Serialize)]
struct Finding {
    rank: &'static str,
    text: String,
    volume_id: Option<u64>,
    node_id: Option<u64>,
    command: Option<String>,
}

/// The parts of the capacity of all disks.
#[derive(Serialize)]
pub(crate) struct Space {
    used_bytes: u64,
    free_bytes: u64,
    reserved_bytes: u64,
    offline_bytes: u64,
}

impl From<v1::ClusterSpace> for Space {
    fn from(space: v1::ClusterSpace) -> Self {
        let v1::ClusterSpace { used_bytes, free_bytes, reserved_bytes, offline_bytes } = space;
        Self { used_bytes, free_bytes, reserved_bytes, offline_bytes }
    }
}

#[derive(Serialize)]
pub(crate) struct Pool {
    name: String,
    nodes: u32,
    machines: u32,
    capacity_bytes: u64,
    provisioned_bytes: u64,
    used_bytes: u64,
    free_bytes: u64,
    replicas: u32,
    room_bytes: Option<u64>,
    growth_bytes_per_day: Option<i64>,
    full_in_ms: Option<u64>,
}

impl From<v1::Pool> for Pool {
    fn from(pool: v1::Pool) -> Self {
        Self {
            name: pool.name,
            nodes: pool.nodes,
            machines: pool.machines,
            capacity_bytes: pool.capacity_bytes,
            provisioned_bytes: pool.provisioned_bytes,
            used_bytes: pool.used_bytes,
            free_bytes: pool.free_bytes,
            replicas: pool.copies,
            room_bytes: pool.room_bytes,
            growth_bytes_per_day: pool.growth_bytes_per_day,
            full_in_ms: pool.full_in_ms,
        }
    }
}

#[derive(Serialize)]
struct Cause {
    key: Option<String>,
    rank: &'static str,
    text: String,
    machine: Option<String>,
    volume_id: Option<u64>,
    node_id: Option<u64>,
    since: Option<String>,
    advice: Option<String>,
    command: Option<String>,
    consequences: Vec<Finding>,
}

#[derive(Serialize)]
struct Machine {
    name: String,
    id: String,
    state: &'static str,
    managers: Vec<u64>,
    nodes: Vec<String>,
    gateways: Vec<String>,
    movers: Vec<String>,
}

#[derive(Serialize)]
struct Repairs {
    copies: u64,
    done_bytes: u64,
    total_bytes: u64,
    bytes_per_second: u64,
    lost_copies: u64,
}

#[derive(Serialize)]
pub(crate) struct Manager {
    id: u64,
    address: String,
    machine: Option<String>,
    leader: bool,
    reachable: bool,
    applied_index: u64,
    role: &'static str,
    directory: Option<String>,
    silent_ms: Option<u64>,
    behind: u64,
    replaces: Option<String>,
    detail: Option<String>,
    version: Option<String>,
    commit: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Gateway {
    id: String,
    instance: String,
    online: bool,
    nbd_address: String,
    iscsi_addresses: Vec<String>,
    attached_volumes: u32,
    clients: u32,
    version: String,
    commit: Option<String>,
    machine: String,
    host: Option<String>,
    state: &'static str,
    silent_ms: u64,
}

#[derive(Serialize)]
struct Mover {
    name: String,
    address: String,
    state: &'static str,
    silent_ms: u64,
    jobs: u32,
    jobs_max: u32,
    repositories: Vec<Repository>,
}

#[derive(Serialize)]
struct Repository {
    name: String,
    id: Option<String>,
    state: &'static str,
    error: Option<String>,
    write_error: Option<String>,
}

#[derive(Serialize)]
struct UsedRepository {
    name: String,
    series: u64,
    damaged_series: u64,
    unmeasured_series: u64,
    bytes: u64,
    read_back_period_seconds: Option<u64>,
    read_back_bytes_per_second: Option<u64>,
    unread_seconds: u64,
}

impl From<&v1::RepositoryStatus> for UsedRepository {
    fn from(status: &v1::RepositoryStatus) -> Self {
        Self {
            name: status.name.clone(),
            series: status.series,
            damaged_series: status.damaged_series,
            unmeasured_series: status.unmeasured,
            bytes: status.bytes,
            read_back_period_seconds: (status.period_ms > 0).then_some(status.period_ms / 1000),
            read_back_bytes_per_second: status.terms.map(|terms| terms.bytes_per_second),
            unread_seconds: status.unread_ms / 1000,
        }
    }
}

/// An empty text becomes null.
fn some(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

impl From<&v1::Manager> for Manager {
    fn from(manager: &v1::Manager) -> Self {
        Self {
            id: manager.id,
            address: manager.address.clone(),
            machine: some(&manager.machine),
            leader: manager.leader,
            reachable: manager.reachable,
            applied_index: manager.applied_index,
            role: words::manager_role(manager.role()),
            directory: some(&manager.directory),
            silent_ms: Some(manager.silent_ms).filter(|silent| *silent < u64::MAX),
            behind: manager.behind,
            replaces: some(&manager.replaces),
            detail: some(&manager.detail),
            version: some(words::version(&manager.version)),
            commit: words::commit(&manager.version),
        }
    }
}

impl From<&v1::Gateway> for Gateway {
    fn from(gateway: &v1::Gateway) -> Self {
        Self {
            id: gateway.id.clone(),
            instance: hex::encode(&gateway.instance),
            online: gateway.online && words::has_reported(gateway),
            nbd_address: gateway.nbd_address.clone(),
            iscsi_addresses: gateway.iscsi_addresses.clone(),
            attached_volumes: gateway.attached_volumes,
            clients: gateway.clients,
            version: words::version(&gateway.version).to_owned(),
            commit: words::commit(&gateway.version),
            machine: gateway.machine.clone(),
            host: some(&gateway.host),
            state: words::gateway_state(gateway).1,
            silent_ms: gateway.silent_ms,
        }
    }
}

impl From<&v1::MoverStatus> for Mover {
    fn from(mover: &v1::MoverStatus) -> Self {
        let repositories = mover.repositories.iter().map(|one| Repository {
            name: one.name.clone(),
            id: some(&hex::encode(&one.id)),
            // Scripts know three states.
            state: if one.id.is_empty() { words::repository_state(one).1 } else { "open" },
            error: some(&one.trouble),
            write_error: one.write_trial.as_ref().and_then(|trial| some(&trial.trouble)),
        });
        Self {
            name: mover.name.clone(),
            address: mover.address.clone(),
            state: words::mover_state(mover).1,
            silent_ms: mover.silent_ms,
            jobs: mover.jobs,
            jobs_max: mover.jobs_max,
            repositories: repositories.collect(),
        }
    }
}

impl From<&v1::Verdict> for Verdict {
    fn from(verdict: &v1::Verdict) -> Self {
        let condition = match verdict.condition() {
            v1::Condition::Stalled => "stalled",
            v1::Condition::AtRisk => "at_risk",
            v1::Condition::Unknown | v1::Condition::Unspecified => "unknown",
            v1::Condition::Degraded => "degraded",
            v1::Condition::Creating => "creating",
            v1::Condition::Unprotected => "unprotected",
            v1::Condition::Safe => "safe",
        };
        Self {
            condition,
            text: verdict.text.clone(),
            volumes: verdict.volumes,
            unprotected: verdict.unprotected,
        }
    }
}

const fn rank(rank: v1::FindingRank) -> &'static str {
    match rank {
        v1::FindingRank::Stalled => "stalled",
        v1::FindingRank::Endangered => "endangered",
        v1::FindingRank::Notable | v1::FindingRank::Unspecified => "notable",
    }
}

impl From<&v1::Cause> for Cause {
    fn from(cause: &v1::Cause) -> Self {
        let [volume_id, node_id] = [cause.volume, cause.node].map(|id| (id != 0).then_some(id));
        Self {
            key: some(&cause.key),
            rank: rank(cause.rank()),
            text: cause.text.clone(),
            machine: some(&cause.machine),
            volume_id,
            node_id,
            since: words::time(cause.since_unix_ms),
            advice: some(&cause.advice),
            command: some(&cause.command),
            consequences: cause.consequences.iter().map(Finding::from).collect(),
        }
    }
}

impl From<&v1::Machine> for Machine {
    fn from(machine: &v1::Machine) -> Self {
        let state = words::machine_state(machine.state()).1;
        let v1::Machine { name, id, managers, nodes, gateways, movers, .. } = machine.clone();
        Self { name, id, state, managers, nodes, gateways, movers }
    }
}

impl From<&v1::Finding> for Finding {
    fn from(finding: &v1::Finding) -> Self {
        let rank = rank(finding.rank());
        let [volume_id, node_id] = [finding.volume, finding.node].map(|id| (id != 0).then_some(id));
        Self { rank, text: finding.text.clone(), volume_id, node_id, command: some(&finding.command) }
    }
}

impl From<&v1::Repairs> for Repairs {
    fn from(
        &v1::Repairs { copies, done_bytes, total_bytes, bytes_per_second, lost_copies, .. }: &v1::Repairs,
    ) -> Self {
        Self { copies, done_bytes, total_bytes, bytes_per_second, lost_copies }
    }
}

impl From<&v1::ClusterStatus> for Status {
    fn from(status: &v1::ClusterStatus) -> Self {
        Self {
            cluster_id: hex::encode(&status.cluster_id),
            cluster_name: Some(status.cluster_name.clone()).filter(|name| !name.is_empty()),
            healthy: status.healthy,
            problems: status.problems.clone(),
            verdict: status.verdict.as_ref().map(Verdict::from),
            findings: status.findings.iter().map(Finding::from).collect(),
            causes: status.causes.iter().map(Cause::from).collect(),
            notes: status.notes.iter().map(Cause::from).collect(),
            repairs: status.repairs.as_ref().map(Repairs::from),
            security: words::security(status.secure),
            raft_term: status.raft_term,
            space: v1::ClusterSpace::of(&status.nodes).into(),
            pools: status.pools.iter().cloned().map(Pool::from).collect(),
            machines: status.machines.iter().map(Machine::from).collect(),
            managers: status.managers.iter().map(Manager::from).collect(),
            nodes: status.nodes.iter().map(Node::from).collect(),
            gateways: status.gateways.iter().map(Gateway::from).collect(),
            movers: status.movers.iter().map(Mover::from).collect(),
            repositories: status.repositories.iter().map(UsedRepository::from).collect(),
            volumes: status.volumes.iter().map(Volume::from).collect(),
            volumes_left_out: status.volumes_left_out,
        }
    }
}
