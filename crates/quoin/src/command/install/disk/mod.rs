//! `quoin disk add`: formats and mounts a disk, and starts a storage node on it. [`remove`] undoes that.

mod facts;
pub(super) mod mounts;
mod plan;
mod pool;
pub(crate) mod remove;
mod source;

use super::host::{Host, output_of};
use super::record::{Disk, Record};
use super::service::Service;
use super::{StepArgs, membership, ports, roles, settings};
use crate::command::node::lookup;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::files::{self, cannot};
use crate::options::value::PoolName;
use crate::transient;
use crate::units::size::Size;
use crate::view::words;
use clap::Args;
use facts::Facts;
use quoin_api::pools;
use quoin_api::v1::{Node, NodeHealth};
use quoin_attach::filesystem::{Content, Kind};
use quoin_types::identity::{Principal, Role};
use serde_json::json;
use source::{LABEL, Source};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

const TRANSIENT_HINT: &str = "that is enough for a trial; for real data, add a disk or a directory such as /srv/disk, \
                              and take this one out with `quoin disk remove`";
const TRIAL_HINT: &str =
    "use a disk, or a directory such as /srv/disk; if you are only trying Quoin out, add --trial";

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// An empty block device or directory of this machine
    #[arg(value_name = "DEVICE|DIR")]
    path: PathBuf,
    /// Destroy the partitions, filesystem or other data on the device. One that is in use is still refused
    #[arg(long)]
    erase: bool,
    /// Keep its data, and start the storage node that it had before this machine was reinstalled
    #[arg(long, conflicts_with_all = ["erase", "replace", "fs"])]
    reuse: bool,
    /// Make it the new disk of this storage node, after `quoin disk replace`
    #[arg(long, value_name = "NODE")]
    replace: Option<String>,
    /// The filesystem to create on a device [default: ext4, or xfs above 16 TiB]
    #[arg(long, value_name = "ext4|xfs")]
    fs: Option<Kind>,
    /// How much of it may be used [default: most of what is free on its filesystem]
    #[arg(long, value_name = "SIZE")]
    capacity: Option<Size>,
    /// Keep it for the volumes that ask for this pool [default: the pool that its node has, or `default`]
    #[arg(long, value_name = "NAME")]
    pool: Option<PoolName>,
    /// Accept a place that a reboot may erase, such as /tmp, or a directory on ZFS or bcachefs. `quoin status` keeps saying so
    #[arg(long)]
    trial: bool,
    #[command(flatten)]
    steps: StepArgs,
}

