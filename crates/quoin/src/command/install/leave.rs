//! `quoin leave`: moves a machine's copies away, removes its roles from the cluster, and stops them. It erases no disk.

use super::host::{self, Host};
use super::record::{Record, Stage};
use super::service::Service;
use super::settings::CA_FILE;
use super::{CONFIG_DIR, STATE_DIR, StepArgs, disk, membership, mover, roles};
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::node::{drain, lookup};
use crate::command::volume;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::files::{self, cannot};
use crate::view::words;
use clap::Args;
use quoin_api::v1::{
    DrainMachineRequest, Gateway, GetStatusRequest, ListGatewaysRequest, MachineRoles, Node, NodeHealth,
    NodeMode, RemoveMachineRequest, RemoveManagerRequest,
};
use quoin_attach::device::Places;
use quoin_rpc::Refusal;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tonic::Status;

const CONSOLE_FILE: &str = "/etc/quoin/console.toml";
const LOCAL_HINT: &str = "`quoin leave --local` stops this machine's roles without asking the cluster";

#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Take out another machine, which is gone for good. Only this uses --manager and --identity
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
    /// Only stop this machine's roles and put their files aside. To the cluster, it has then failed
    #[arg(long, conflicts_with = "machine")]
    local: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    steps: StepArgs,
    #[command(flatten)]
    client: ClientArgs,
}

impl LeaveArgs {
    async fn confirm(&self, name: &str, consequences: &str) -> Result<(), Failure> {
        if self.yes || self.steps.dry_run {
            Ok(())
        } else {
            insist(consequences, &format!("Take {name} out?")).await
        }
    }
}

pub(crate) async fn run(args: LeaveArgs) -> Result<(), Failure> {
    if let Some(name) = &args.machine {
        return remove_other(&args, name).await;
    }
    let host = Host::open(&args.steps, args.client.output)?;
    let Some(mut record) = Record::load()? else {
        if !Service::configured()?.is_empty() {
            return Err(membership::not_joined());
        }
        return host
            .finish("This machine belongs to no cluster.\n", json!({ "machine": null, "archive": null }));
    };
    check_no_disks_attached()?;
    let mut notes = String::new();
    if matches!(record.stage, Stage::Member | Stage::Leaving) {
        membership::check_same_cluster(&args.client)?;
        if args.local {
            args.confirm(
                &record.name,
                "No copy is moved first, so volumes and managers that need this machine stop.\n",
            )
            .await?;
            notes = format!(
                "If the cluster still counts on it, run `quoin leave --machine {}` there.\n",
                record.name
            );
            record.stage = Stage::Abandoned;
        } else {
            notes = withdraw(&host, &args, &mut record).await?;
            record.stage = Stage::Removed;
        }
        record.save(&host)?;
    }
    let archive = clean_up(&host, &record)?.display().to_string();
    let name = &record.name;
    let text = format!(
        "{name} has left the cluster. Its settings and state are in {archive}, and no disk was erased.\n{notes}"
    );
    host.finish(&text, json!({ "machine": name, "archive": archive }))
}

/// The part of this machine's leaving that needs the cluster. Returns lines for the report.
async fn withdraw(host: &Host, args: &LeaveArgs, record: &mut Record) -> Result<String, Failure> {
    let name = record.name.clone();
    let has_ca = !membership::authorities()?.is_empty();
    let client = if has_ca { membership::as_admin(host) } else { membership::as_machine(host) };
    let client = client.map_err(|failure| failure.hint(LOCAL_HINT))?;
    let found = match membership::describe(host, &client, &name).await? {
        Ok(found) => found,
        Err(status) if is_gone(&status) && record.stage == Stage::Leaving => return Ok(String::new()),
        Err(status) => return Err(Failure::from(status).hint(LOCAL_HINT)),
    };
    let manager = roles::own_manager(&found.managers)?.or_else(|| manager_of(&found));
    check_all_nodes_known(&client, &found).await?;
    check_no_clients(&client, &name).await?;
    let notes = move_copies(host, args, &client, &found, manager).await?;
    // That may have taken hours.
    check_no_clients(&client, &name).await?;
    remove_manager(host, &client, manager).await?;
    record.stage = Stage::Leaving;
    record.save(host)?;
    Service::configured()?.iter().try_for_each(|service| service.disable(host))?;
    forget(host, &client, &name, is_gone).await.map(|()| notes)
}

