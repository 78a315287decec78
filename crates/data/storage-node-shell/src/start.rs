//! Opens the disk and joins the cluster.

use super::RunError;
use super::budget::Budget;
use super::cataloguer::Cataloguer;
use super::hardware::Hardware;
use super::{filesystem, readme};
use crate::config::Config;
use quoin_api::v1::{RegisterNodeReply, RegisterNodeRequest};
use quoin_disk::OsDir;
use quoin_os::clock;
use quoin_replication::Timing;
use quoin_rpc::membership::Past;
use quoin_rpc::{Managers, is_distrust, is_unreachable};
use quoin_storage_node::agent::{self, Agent};
use quoin_storage_node::node::{Node, NodeIdentity};
use quoin_store::{Engine, Identity, Opened, Options};
use quoin_types::identity::{Principal, Role};
use quoin_types::{ClusterId, DiskId, InstanceId, NodeId, StartMark};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long to wait before asking again after no cluster manager has answered.
const ASK_AGAIN: Duration = Duration::from_millis(200);

pub(super) struct Started {
    pub(super) node: Node,
    pub(super) managers: Managers,
    pub(super) agent: Agent,
    pub(super) cataloguer: Cataloguer,
    pub(super) dir: Arc<OsDir>,
}

/// Opens the disk, or formats an empty one, and registers with the cluster managers. Rule C2: nothing is served before
/// they have accepted the start count, and nothing on the disk changes before they have allowed the start. So a
/// refused disk keeps its count, and its format (rule E8).
pub(super) async fn start(
    config: &Config,
    address: &str,
    budget: &Budget,
    client: &OnceLock<Managers>,
) -> Result<Started, RunError> {
    let boot = clock::boot_id().map_err(RunError::io("cannot read the kernel's boot id"))?;
    filesystem::survive_file_size_limit()?;
    std::fs::create_dir_all(&config.data_dir)
        .map_err(RunError::io(format!("cannot create {}", config.data_dir.display())))?;
    let dir = OsDir::open(&config.data_dir)
        .map_err(RunError::io(format!("cannot open {}", config.data_dir.display())))?;
    if let Err(error) = dir.avoid_copy_on_write() {
        tracing::warn!(%error, "cannot turn copy-on-write off for new files");
    }
    let dir = Arc::new(dir.with_map_files_max(budget.map_files_max));
    let managers = Managers::remembered_in(dir.clone(), &config.managers)?;
    client.get_or_init(|| managers.clone());
    let instance = InstanceId(random_id()?);
    let process = registration(config, address, instance, budget);
    let own = Principal::new(Role::StorageNode, &config.name);
    let unopened = match Engine::look_at(dir.clone(), None) {
        Err(quoin_store::Error::NotFormatted) => {
            config.membership.begin(&managers, own, Past::Unused).await?;
            format(config, &managers, &agent::ask_to_format(&process), dir.as_ref()).await?;
            Engine::look_at(dir.clone(), None)
        }
        Ok(unopened) => {
            config.membership.begin(&managers, own, Past::HasData).await?;
            Ok(unopened)
        }
        failed => failed,
    };
    let unopened = unopened.map_err(disk_error(config))?;
    register(&managers, &agent::ask_to_start(&process, &unopened, boot), may_join(config)).await?;
    let options = Options {
        journal_file_bytes: config.journal_file_bytes,
        journal_files: config.journal_files,
        ..Options::default()
    };
    let wanted = config.capacity_bytes.unwrap_or(unopened.identity().capacity_bytes);
    let unopened = unopened.with_capacity(filesystem::usable_capacity(&dir, wanted)?);
    let (mut engine, opened) =
        unopened.open(boot, options, StartMark::from(instance)).map_err(disk_error(config))?;
    engine.limit_replicas(budget.replicas_created_max());
    check_capacity(config, &engine, &opened);
    warn_of_failed_reads(config, &engine);
    readme::write(&config.data_dir);
    tracing::info!(
        start = opened.start_count,
        power_was_lost = opened.power_was_lost,
        crashed = opened.crashed,
        replayed = opened.replayed_records,
        read_all_maps = opened.has_read_maps,
        replicas_max = budget.replicas.max,
        limited_by = budget.replicas.cause,
        "the disk is open"
    );
    let registration = agent::report_start(&process, &engine);
    let reply = register(&managers, &registration, may_join(config)).await?;
    let identity = engine.identity();
    let identity =
        NodeIdentity { cluster: identity.cluster, node: NodeId(reply.node), disk: identity.disk, boot };
    tracing::info!(node = %identity.node, cluster = %identity.cluster, "registered");
    let mut node = Node::new(identity, engine, &opened, config.limits, Timing::default(), clock::now())?;
    node.resume_scrub(super::scrub_file::load(&*dir), clock::now(), clock::unix_ms());
    node.resume_disk_errors(reply.disk_errors);
    let agent = Agent::new(registration, config.heartbeat_interval);
    Ok(Started { node, managers, agent, cataloguer: Cataloguer::start(dir.clone()), dir })
}