pub(crate) async fn add(args: AddArgs, common: &ClientArgs) -> Result<(), Failure> {
    let host = Host::open(&args.steps, common.output)?;
    let mut record = Record::of_member()?.ok_or_else(membership::not_joined)?;
    membership::check_same_cluster(common)?;
    if record.is_witness {
        return Err(Failure::failed("this machine is a witness, and stores no data")
            .hint("run `quoin leave`, and join again without --witness"));
    }
    let source = Source::inspect(&args.path)?;
    let client = membership::as_machine(&host)?;
    let found = membership::describe(&host, &client, &record.name).await??;
    if found.machine.as_ref().is_none_or(|machine| !machine.roles.contains(&Role::StorageNode.to_string())) {
        return Err(Failure::failed("this machine has joined with a token that allows no storage nodes")
            .hint(format!(
                "give `quoin join --token-file` one from `quoin token create --machine --name {}`",
                record.name
            )));
    }
    let all = lookup::all(&client).await?;
    let (mut disk, retired) =
        Facts { args: &args, record: &record, source: &source, own: &found.nodes, all: &all }.decide()?;
    let service = Service::Node(disk.name.clone());
    let name = record.node(&disk.name);
    let node = all.iter().find(|node| node.name == name);
    let pool = match &args.pool {
        Some(PoolName(pool)) => pool::check(pool, node).map(|()| pool.clone())?,
        None => pool::present(&disk, node)?,
    };
    disk.pool = (pool != pools::DEFAULT).then(|| pool.clone());
    let risk = transient::System::read().risk(Path::new(&source.path));
    if !disk.is_added {
        disk.is_trial = match &risk {
            Some(risk) if risk.is_certain && !args.trial => {
                return Err(Failure::failed(&risk.text).hint(TRIAL_HINT));
            }
            risk => risk.is_some() && args.trial,
        };
    }
    let warning = risk.map(|risk| risk.text);
    host.warn(warning.as_slice(), TRANSIENT_HINT);
    let rotating =
        pool::warn_of_rotation(&source, &pool, &record, &found.nodes).filter(|_| args.pool.is_none());
    host.warn(rotating.as_slice(), pool::ROTATING_HINT);
    prepare(&host, &mut record, &source, &mut disk, &retired)?;
    let unlabelled = label(&host, &source, &service.data_dir());
    membership::admit(&host, &record, &service, &Principal::new(Role::StorageNode, &name)).await?;
    roles::update_managers(&host, &found.managers)?;
    if args.pool.is_some() {
        let is_changed = change_setting(&host, &service, "pool", disk.pool.as_deref().map(Into::into))?;
        if is_changed || node.is_some_and(|node| node.pool() != pool) {
            host.run("systemctl", &["stop", &service.unit()])?;
        }
    }
    service.configure(&host, &settings::node(&record, &disk, &found.managers))?;
    service.start(&host).await?;
    disk.is_added = true;
    note(&host, &mut record, &disk)?;
    let all = host.until(async || lookup::all(&client).await).await?;
    let node = all.iter().find(|node| node.name == name).filter(|_| !host.is_dry_run);
    // It may have got a copy since the check.
    node.filter(|_| args.pool.is_some()).map_or(Ok(()), |node| pool::check_is_in(node, &pool))?;
    let pool = node.map_or(pool.as_str(), Node::pool);
    let closed = ports::check(&host, &record).await;
    let directory = service.data_dir().display().to_string();
    let next = ports::reminder(&closed).to_owned() + &next_step(&all, pool, found.has_witness);
    let warnings: Vec<String> = warning.into_iter().chain(rotating).chain(unlabelled).chain(closed).collect();
    let text = format!("Storage node {name} runs on {}, at port {}.\n{next}", source.path, disk.port);
    let address = node
        .map_or_else(|| format!("{}:{}", record.data_host(), disk.port), |node| node.data_address.clone());
    host.finish(
        &text,
        json!({ "node": name, "directory": directory, "address": address, "pool": pool, "warnings": warnings }),
    )
}

/// Puts the disk in the place of those that are retired, formats it if that is due, and mounts it.
fn prepare(
    host: &Host,
    record: &mut Record,
    source: &Source,
    disk: &mut Disk,
    retired: &[Disk],
) -> Result<(), Failure> {
    for former in retired {
        retire(host, former, disk)?;
    }
    record
        .disks
        .retain(|known| known.formatting.is_none() && retired.iter().all(|former| former.name != known.name));
    note(host, record, disk)?;
    if disk.formatting.take().is_some() {
        make_filesystem(host, source, disk)?;
        note(host, record, disk)?;
    }
    mounts::add(host, disk)?;
    if host.is_dry_run { Ok(()) } else { source.check_mounted(&mounts::point(&disk.name)) }
}

fn note(host: &Host, record: &mut Record, disk: &Disk) -> Result<(), Failure> {
    record.disks.retain(|known| known.name != disk.name);
    record.disks.push(disk.clone());
    record.save(host)
}

/// A node that gets a new disk keeps its file, which may have been edited.
fn retire(host: &Host, former: &Disk, next: &Disk) -> Result<(), Failure> {
    let service = Service::Node(former.name.clone());
    service.disable(host)?;
    mounts::remove(host, former)?;
    if former.name != next.name {
        return host.delete(&service.file());
    }
    if former.capacity_bytes != next.capacity_bytes {
        change_setting(
            host,
            &service,
            "capacity",
            next.capacity_bytes.map(|bytes| bytes.to_string().into()),
        )?;
    }
    change_setting(host, &service, "trial", next.is_trial.then(|| true.into())).map(drop)
}

