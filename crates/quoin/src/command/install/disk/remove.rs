//! `quoin disk remove`: does for one disk what `quoin leave` does for all. It neither reads nor erases the disk.

use super::mounts;
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::install::host::{Host, output_of};
use crate::command::install::record::{Disk, Record};
use crate::command::install::service::Service;
use crate::command::install::{StepArgs, membership};
use crate::command::node::{drain, lookup};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::view::words;
use clap::Args;
use quoin_api::v1::{
    GetNodeRequest, ListNodesRequest, Node, NodeMode, RemoveNodeRequest, SetNodeModeRequest,
};
use serde_json::json;
use std::path::{Path, PathBuf};
use tonic::{Code, Status};

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// A disk of this machine, or the name of its storage node
    #[arg(value_name = "DEVICE|DIR|NODE")]
    disk: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    steps: StepArgs,
}

pub(crate) async fn run(args: RemoveArgs, common: &ClientArgs) -> Result<(), Failure> {
    let host = Host::open(&args.steps, common.output)?;
    let mut record = Record::of_member()?.ok_or_else(membership::not_joined)?;
    membership::check_same_cluster(common)?;
    let disk = find(&record, &args.disk)?.clone();
    let service = Service::Node(disk.name.clone());
    let name = service.setting("name")?.unwrap_or_else(|| record.node(&disk.name));
    let has_ca = !membership::authorities()?.is_empty();
    let client = if has_ca { membership::as_admin(&host) } else { membership::as_machine(&host) }?;
    let all = host.ask(&client, Cluster::list_nodes, ListNodesRequest {}).await??.nodes;
    if let Some(node) = all.iter().find(|node| node.name == name) {
        check_places(&host, &client, &name).await?;
        move_copies(&host, &args, &client, node).await?;
    }
    service.disable(&host)?;
    forget(&host, &client, &name).await?;
    host.delete(&service.file())?;
    mounts::remove(&host, &disk)?;
    if !host.is_dry_run {
        // Otherwise systemd would list the unit of a dead disk until the next boot. It refuses this for any other.
        let _ = output_of("systemctl", &["reset-failed", &service.unit()]);
    }
    record.disks.retain(|known| known.name != disk.name);
    record.save(&host)?;
    let mount = match disk.filesystem {
        Some(_) => String::new(),
        None => format!("{} was mounted by hand, so that mount stays.\n", disk.source),
    };
    host.finish(
        &format!("Storage node {name} was removed, and nothing was erased.\n{mount}"),
        json!({ "removed": name }),
    )
}

/// A device counts by its UUID, because its name may have been another disk's before a reboot.
fn find<'a>(record: &'a Record, given: &Path) -> Result<&'a Disk, Failure> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_meant = |disk: &&Disk| {
        let source = match disk.source.strip_prefix("UUID=") {
            Some(uuid) => Path::new("/dev/disk/by-uuid").join(uuid),
            None => PathBuf::from(&disk.source),
        };
        given == Path::new(&record.node(&disk.name))
            || [source, mounts::point(&disk.name)].iter().any(|path| real(path) == real(given))
    };
    record.disks.iter().find(is_meant).ok_or_else(|| {
        let names: Vec<String> = record.disks.iter().map(|disk| record.node(&disk.name)).collect();
        let own = match names.is_empty() {
            true => "it has none from `quoin disk add`".to_owned(),
            false => format!("name one of its storage nodes: {}", names.join(", ")),
        };
        Failure::not_found(format!("{} is not a disk of this machine", given.display()))
            .hint(format!("{own}; for another machine's disk, run this command there"))
    })
}

/// Refuses what could only end as a drain that is stuck, or with a volume that lacks a copy.
async fn check_places(host: &Host, client: &Client, name: &str) -> Result<(), Failure> {
    let request = GetNodeRequest { name: name.to_owned(), rehearse_drain: true };
    let why = host.ask(client, Cluster::get_node, request).await??.drain_obstacle;
    if why.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("the copies on {name} have nowhere to go: {why}")).hint(format!(
        "add or bring back a disk first, or use `quoin volume set-copies`; to swap this disk for a new one, run `quoin disk replace {name}`"
    )))
}

async fn move_copies(host: &Host, args: &RemoveArgs, client: &Client, node: &Node) -> Result<(), Failure> {
    let name = &node.name;
    let copies = words::count(node.replicas as usize, "copy", "copies");
    if !args.yes && !host.is_dry_run {
        let consequences =
            format!("{name} has {copies} to move. Its disk must be erased before it is added again.\n");
        insist(&consequences, &format!("Remove {name}?")).await?;
    }
    if !host.step(format!("drain {name} ({copies})")) {
        return Ok(());
    }
    if node.drain.is_none() {
        let request = SetNodeModeRequest { name: name.clone(), mode: NodeMode::Draining.into() };
        host.ask(client, Cluster::set_node_mode, request)
            .await?
            .map_err(|status| refused(status, "drain", name))?;
    }
    drain::finish(client, node.clone()).await.map(drop)
}

/// The managers refuse until they have noticed that the node has stopped.
async fn forget(host: &Host, client: &Client, name: &str) -> Result<(), Failure> {
    if !host.step(format!("remove {name} from the cluster, and revoke it")) {
        return Ok(());
    }
    let attempt = async || {
        if lookup::all(client).await?.iter().all(|node| node.name != name) {
            return Ok(Ok(()));
        }
        match client.ask(Cluster::remove_node, RemoveNodeRequest { name: name.to_owned() }).await {
            Err(status) if status.code() != Code::PermissionDenied => Err(status.into()),
            answer => Ok(answer.map(drop)),
        }
    };
    host.until(attempt).await?.map_err(|status| refused(status, "remove", name))
}

/// If the managers do not let this machine take a step, an admin can take it from anywhere.
fn refused(status: Status, verb: &str, name: &str) -> Failure {
    match status.code() {
        Code::PermissionDenied => Failure::from(status)
            .hint(format!("run `quoin node {verb} {name}` on a manager's machine, and repeat this command")),
        _ => status.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_not_taken_for_the_disk_that_once_had_its_name() {
        let disks = vec![Disk { name: "sdb".into(), source: "UUID=gone".into(), ..Disk::default() }];
        let record = Record { name: "host-1".into(), disks, ..Record::default() };
        let is_found = |given: &str| find(&record, Path::new(given)).is_ok();
        assert!(is_found("host-1-sdb") && is_found("/var/lib/quoin/sdb/"));
        assert!(!is_found("/dev/sdb") && !is_found("host-2-sdb"));
    }
}
