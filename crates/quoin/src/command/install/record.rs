//! `machine.toml`: what was chosen for this machine, and how far its commands have come. No role reads it.

use super::host::Host;
use super::service::Service;
use super::{CONFIG_DIR, MachineArgs, address, edits, settings};
use crate::failure::Failure;
use crate::files;
use crate::installed;
use crate::options::value::{MemberName, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const HEADING: &str =
    "# Notes of `quoin init`, `join`, `disk add` and `leave`. The roles' settings are in the other files.\n";
/// Leaves room for a disk's name in that of its storage node.
const NAME_BYTES_MAX: usize = 48;
/// The value of `--data-address` that removes it.
const NO_ADDRESS: &str = "none";

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) name: String,
    /// As it is written before a port: an IPv6 address has brackets.
    pub(super) address: String,
    /// What its storage nodes and its mover announce, if not `address`.
    pub(super) data_address: Option<String>,
    pub(super) zone: Option<String>,
    pub(super) created_unix_ms: u64,
    pub(super) stage: Stage,
    /// Whether it has run `quoin init`.
    pub(super) is_founder: bool,
    /// Whether it only runs a manager.
    #[serde(default)]
    pub(super) is_witness: bool,
    /// The id of the token that `quoin init` has printed last.
    pub(super) token_id: Option<String>,
    pub(super) disks: Vec<Disk>,
    pub(super) change: Option<Change>,
    /// The ids of the repositories whose keys the operator has copied elsewhere.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) copied_keys: BTreeSet<String>,
    /// The port in its manager's file.
    #[serde(skip)]
    pub(super) manager_port: Option<u16>,
    /// The settings by which all its storage nodes say where they are.
    #[serde(skip)]
    pub(super) shared_by_nodes: Vec<(String, String)>,
}

/// A change of addresses that is not finished. The record has the new ones.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) former_address: String,
    pub(super) former_data_host: String,
    /// Where the managers are now; empty if none has moved.
    pub(super) managers: Vec<String>,
    /// Those of them that have told their numbers.
    pub(super) peers: Vec<(u64, String)>,
    /// The units that still run with the former addresses.
    pub(super) restarts: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    #[default]
    Member,
    /// The cluster no longer needs it, and may have revoked it.
    Leaving,
    /// The cluster has forgotten it.
    Removed,
    /// It has left without asking the cluster, so it may have the only copy of anything.
    Abandoned,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Disk {
    /// The instance of its unit. It does not change with the name of the device.
    pub(super) name: String,
    /// The port of the data plane. The admin port is the next one.
    pub(super) port: u16,
    /// `UUID=…`, or a directory.
    pub(super) source: String,
    /// Its type in fstab; absent if the operator has mounted it.
    pub(super) filesystem: Option<String>,
    pub(super) capacity_bytes: Option<u64>,
    /// The pool that its node's file gets at first; absent for the default one.
    pub(super) pool: Option<String>,
    /// Whether it is in a place that does not last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_trial: bool,
    /// The device that is being formatted. Once this is gone, the disk is never formatted again.
    pub(super) formatting: Option<String>,
    /// Whether its node has registered.
    pub(super) is_added: bool,
}

impl Record {
    pub(super) fn path() -> PathBuf {
        Path::new(CONFIG_DIR).join(installed::MACHINE_FILE)
    }

    pub(super) fn load() -> Result<Option<Self>, Failure> {
        let path = Self::path();
        let parsed = files::read(&path)?.map(|text| toml::from_str(&text)).transpose();
        parsed.map_err(|error| Failure::failed(format!("cannot understand {}: {error}", path.display())))
    }

    /// Like [`Record::load`], but refuses a machine that is leaving, and follows edits of the roles' files.
    pub(super) fn of_member() -> Result<Option<Self>, Failure> {
        match Self::load()? {
            Some(record) if record.stage != Stage::Member => {
                Err(Failure::failed("this machine has begun to leave its cluster")
                    .hint("finish that with `quoin leave`"))
            }
            Some(mut record) => {
                edits::adopt(&mut record, &Service::texts()?, address::is_own);
                Ok(Some(record))
            }
            None => Ok(None),
        }
    }

    pub(super) fn save(&self, host: &Host) -> Result<(), Failure> {
        let path = Self::path();
        let is_due =
            if path.exists() { !host.is_dry_run } else { host.step(format!("write {}", path.display())) };
        let text = toml::to_string(self).map_err(|error| Failure::failed(error.to_string()))?;
        if is_due { files::replace(&path, &format!("{HEADING}{text}")) } else { Ok(()) }
    }

