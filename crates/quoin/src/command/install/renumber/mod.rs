//! Gives a machine that has joined other addresses, or tells it where the managers have gone.
//!
//! It rewrites the roles' files and restarts them, and they announce themselves. That must not wait for a leader, because
//! the managers may have no majority until this machine's is back. It does not configure the network.

mod rewrite;

use super::host::{Host, output_of};
use super::record::{Change, Record};
use super::service::Service;
use super::{MachineArgs, address, membership, ports, settings};
use crate::client::Cluster;
use crate::command::node::lookup;
use crate::failure::Failure;
use crate::files;
use futures_util::future::join_all;
use quoin_api::v1::{GetStatusRequest, ListManagersRequest, NodeHealth};
use quoin_cluster::machine::host_of;
use tonic::Status;

const CONSOLE_UNIT: &str = "quoin-console.service";

/// Makes the changes that the flags ask for, and finishes one that was interrupted. [`confirm`] waits for their effect.
pub(super) async fn apply(
    host: &Host,
    record: &mut Record,
    args: &MachineArgs,
    managers_at: &[String],
) -> Result<(), Failure> {
    let mut next = wanted(record, args)?;
    write_files(host, record)?;
    if next.address != record.address || next.data_address != record.data_address || !managers_at.is_empty() {
        next.change = Some(plan(host, record, &next, managers_at).await?);
        *record = next;
        record.save(host)?;
        write_files(host, record)?;
    }
    while let Some(unit) = record.change.as_mut().and_then(|change| change.restarts.pop_first()) {
        // A node without its disk, or a mover without a repository, stays off.
        if output_of("systemctl", &["show", "--value", "--property=ActiveState", &unit])?.trim() != "inactive"
            && let Err(failure) = host.run("systemctl", &["restart", &unit])
        {
            host.warn(&[failure.message], &format!("`journalctl -u {unit}` has its log"));
        }
        record.save(host)?;
    }
    Ok(())
}

fn wanted(record: &Record, args: &MachineArgs) -> Result<Record, Failure> {
    let mut next = record.clone();
    if let Some(given) = args.address.as_ref().filter(|given| **given != record.address) {
        address::check_usable(given, "--address")?;
        next.address.clone_from(given);
    }
    next.set_data_address(args.data_address.as_ref().or(record.data_address.as_ref()).cloned());
    if let Some(given) = next.data_address.as_ref().filter(|_| next.data_address != record.data_address) {
        address::check_usable(given, "--data-address")?;
    }
    Ok(next)
}

async fn plan(
    host: &Host,
    record: &Record,
    next: &Record,
    managers_at: &[String],
) -> Result<Change, Failure> {
    let mut change = Change {
        former_address: record.address.clone(),
        former_data_host: record.data_host().to_owned(),
        restarts: record.change.clone().unwrap_or_default().restarts,
        ..Change::default()
    };
    let has_manager = Service::Manager.file().exists();
    let moves_manager = has_manager && next.address != record.address;
    let mut managers = managers_at.to_vec();
    if managers.is_empty() {
        managers = membership::managers()?;
        managers.retain(|known| *known != record.manager_address());
    } else {
        change.peers = find_managers(host, managers_at, has_manager).await?;
    }
    if has_manager && !managers.contains(&next.manager_address()) {
        managers.push(next.manager_address());
    }
    let client = membership::client(host, &managers, &[Service::Gateway.identity()])?;
    let request = GetStatusRequest { brief: true };
    let status = if moves_manager || !managers_at.is_empty() {
        client.ask(Cluster::get_status, request).await.unwrap_or_default()
    } else {
        host.ask(&client, Cluster::get_status, request).await.map_err(membership::may_have_moved)??
    };
    for new in [next.address.as_str(), next.data_host()] {
        if ![record.address.as_str(), record.data_host()].contains(&new) {
            ports::check_not_taken(new, record, &status)?;
        }
    }
    // Otherwise the roles hear of this manager's address from the others, and the gateway can keep its clients.
    let is_cut_off = !managers_at.is_empty() || managers.len() == 1 || status.managers.len() == 1;
    if moves_manager || !managers_at.is_empty() {
        change.managers = managers;
    }
    for (service, text) in Service::texts()? {
        if is_cut_off && rewrite::managers(&text, &change) != text {
            change.restarts.extend([service.unit(), CONSOLE_UNIT.to_owned()]);
        } else if rewrite::own_addresses(&service, &text, next, &change) != text {
            change.restarts.insert(service.unit());
        }
    }
    Ok(change)
}