async fn remove_other(args: &LeaveArgs, name: &str) -> Result<(), Failure> {
    let host = Host::for_cluster_only(&args.steps, args.client.output);
    let client = Client::new(&args.client)?;
    let found = membership::describe(&host, &client, name).await??;
    let runs = |node: &Node| matches!(node.health(), NodeHealth::Online | NodeHealth::Faulty);
    if found.nodes.iter().any(runs)
        || is_running_witness(&client, &found).await?
        || online_gateway(&client, name).await?.is_some()
    {
        return Err(Failure::failed(format!("{name} is running")).hint("run `quoin leave` there"));
    }
    let manager = manager_of(&found);
    let notes = move_copies(&host, args, &client, &found, manager).await?;
    remove_manager(&host, &client, manager).await?;
    forget(&host, &client, name, is_unknown).await?;
    host.finish(
        &format!("{name} no longer belongs to the cluster.\n{notes}"),
        json!({ "machine": name, "archive": null }),
    )
}

/// Only its manager tells whether a witness runs.
async fn is_running_witness(client: &Client, found: &MachineRoles) -> Result<bool, Failure> {
    let Some(witness) = found.machine.as_ref().filter(|machine| machine.witness) else { return Ok(false) };
    let status = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?;
    Ok(status.managers.iter().any(|manager| manager.id == witness.manager && manager.reachable))
}

/// The number of a machine's manager, if that is a member.
fn manager_of(found: &MachineRoles) -> Option<u64> {
    found.machine.as_ref().map(|machine| machine.manager).filter(|number| found.managers.contains_key(number))
}

fn is_unknown(status: &Status) -> bool {
    Refusal::from(status).code == "machine_unknown"
}

/// A machine that removes itself is revoked before it hears the answer.
fn is_gone(status: &Status) -> bool {
    is_unknown(status) || Refusal::from(status).code == "revoked"
}

/// Checks that the cluster can do without the machine, asks, and drains it. Returns lines for the report.
async fn move_copies(
    host: &Host,
    args: &LeaveArgs,
    client: &Client,
    found: &MachineRoles,
    manager: Option<u64>,
) -> Result<String, Failure> {
    let machine = found.machine.clone().unwrap_or_default();
    let name = &machine.name;
    if manager.is_some() && found.managers.len() == 1 {
        return Err(Failure::failed(format!("{name} has the cluster's only manager"))
            .hint("let another manager join first; to end the cluster, run `quoin leave --local`"));
    }
    check_other_machines(client, name, &found.nodes).await?;
    let mut notes = manager.map_or("", |_| roles::warn_of_few(found.managers.len() - 1)).to_owned();
    if machine.witness && found.managers.len() <= 3 {
        notes += "Without a witness, volumes with two copies stop when either server does.\n";
    }
    if !machine.manager_address.is_empty() {
        notes += "The CA's key was on the machine's system disk. If somebody else may get that disk, run `quoin identity rotate-ca`.\n";
    }
    notes += &mover::what_ends_with(
        name,
        &host.ask(client, Cluster::get_status, GetStatusRequest { brief: true }).await??,
    );
    let copies = words::count(found.nodes.iter().map(|node| node.replicas as usize).sum(), "copy", "copies");
    let disks = match found.nodes.is_empty() {
        true => format!("{name} stores no data."),
        false => format!(
            "{name} has {copies} to move to other machines. Its disks must be erased before they are added again."
        ),
    };
    args.confirm(name, &format!("{disks}\n{notes}")).await?;
    if !found.nodes.is_empty() && host.step(format!("drain the storage nodes of {name} ({copies})")) {
        let request = DrainMachineRequest { name: name.clone() };
        for node in host.ask(client, Cluster::drain_machine, request).await??.nodes {
            drain::finish(client, node).await?;
        }
    }
    Ok(notes)
}

/// Refuses what could only end as a drain that is stuck.
async fn check_other_machines(client: &Client, name: &str, own: &[Node]) -> Result<(), Failure> {
    let all = lookup::all(client).await?;
    let stays = |node: &&Node| node.mode() != NodeMode::Draining && own.iter().all(|own| own.id != node.id);
    let others = all.iter().filter(stays).map(|node| &node.machine).collect::<BTreeSet<_>>().len();
    for node in own {
        let volumes = volume::lookup::on_node(client, node.id).await?;
        if let Some(volume) = volumes.iter().find(|volume| volume.replicas as usize > others) {
            let copies = words::count(volume.replicas as usize, "copy", "copies");
            let left = words::count(others, "machine", "machines");
            let message = format!(
                "volume {} has {copies}, but without {name} the cluster has only {left} with disks",
                volume.name
            );
            return Err(Failure::failed(message)
                .hint("add a machine with a disk first, or use `quoin volume set-copies`"));
        }
    }
    Ok(())
}