    /// The record for a machine on which nothing is set up. `usual_name` comes before the host name.
    pub(super) fn new(args: &MachineArgs, usual_name: Option<&str>) -> Result<Self, Failure> {
        check_unused()?;
        let host_name = quoin_service::host::name();
        let given = args.name.as_ref().map(|name| name.0.as_str()).or(usual_name);
        let name = given.unwrap_or_else(|| host_name.split('.').next().unwrap_or_default());
        if name == "localhost" || name.len() > NAME_BYTES_MAX || MemberName::read(name).is_err() {
            return Err(Failure::bad_usage(format!("`{name}` cannot be a machine's name"))
                .hint(format!("choose a unique one of at most {NAME_BYTES_MAX} characters, with --name")));
        }
        let data_address = args.data_address.as_deref().filter(|given| *given != NO_ADDRESS);
        data_address.map_or(Ok(()), |given| address::check_usable(given, "--data-address"))?;
        let mut record = Self {
            name: name.to_owned(),
            address: address::choose(args.address.as_deref(), data_address)?,
            zone: args.zone.clone().map(|zone| zone.0),
            created_unix_ms: quoin_os::clock::unix_ms(),
            ..Self::default()
        };
        record.set_data_address(args.data_address.clone());
        Ok(record)
    }

    /// Refuses flags that would have no effect, because the machine was set up with others.
    pub(super) fn check_same(&self, args: &MachineArgs) -> Result<(), Failure> {
        for (what, given, known) in [
            ("name", args.name.as_ref().map(|name| &name.0), self.name.as_str()),
            ("zone", args.zone.as_ref().map(|zone| &zone.0), self.zone.as_deref().unwrap_or("default")),
        ] {
            if given.is_some_and(|given| given != known) {
                return Err(Failure::bad_usage(format!("this machine was set up with the {what} {known}"))
                    .hint(format!("leave out --{what}, or start over after `quoin leave`")));
            }
        }
        Ok(())
    }

    /// The same for the addresses, in a command that cannot change them.
    pub(super) fn check_same_addresses(&self, args: &MachineArgs) -> Result<(), Failure> {
        let data_host =
            args.data_address.as_ref().map(|given| if given == NO_ADDRESS { &self.address } else { given });
        for (flag, given, known) in [
            ("--address", args.address.as_ref(), self.address.as_str()),
            ("--data-address", data_host, self.data_host()),
        ] {
            if given.is_some_and(|given| given != known) {
                return Err(Failure::bad_usage(format!("this machine was set up with the address {known}"))
                    .hint(format!(
                        "leave out {flag}; once it has joined, `quoin join {flag}` changes that"
                    )));
            }
        }
        Ok(())
    }

    pub(super) fn set_data_address(&mut self, host: Option<String>) {
        self.data_address = host.filter(|host| host != NO_ADDRESS && *host != self.address);
    }

    /// Where its storage nodes and its mover are reached.
    pub(super) fn data_host(&self) -> &str {
        self.data_address.as_ref().unwrap_or(&self.address)
    }

    /// Its addresses, for a report.
    pub(super) fn location(&self) -> String {
        let data = self.data_address.as_ref().map(|host| format!(", with the data address {host}"));
        format!("{}{}", self.address, data.unwrap_or_default())
    }

    pub(super) fn manager_address(&self) -> String {
        format!("{}:{}", self.address, self.manager_port.unwrap_or(address::MANAGER_PORT))
    }

    /// The name of a disk's storage node.
    pub(super) fn node(&self, disk: &str) -> String {
        format!("{}-{disk}", self.name)
    }
}

/// Nothing that was set up by hand, or is left from another cluster, is overwritten or started.
fn check_unused() -> Result<(), Failure> {
    let mut found: Vec<PathBuf> = Service::configured()?.iter().map(Service::file).collect();
    for service in [Service::Manager, Service::Gateway, Service::Mover] {
        found.extend(files::entries(&service.data_dir())?.first().map(|_| service.data_dir()));
    }
    if let Some(path) = found.first() {
        return Err(Failure::failed(format!("this machine has been set up before: it has {}", path.display()))
            .hint("a machine that was set up by hand does not need this command; if that is a leftover, move it away"));
    }
    match settings::FIXED_PORTS.into_iter().find(|port| !address::is_free(*port)) {
        Some(port) => Err(Failure::failed(format!("port {port} is in use"))
            .hint("stop the program that has it, which may be `quoin dev`; `ss -ltnp` names it")),
        None => Ok(()),
    }
}
