//! What each role needs for its start.

use super::machine::{files_in, permitted};
use super::{Check, Machine, tolerate};
use crate::failure::{Failure, Kind};
use crate::options::gateway::check_access_files;
use crate::options::manager::check_ca;
use crate::roles::UNEXPECTED_SOCKET_HINT;
use crate::runtime::block_on;
use quoin_backup_shell::Location;
use quoin_gateway_shell::ListenAddress;
use quoin_identity::IdentityFile;
use quoin_keys::KeyStore;
use quoin_rpc::membership::Past;
use quoin_types::identity::{Principal, Role};
use rustix::fs::Access;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;

fn refusal(error: impl Display) -> Failure {
    Failure::bad_usage(error.to_string())
}

impl Check for quoin_manager_shell::Config {
    fn data_dir(&self) -> Option<&Path> {
        Some(&self.data_dir)
    }

    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        check_ca(self)?;
        machine.data_dir(&self.data_dir)?;
        machine.ports(&[("listen", self.listen), ("admin_listen", self.admin_listen)])
    }
}

impl Check for quoin_storage_node_shell::Config {
    fn note_trial(&mut self) {
        self.is_trial = true;
    }

    fn data_dir(&self) -> Option<&Path> {
        Some(&self.data_dir)
    }

    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        machine.data_dir(&self.data_dir)?;
        let past = match quoin_storage_node_shell::past(self) {
            // The disk still belongs to another user.
            Err(_) if machine.is_unprepared(&self.data_dir) => Past::HasData,
            past => past.map_err(refusal)?,
        };
        machine.membership(&self.membership, &Principal::new(Role::StorageNode, &self.name), past)?;
        machine.ports(&[("listen", self.listen), ("admin_listen", self.admin_listen)])
    }
}

impl Check for quoin_gateway_shell::Config {
    fn data_dir(&self) -> Option<&Path> {
        Some(&self.data_dir)
    }

    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        check_access_files(self)?;
        quoin_gateway_shell::check_tls(self).map_err(refusal)?;
        machine.data_dir(&self.data_dir)?;
        let own = Principal::new(Role::Gateway, &self.id);
        machine.membership(&self.membership, &own, quoin_gateway_shell::past(self))?;
        tolerate(check_keys(&self.keys));
        check_listeners(&self.listen, self.admin_listen, machine)
    }
}

fn check_listeners(listen: &[ListenAddress], admin: SocketAddr, machine: &Machine) -> Result<(), Failure> {
    let place = |address: &ListenAddress| match address {
        ListenAddress::Tcp(port) | ListenAddress::Iscsi(port) => port.to_string(),
        ListenAddress::Unix(path) => path.display().to_string(),
    };
    let places: Vec<String> = listen.iter().map(place).collect();
    if let Some(socket) = machine.sockets().iter().find(|socket| !places.contains(socket)) {
        let message = format!("option `listen`: it lacks {socket}, which the socket unit has");
        return Err(Failure::bad_usage(message).hint(UNEXPECTED_SOCKET_HINT));
    }
    let mut ports = vec![("admin_listen", admin)];
    for address in listen {
        match address {
            ListenAddress::Tcp(port) | ListenAddress::Iscsi(port) => ports.push(("listen", *port)),
            ListenAddress::Unix(_) if machine.sockets().contains(&place(address)) => {}
            ListenAddress::Unix(path) => machine.socket("listen", path)?,
        }
    }
    machine.ports(&ports)
}

/// A gateway reads a key only when a volume needs it.
fn check_keys(keys: &KeyStore) -> Result<(), Failure> {
    if let Some(dir) = &keys.dir {
        permitted("keys_dir", dir, Access::EXEC_OK)?;
        files_in(dir).try_for_each(|file| permitted("keys_dir", &file, Access::READ_OK))?;
    }
    match &keys.command {
        Some(program) if program.is_absolute() => permitted("key_command", program, Access::EXEC_OK),
        _ => Ok(()),
    }
}

impl Check for quoin_mover_shell::Config {
    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        machine.membership(&self.membership, &Principal::new(Role::Mover, &self.name), Past::Unused)?;
        for (name, repository) in &self.repositories {
            let read = block_on(async { Ok(repository.check_files().await?) }).map_err(|failure| Failure {
                message: format!("repository {name}: {}", failure.message),
                ..failure
            });
            match (read, &repository.location) {
                (Err(failure), _) if failure.kind == Kind::BadUsage => return Err(failure),
                // Restores also work from a directory that is read-only, and a missing one may be mounted later.
                (Ok(()), Location::Directory(dir)) => {
                    tolerate(machine.repository(name, dir));
                }
                (read, _) => tolerate(read),
            }
        }
        machine.ports(&[("listen", self.listen), ("admin_listen", self.admin_listen)])
    }
}

impl Check for quoin_csi::controller::Config {
    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        machine.socket("endpoint", &self.endpoint)?;
        machine.membership(&self.membership, &Principal::new(Role::Controller, "csi"), Past::Unused)?;
        machine.ports(self.admin_listen.map(|address| ("admin_listen", address)).as_slice())
    }
}

impl Check for quoin_csi::node::Config {
    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        quoin_csi::node::check_kubelet_dir(self).map_err(refusal)?;
        machine.socket("endpoint", &self.endpoint)?;
        tolerate(check_shared(self.identity.as_deref()));
        machine.ports(self.admin_listen.map(|address| ("admin_listen", address)).as_slice())
    }
}

impl Check for quoin_kubernetes::Config {
    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        tolerate(check_shared(self.identity.as_deref()));
        machine.ports(&[("admin_listen", self.admin_listen)])
    }
}

/// An identity that another process writes, perhaps later.
fn check_shared(identity: Option<&Path>) -> Result<(), Failure> {
    if let Some(path) = identity {
        IdentityFile::load(path)?.open()?;
    }
    Ok(())
}

impl Check for quoin_attach::daemon::Config {
    /// Its settings name no file or port.
    fn check(&self, _machine: &Machine) -> Result<(), Failure> {
        Ok(())
    }
}
