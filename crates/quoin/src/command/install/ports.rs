//! Tries the ports between this machine and the others, in both directions. A firewall lets every role start, because
//! they only call the managers, and then the first write hangs. This only warns, and changes no firewall.

use super::host::Host;
use super::record::Record;
use super::service::Service;
use super::{firewalld, membership};
use crate::client::Cluster;
use crate::failure::Failure;
use futures_util::future::join_all;
use quoin_api::v1::{ClusterStatus, GetStatusRequest, Manager, NodeHealth, TryPortsRequest};
use quoin_cluster::machine::host_of;
use quoin_diagnosis::words::list;
use quoin_rpc::{Managers, ports};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

const HINT: &str = "allow TCP between all machines of the cluster: port 7400 for managers, 7410 for a machine's first \
                    disk, 7412 for its second and so on, and 7470 for movers; if there is a data network, connect all \
                    machines but a witness to it, and allow disks and movers there; then repeat this command to check";

/// Where a running member listens.
struct Port {
    machine: String,
    address: String,
    is_for_data: bool,
}

/// Prints the warnings, and returns them for the JSON.
pub(super) async fn check(host: &Host, record: &Record) -> Vec<String> {
    let own = check_firewalld(host);
    if host.is_dry_run {
        return own;
    }
    let found = try_all(host, record).await;
    let warnings =
        found.unwrap_or_else(|failure| vec![format!("the ports were not tried: {}", failure.message)]);
    host.warn(&warnings, HINT);
    [own, warnings].concat()
}

/// The part of [`check`] that needs no other machine.
pub(super) fn check_firewalld(host: &Host) -> Vec<String> {
    let warnings = Vec::from_iter(firewalld::warning());
    host.warn(
        &warnings,
        "add --zone to the first command for each of the cluster's networks that is not in the default zone",
    );
    warnings
}

/// A line for the report, or nothing.
pub(super) const fn reminder(warnings: &[String]) -> &'static str {
    if warnings.is_empty() {
        ""
    } else {
        "Check the ports in the warnings above: volumes can hang while they are closed.\n"
    }
}

/// Refuses an address that another running machine announces. Many machines have the same one, such as Docker's.
pub(super) fn check_not_taken(host: &str, record: &Record, status: &ClusterStatus) -> Result<(), Failure> {
    // The operator may have edited `machine`, and a manager that has just moved is named after its address.
    let own = status.machines.iter().find(|machine| machine.gateways.contains(&record.name));
    let names = [own.map_or(host, |own| own.name.as_str()), &record.name, host];
    match running(status)
        .iter()
        .find(|port| host_of(&port.address) == host && !names.contains(&port.machine.as_str()))
    {
        Some(port) => Err(Failure::bad_usage(format!("{host} is the address of {}", port.machine))
            .hint("repeat this command with an address that only this machine has")),
        None => Ok(()),
    }
}

async fn try_all(host: &Host, record: &Record) -> Result<Vec<String>, Failure> {
    let client = membership::as_machine(host)?;
    let status = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?;
    let is_here = |address: &str| [record.address.as_str(), record.data_host()].contains(&host_of(address));
    let (mut own, mut others): (Vec<_>, Vec<_>) =
        running(&status).into_iter().partition(|port| port.machine == record.name || is_here(&port.address));
    // A manager that nobody reaches cannot become a member, so the status may lack it.
    if Service::Manager.is_active() {
        own.push(Port { machine: String::new(), address: record.manager_address(), is_for_data: false });
    }
    own.iter_mut().for_each(|port| port.machine.clone_from(&record.name));
    others.retain(|port| !(record.is_witness && port.is_for_data));

    let managers = client.managers();
    let helpers: Vec<&Manager> =
        status.managers.iter().filter(|one| one.reachable && !is_here(&one.address)).collect();
    let (outward, inward) = tokio::join!(
        ports::try_all(others.iter().map(|port| port.address.clone()).collect()),
        join_all(helpers.iter().map(|helper| try_from(&managers, helper, &status, &own))),
    );
    let mut closed = Closed::default();
    closed.note(&record.name, &others, &outward);
    let mut untried = Vec::new();
    for (helper, result) in helpers.into_iter().zip(inward) {
        let from = name_or_host(&helper.machine, &helper.address);
        match result {
            Ok(errors) => closed.note(&from, &own, &errors),
            Err(failure) => {
                untried.push(format!("{from} has not tried this machine's ports: {}", failure.message));
            }
        }
    }
    Ok(closed.warnings().chain(untried).collect())
}

/// A member that is down says nothing about a firewall.
fn running(status: &ClusterStatus) -> Vec<Port> {
    let port = |machine: &str, address: &str, is_for_data| Port {
        machine: name_or_host(machine, address),
        address: address.to_owned(),
        is_for_data,
    };
    let names: BTreeMap<&str, &str> =
        status.machines.iter().map(|one| (one.id.as_str(), one.name.as_str())).collect();
    let managers = status.managers.iter().filter(|one| one.reachable);
    let mut all: Vec<Port> = managers.map(|one| port(&one.machine, &one.address, false)).collect();
    for node in
        status.nodes.iter().filter(|one| matches!(one.health(), NodeHealth::Online | NodeHealth::Faulty))
    {
        all.push(port(names.get(node.machine.as_str()).unwrap_or(&""), &node.data_address, true));
    }
    for mover in status.movers.iter().filter(|one| one.online) {
        let machine = status.machines.iter().find(|machine| machine.movers.contains(&mover.name));
        all.push(port(machine.map_or("", |machine| &machine.name), &mover.address, true));
    }
    all
}

fn name_or_host(machine: &str, address: &str) -> String {
    address.rsplit_once(':').filter(|_| machine.is_empty()).map_or(machine, |(host, _)| host).to_owned()
}

/// Has a manager try those of the ports that its machine needs. A witness only needs the other managers'.
async fn try_from(
    managers: &Managers,
    helper: &Manager,
    status: &ClusterStatus,
    own: &[Port],
) -> Result<BTreeMap<String, String>, Failure> {
    let machine = status.machines.iter().find(|machine| machine.name == helper.machine);
    let is_witness = machine.is_some_and(|one| one.nodes.len() + one.gateways.len() + one.movers.len() == 0);
    let needed = own.iter().filter(|port| !(is_witness && port.is_for_data));
    let addresses: Vec<String> = needed.map(|port| port.address.clone()).collect();
    if addresses.is_empty() {
        return Ok(BTreeMap::new());
    }
    Ok(managers.only(&helper.address)?.try_ports(TryPortsRequest { addresses }).await?.into_inner().errors)
}

/// For each machine, address and error, the machines that have got it.
#[derive(Default)]
struct Closed(BTreeMap<[String; 3], BTreeSet<String>>);

impl Closed {
    fn note(&mut self, from: &str, ports: &[Port], errors: &BTreeMap<String, String>) {
        for Port { machine, address, .. } in ports {
            if let Some(error) = errors.get(address).filter(|error| !error.is_empty()) {
                self.0
                    .entry([machine, address, error].map(String::clone))
                    .or_default()
                    .insert(from.to_owned());
            }
        }
    }

    fn warnings(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|([machine, address, error], from)| {
            let port = address.rsplit(':').next().unwrap_or_default();
            let from = list(&Vec::from_iter(from));
            if error == ErrorKind::NetworkUnreachable.to_string() {
                return format!(
                    "connect {from} to the network of {address} on {machine}: there is no route to it"
                );
            }
            format!("open TCP port {port} on {machine}: {from} cannot reach {address} ({error})")
        })
    }
}
