//! Starts the roles of a machine that the managers have admitted.

use super::host::Host;
use super::record::Record;
use super::service::Service;
use super::settings::{self, CA_FILE, Managers};
use super::{CONFIG_DIR, address, membership, ports};
use crate::client::Cluster;
use crate::failure::Failure;
use crate::{files, installed};
use quoin_api::v1::{
    AddManagerRequest, FetchAuthoritiesRequest, ReplaceManagerRequest, TransferLeaderRequest,
};
use quoin_cluster::machine::host_of;
use quoin_identity::Authority;
use quoin_rpc::Refusal;
use quoin_types::hex;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::slice;

/// A machine's place in its cluster.
pub(super) struct Place {
    /// The number of its manager, which may not be a member yet.
    pub(super) manager: Option<u64>,
    pub(super) managers: Managers,
}

impl Place {
    pub(super) async fn ask(host: &Host, record: &Record) -> Result<Self, Failure> {
        let roles = membership::describe(host, &membership::as_machine(host)?, &record.name).await??;
        // An interrupted command may have joined before it wrote the record.
        if roles.machine.as_ref().is_some_and(|machine| machine.witness != record.is_witness) {
            let how = if record.is_witness { "without" } else { "with" };
            return Err(Failure::failed(format!("this machine has joined {how} --witness"))
                .hint("start over after `quoin leave`"));
        }
        let manager = roles.machine.map(|machine| machine.manager).filter(|number| *number > 0);
        Ok(Self { manager, managers: roles.managers })
    }

    pub(super) fn to_json(&self, record: &Record) -> serde_json::Value {
        json!({
            "machine": record.name,
            "address": record.address,
            "data_address": record.data_address,
            "manager": self.manager,
            "witness": record.is_witness,
            "managers": self.managers.values().collect::<Vec<_>>(),
        })
    }
}

/// Starts a manager with an empty directory, and waits until the others have filled it and given it a vote.
pub(super) async fn add_manager(
    host: &Host,
    record: &Record,
    id: u64,
    managers: &Managers,
) -> Result<(), Failure> {
    let service = Service::Manager;
    let address = record.manager_address();
    if !service.file().exists() {
        let cas = fetch_authorities(host, record).await?;
        service.configure(host, &settings::manager(record, id, managers, &cas))?;
    } else if service.setting("id")? != Some(id.to_string()) {
        return Err(Failure::failed(format!("{} is not the file of manager {id}", service.file().display()))
            .hint(format!(
                "if it is a removed manager's, stop that, and move the file and {} away",
                service.data_dir().display()
            )));
    }
    service.enable(host)?;
    service.wait(host, "/healthz").await?;
    if host.step(format!("let the manager at {address} catch up and vote")) {
        let client = membership::as_admin(host)?;
        let has_moved = managers.get(&id).is_some_and(|known| *known != address);
        // Behind a firewall this waits in vain, so the operator hears of it first.
        // During a change of addresses, the cluster still lists the former ones.
        let mut hints = if record.change.is_some() { Vec::new() } else { ports::check(host, record).await };
        hints.insert(0, format!("the other managers must be able to reach {address}"));
        host.until(async || {
            let address = address.clone();
            let hint = hints.join("; ");
            let answer = match has_moved {
                true => client.ask(Cluster::replace_manager, ReplaceManagerRequest { id, address }).await,
                false => client.ask(Cluster::add_manager, AddManagerRequest { id, address }).await,
            };
            // The member itself answers at the new address. The others do not record that while it also answers at the
            // former one, but a leader records its own.
            if has_moved
                && answer.as_ref().is_err_and(|status| Refusal::from(status).code == "manager_not_empty")
            {
                client.ask(Cluster::transfer_leader, TransferLeaderRequest { from: 0, to: id }).await?;
                return Err(Failure::unavailable("the managers have not recorded the new address").hint(hint));
            }
            answer.map_err(|status| Failure::from(status).hint(hint))
        })
        .await?;
    }
    // After a reinstall, that answer may have been about the lost directory. This one is ready only when it votes.
    service.wait(host, "/readyz").await
}

async fn fetch_authorities(host: &Host, record: &Record) -> Result<Vec<PathBuf>, Failure> {
    if !host.step(format!("fetch the cluster's CA into {CONFIG_DIR}")) {
        return Ok(Vec::new());
    }
    let request = FetchAuthoritiesRequest { machine: record.name.clone() };
    let reply = host.ask(&membership::as_machine(host)?, Cluster::fetch_authorities, request).await??;
    let mut paths = Vec::new();
    for text in &reply.files {
        let id = Authority::from_pem(text)?.id();
        let mut path = PathBuf::from(CA_FILE);
        // A file that is here may be the last of another cluster.
        if path.exists() && Authority::load(&path).ok().is_none_or(|held| held.id() != id) {
            path.set_file_name(format!("ca-{}.pem", hex::encode(&id[..4])));
        }
        host.put_secret(&path, text)?;
        paths.push(path);
    }
    Ok(paths)
}

pub(super) async fn start_gateway(host: &Host, record: &Record, managers: &Managers) -> Result<(), Failure> {
    if !Service::Gateway.file().exists() {
        host.create(Path::new(settings::NBD_ACCESS_FILE), settings::NBD_ACCESS)?;
    }
    Service::Gateway.configure(host, &settings::gateway(record, managers))?;
    membership::settle_key(host)?;
    Service::Gateway.start(host).await
}

/// Names the present managers in all files. Running roles have already learned of them, so nothing is restarted.
pub(super) fn update_managers(host: &Host, managers: &Managers) -> Result<(), Failure> {
    for (service, text) in Service::texts()? {
        match service {
            // Its own entry tells a manager where it is.
            Service::Manager if own_manager(managers)?.is_none() => {}
            Service::Manager => {
                let written: Vec<String> = settings::peers_in(&text).into_values().collect();
                host.update(&service.file(), "peers", &settings::peers(&as_written(managers, &written)))?;
            }
            _ => {
                let managers = as_written(managers, &settings::managers_in(&text));
                host.update(&service.file(), "managers", &settings::addresses(&managers))?;
            }
        }
    }
    Ok(())
}

/// Keeps the DNS names that the operator has chosen for managers.
fn as_written(managers: &Managers, written: &[String]) -> Managers {
    let mut managers = managers.clone();
    let mut names: Vec<&String> = written.iter().filter(|one| address::ip(host_of(one)).is_none()).collect();
    for address in managers.values_mut().filter(|address| !written.contains(address)) {
        let is_same =
            |name: &&String| installed::have_one_in_common(slice::from_ref(*name), slice::from_ref(address));
        if let Some(index) = names.iter().position(is_same) {
            address.clone_from(names.remove(index));
        }
    }
    managers
}

/// Which of the managers is the one in this machine's file.
pub(super) fn own_manager(managers: &Managers) -> Result<Option<u64>, Failure> {
    let own = files::read(&Service::Manager.file())?.and_then(|text| settings::own_peer(&text));
    Ok(own.filter(|(number, address)| managers.get(number) == Some(address)).map(|(number, _)| number))
}

/// A line about too few managers, or nothing.
pub(super) fn warn_of_few(managers: usize) -> &'static str {
    match managers {
        1 => {
            "With one manager, no volume can be attached or changed while its machine is down. It takes three to survive a failure.\n"
        }
        2 => {
            "With two managers, no volume can be attached or changed while either is down. It takes three to survive a failure.\n"
        }
        _ => "",
    }
}