/// Makes sure that this cluster is at these addresses. For a manager, returns the numbers of those that answer.
async fn find_managers(
    host: &Host,
    addresses: &[String],
    has_manager: bool,
) -> Result<Vec<(u64, String)>, Failure> {
    let files = if has_manager { membership::authorities()? } else { vec![Service::Gateway.identity()] };
    let managers = membership::client(host, addresses, &files)?.managers();
    let ask = async |address: &String| -> Result<Option<u64>, Status> {
        if !has_manager {
            return managers.only(address)?.list_managers(ListManagersRequest {}).await.map(|_| None);
        }
        Ok(settings::get(&managers.describe(address).await?.settings, "id").and_then(|id| id.parse().ok()))
    };
    let mut peers = Vec::new();
    let mut silent = Vec::new();
    for (address, answer) in addresses.iter().zip(join_all(addresses.iter().map(&ask)).await) {
        match answer {
            Ok(number) => peers.extend(number.map(|number| (number, address.clone()))),
            Err(status) => silent.push(format!(
                "no manager of this cluster answers at {address}: {}",
                Failure::from(status).message
            )),
        }
    }
    if silent.len() == addresses.len() {
        return Err(Failure::unavailable(silent.join("\n"))
            .hint("give the managers' machines their new addresses first, and leave the managers running"));
    }
    host.warn(&silent, "unless that machine is down, correct --managers-at and repeat this command");
    Ok(peers)
}

fn write_files(host: &Host, record: &Record) -> Result<(), Failure> {
    let Some(change) = &record.change else { return Ok(()) };
    for (service, former) in Service::texts()? {
        let text = rewrite::managers(&rewrite::own_addresses(&service, &former, record, change), change);
        if text != former && host.step(format!("update the addresses in {}", service.file().display())) {
            files::replace(&service.file(), &text)?;
        }
    }
    Ok(())
}

/// Waits until the managers have the storage nodes' new addresses. Prints warnings, and returns them for the JSON.
pub(super) async fn confirm(host: &Host, record: &mut Record) -> Result<Vec<String>, Failure> {
    let Some(change) = record.change.take() else { return Ok(Vec::new()) };
    let mut warnings = Vec::new();
    for (service, text) in Service::texts()? {
        let file = service.file().display().to_string();
        let former = &change.former_address;
        if *former != record.address && former != record.data_host() {
            let keys = rewrite::keys_with(former, &text);
            warnings.extend(keys.iter().map(|key| format!("`{key}` in {file} still names {former}")));
        }
        if matches!(service, Service::Node(_) | Service::Mover) {
            match settings::get(&text, "advertise").filter(|own| host_of(own) == record.data_host()) {
                None => {
                    warnings.push(format!("{file} was edited, and does not announce {}", record.data_host()));
                }
                Some(_) if service == Service::Mover && !service.is_active() => {}
                Some(_) if service == Service::Mover => service.wait(host, "/readyz").await?,
                Some(address) => warnings.extend(until_registered(host, &service, &address).await?),
            }
        }
    }
    host.warn(&warnings, "unless you want that, correct it and restart the role");
    record.save(host).map(|()| warnings)
}

/// Returns a warning if the node does not run.
async fn until_registered(host: &Host, service: &Service, address: &str) -> Result<Option<String>, Failure> {
    let client = membership::as_machine(host)?;
    let unit = service.unit();
    host.until(async || {
        if !service.is_active() {
            return Ok(Some(format!("{unit} is not running, and will announce {address} when it starts")));
        }
        let nodes = lookup::all(&client).await?;
        if nodes.iter().any(|node| node.data_address == address && node.health() != NodeHealth::Unreachable) {
            return Ok(None);
        }
        Err(Failure::unavailable(format!("{unit} has not registered at {address}"))
            .hint(format!("`journalctl -u {unit}` has its log")))
    })
    .await
}