/// A node that was added by hand would be stopped without having been drained.
async fn check_all_nodes_known(client: &Client, found: &MachineRoles) -> Result<(), Failure> {
    let all = lookup::all(client).await?;
    for service in Service::configured()?.iter().filter(|service| matches!(service, Service::Node(_))) {
        let unnamed = || Failure::failed(format!("cannot read `name` in {}", service.file().display()));
        let name = service.setting("name")?.ok_or_else(unnamed)?;
        if all.iter().any(|node| node.name == name) && found.nodes.iter().all(|node| node.name != name) {
            return Err(Failure::failed(format!("storage node {name} was not added with `quoin disk add`"))
                .hint("retire it first: run `quoin node drain`, stop it, and run `quoin node remove`"));
        }
    }
    Ok(())
}

fn check_no_disks_attached() -> Result<(), Failure> {
    match Places::default().attached().map_err(cannot("read", Path::new("/sys/block")))?.first() {
        Some(attached) => {
            Err(Failure::failed(format!("volume {} is attached to this machine", attached.backend.volume))
                .hint("run `quoin umount` or `quoin detach` for all that `quoin devices` lists"))
        }
        None => Ok(()),
    }
}

async fn check_no_clients(client: &Client, name: &str) -> Result<(), Failure> {
    match online_gateway(client, name).await? {
        Some(gateway) if gateway.clients > 0 => {
            Err(Failure::failed(format!("the gateway of {name} has clients"))
                .hint("stop them first; `quoin volume list` shows which volumes it serves"))
        }
        _ => Ok(()),
    }
}

async fn online_gateway(client: &Client, name: &str) -> Result<Option<Gateway>, Failure> {
    let all = client.ask(Cluster::list_gateways, ListGatewaysRequest::default()).await?.gateways;
    Ok(all.into_iter().find(|gateway| gateway.id == name && gateway.online))
}

async fn remove_manager(host: &Host, client: &Client, manager: Option<u64>) -> Result<(), Failure> {
    if let Some(id) = manager
        && host.step(format!("remove manager {id}"))
    {
        host.ask(client, Cluster::remove_manager, RemoveManagerRequest { id }).await??;
    }
    Ok(())
}

/// The managers refuse until they have noticed that the roles have stopped.
async fn forget(
    host: &Host,
    client: &Client,
    name: &str,
    is_done: fn(&Status) -> bool,
) -> Result<(), Failure> {
    if !host.step(format!("remove the other roles of {name} from the cluster, and revoke them")) {
        return Ok(());
    }
    let request = RemoveMachineRequest { name: name.to_owned() };
    host.until(async || match client.ask(Cluster::remove_machine, request.clone()).await {
        Err(status) if !is_done(&status) => Err(status.into()),
        _ => Ok(()),
    })
    .await
}

/// Leaves the machine ready to join again, and returns where its files are. The record goes last.
fn clean_up(host: &Host, record: &Record) -> Result<PathBuf, Failure> {
    let services = Service::configured()?;
    if record.stage == Stage::Abandoned {
        services.iter().try_for_each(|service| service.disable(host))?;
    }
    if Path::new(CONSOLE_FILE).exists() {
        host.run("systemctl", &["disable", "--now", "quoin-console.service"])?;
    }
    record.disks.iter().try_for_each(|disk| disk::mounts::remove(host, disk))?;
    let mut files = membership::authorities()?;
    files.retain(|file| file.starts_with(CONFIG_DIR));
    if record.stage == Stage::Removed {
        // The remaining managers have these, and nobody can revoke them.
        files.drain(..).try_for_each(|file| host.delete(&file))?;
    }
    let archive = Path::new(STATE_DIR).join(format!("former-{}", record.created_unix_ms));
    if !host.step(format!("move the roles' settings and state to {}", archive.display())) {
        return Ok(archive);
    }
    for service in [Service::Manager, Service::Gateway, Service::Mover] {
        move_into(&archive.join(service.role()), &files::entries(&service.data_dir())?)?;
    }
    files.extend([CA_FILE, CONSOLE_FILE, membership::PENDING_KEY].map(PathBuf::from));
    files.extend(services.iter().map(Service::file));
    files.push(Record::path());
    move_into(&archive.join("etc"), &files).map(|()| archive)
}

fn move_into(dir: &Path, paths: &[PathBuf]) -> Result<(), Failure> {
    let dir = dir.to_string_lossy();
    for path in paths.iter().filter(|path| path.exists()) {
        host::output_of("install", &["-d", "-m", "700", &dir])?;
        // Unlike a rename, this also works between filesystems.
        host::output_of("mv", &[&*path.to_string_lossy(), &*dir])?;
    }
    Ok(())
}