/// Whether the node's directory is a disk already. The node may be running.
///
/// # Errors
/// It is one, but its superblock cannot be used.
pub fn past(config: &Config) -> Result<Past, RunError> {
    let Ok(dir) = OsDir::open(&config.data_dir) else { return Ok(Past::Unused) };
    match Engine::identify(&dir) {
        Ok(_) => Ok(Past::HasData),
        Err(quoin_store::Error::NotFormatted) => Ok(Past::Unused),
        Err(error) => Err(disk_error(config)(error)),
    }
}

/// Formats an empty directory for the managers' cluster.
async fn format(
    config: &Config,
    managers: &Managers,
    registration: &RegisterNodeRequest,
    dir: &dyn quoin_disk::Dir,
) -> Result<(), RunError> {
    let reply = register(managers, registration, may_join(config)).await?;
    let cluster = ClusterId::from_slice(&reply.cluster_id)
        .ok_or_else(|| RunError::Refused("it did not name its cluster".into()))?;
    let identity = new_identity(config, cluster)?;
    tracing::info!(%cluster, disk = %identity.disk, capacity = identity.capacity_bytes, "formatting the disk");
    Engine::format(dir, &identity).map_err(disk_error(config))
}

fn disk_error(config: &Config) -> impl Fn(quoin_store::Error) -> RunError {
    let dir = config.data_dir.display().to_string();
    move |source| RunError::Disk { dir: dir.clone(), source }
}

fn new_identity(config: &Config, cluster: ClusterId) -> Result<Identity, RunError> {
    let disk = random_id()?;
    let capacity_bytes = match config.capacity_bytes {
        Some(bytes) => bytes,
        None => free_bytes(config)?,
    };
    Ok(Identity { cluster, disk: DiskId(disk), capacity_bytes })
}

fn random_id() -> Result<[u8; 16], RunError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)
        .map_err(|error| RunError::io("the random source")(std::io::Error::other(error.to_string())))?;
    Ok(id)
}

/// Logs an error if the configured capacity could not be applied.
fn check_capacity(config: &Config, engine: &Engine, opened: &Opened) {
    let capacity = engine.identity().capacity_bytes;
    if let (Some(least), Some(wanted)) = (opened.capacity_bytes_min, config.capacity_bytes) {
        tracing::error!(
            capacity,
            wanted,
            least,
            "`capacity` is too small for the disk's data and was not applied; set at least `least`, or move \
             copies away first (`quoin volume move`)"
        );
    }
}

fn warn_of_failed_reads(config: &Config, engine: &Engine) {
    if engine.reads_failed() {
        tracing::warn!(
            file = %config.data_dir.join(Engine::READS_FAIL_FILE).display(),
            "this disk has failed its reads, and gets no copies until its data can be read; if it is empty and has been \
             repaired, remove this file and restart the node"
        );
    }
}

/// The filesystem's free space, less the journal and a tenth that is left for maps and other programs.
fn free_bytes(config: &Config) -> Result<u64, RunError> {
    let filesystem = rustix::fs::statvfs(&config.data_dir).map_err(|error| {
        RunError::io(format!("cannot read the free space of {}", config.data_dir.display()))(error.into())
    })?;
    let journal = config.journal_file_bytes * u64::from(config.journal_files);
    let free = (filesystem.f_bavail * filesystem.f_frsize).saturating_sub(journal);
    Ok(free - free / 10)
}

fn registration(
    config: &Config,
    address: &str,
    instance: InstanceId,
    budget: &Budget,
) -> RegisterNodeRequest {
    let Hardware { device, serial } = Hardware::below(&config.data_dir);
    RegisterNodeRequest {
        device,
        serial,
        name: config.name.clone(),
        data_address: address.to_owned(),
        admin_address: admin_address(config.admin_listen, address),
        machine: clock::machine(config.machine.as_deref()),
        host: quoin_service::host::name(),
        zone: config.zone.clone(),
        pool: config.pool.clone().unwrap_or_default(),
        version: quoin_service::build::version(),
        instance: instance.as_bytes().to_vec(),
        replica_limit: Some(budget.replicas.clone()),
        ..RegisterNodeRequest::default()
    }
}

/// The address at which the admin port is reached. If it listens on all interfaces, its host is the data plane's.
fn admin_address(listen: SocketAddr, data_address: &str) -> String {
    match data_address.rsplit_once(':') {
        Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

fn may_join(config: &Config) -> bool {
    config.membership.join.is_some()
}

/// Registers. Tries again for as long as no cluster manager can be reached, and if it `may_join`, also until its identity
/// is accepted.
pub(super) async fn register(
    managers: &Managers,
    request: &RegisterNodeRequest,
    may_join: bool,
) -> Result<RegisterNodeReply, RunError> {
    let mut has_warned = false;
    loop {
        match managers
            .agent(async |mut client| Ok(client.register_node(request.clone()).await?.into_inner()))
            .await
        {
            Ok(reply) => return Ok(reply),
            Err(status) if is_unreachable(&status) => {
                if !has_warned {
                    tracing::warn!(error = status.message(), "no cluster manager answers; trying again");
                    has_warned = true;
                }
                tokio::time::sleep(ASK_AGAIN).await;
            }
            Err(status) if may_join && is_distrust(&status) => tokio::time::sleep(5 * ASK_AGAIN).await,
            Err(status) => return Err(RunError::Refused(status.message().into())),
        }
    }
}

#[cfg(test)]
mod tests;