/// Sets or removes one setting, if the node has a file. Returns whether that is a change.
fn change_setting(
    host: &Host,
    service: &Service,
    key: &str,
    value: Option<toml::Value>,
) -> Result<bool, Failure> {
    let path = service.file();
    let Some(former) = files::read(&path)? else { return Ok(false) };
    let is_other = |line: &&str| settings::get(line, key).is_none();
    let text = match value {
        Some(value) => settings::put(&former, key, &value),
        None => former.split_inclusive('\n').filter(is_other).collect(),
    };
    if text != former && host.step(format!("update `{key}` in {}", path.display())) {
        files::replace(&path, &text)?;
    }
    Ok(text != former)
}

fn make_filesystem(host: &Host, source: &Source, disk: &Disk) -> Result<(), Failure> {
    let path = source.path.as_str();
    let uuid = disk.source.trim_start_matches("UUID=");
    if !host.is_dry_run {
        source.check_unused()?;
    }
    if source.content != Content::Empty {
        for partition in source.device.iter().flat_map(|device| &device.partitions) {
            host.run("wipefs", &["--all", partition])?;
        }
        host.run("wipefs", &["--all", path])?;
    }
    match disk.filesystem.as_deref() {
        Some("xfs") => {
            host.run(
                "mkfs.xfs",
                &["-q", "-f", "-b", "size=4096", "-L", LABEL, "-m", &format!("uuid={uuid}"), path],
            )?;
        }
        _ => host.run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-m", "0", "-L", LABEL, "-U", uuid, path])?,
    }
    if !host.is_dry_run {
        File::open(path).and_then(|device| device.sync_all()).map_err(cannot("sync", Path::new(path)))?;
        // udev notices the new UUID by itself on most devices. If it never does, mounting fails and says so.
        let _ = output_of("udevadm", &["trigger", "--action=change", path]);
    }
    Ok(())
}

/// A new filesystem has no labels for SELinux, while a directory keeps those of its own. Returns a warning.
fn label(host: &Host, source: &Source, point: &Path) -> Option<String> {
    if source.device.is_none() || !quoin_attach::has_selinux_policy() {
        return None;
    }
    let failure = host.run("restorecon", &["-R", &point.to_string_lossy()]).err();
    let warning = failure.map(|failure| format!("the disk has no labels for SELinux: {}", failure.message));
    host.warn(warning.as_slice(), "install policycoreutils, and repeat this command");
    warning
}

fn next_step(nodes: &[Node], pool: &str, has_witness: bool) -> String {
    let nodes: Vec<&Node> = nodes.iter().filter(|node| node.pool() == pool).collect();
    let flag = if pool == pools::DEFAULT { String::new() } else { format!(" --pool {pool}") };
    let disk = if flag.is_empty() { "a disk".to_owned() } else { format!("a disk with{flag}") };
    let online = nodes.iter().filter(|node| node.health() == NodeHealth::Online);
    match online.map(|node| &node.machine).collect::<BTreeSet<_>>().len() {
        0..2 if has_witness => format!("Next, add {disk} on the other server.\n"),
        count @ 0..3 if !has_witness => format!(
            "Next, add {disk} on {}, so that volumes can have three copies.\n",
            words::count(3 - count, "more machine", "more machines")
        ),
        _ if nodes.iter().any(|node| node.replicas > 0) => {
            "`quoin status` shows the whole cluster.\n".to_owned()
        }
        _ => format!(
            "Next, create a volume{}:\n  quoin volume create db --size 100GiB{flag} && quoin mount db /mnt/db\n",
            if Service::Manager.file().exists() { "" } else { " on a manager's machine" }
        ),
    }
}
