//! Asks the kernel whether this process could create a role's files and open its ports, without doing so.

use super::unit::Provided;
use super::{tolerate, warn};
use crate::failure::Failure;
use quoin_rpc::membership::{Membership, Past};
use quoin_types::identity::Principal;
use rustix::fs::Access;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::net::TcpSocket;

/// The files in a `data_dir` that a role opens first.
const OPENED_FIRST: [&str; 3] = ["lock", "gateway.lock", "raft.redb"];

/// This machine, as a role will find it. A `key` is the name of the option that is checked.
pub(crate) struct Machine {
    /// `None` if it is not known how the role is started.
    provided: Option<Provided>,
}

impl Machine {
    pub(super) const fn new(provided: Option<Provided>) -> Self {
        Self { provided }
    }

    /// The sockets that the role will inherit.
    pub(super) fn sockets(&self) -> &[String] {
        self.provided.as_ref().map(|provided| provided.sockets.as_slice()).unwrap_or_default()
    }

    /// Whether systemd has yet to create a directory above this path, or to give it to this user.
    pub(super) fn is_unprepared(&self, path: &Path) -> bool {
        let is_own =
            |dir: &Path| dir.metadata().is_ok_and(|dir| dir.uid() == rustix::process::geteuid().as_raw());
        let mut directories = self.provided.iter().flat_map(|provided| &provided.directories);
        directories.any(|dir| path.starts_with(dir) && !is_own(dir))
    }

    /// A directory in which the role writes, and which it creates if necessary.
    pub(super) fn directory(&self, key: &str, dir: &Path) -> Result<(), Failure> {
        if self.is_unprepared(dir) {
            return Ok(());
        }
        could_write_in(dir).map_err(|error| {
            let dir = dir.display();
            let hint = match &self.provided {
                Some(Provided { unit, .. }) => format!(
                    "create it for the unit's user, and add ReadWritePaths={dir} with `systemctl edit {unit}`"
                ),
                None => format!("create it for the user that runs this role: `install -d -o USER {dir}`"),
            };
            Failure::bad_usage(format!("option `{key}`: cannot write in {dir}: {error}")).hint(hint)
        })
    }

    /// The directory of a repository. Naming it in the unit would stop the mover while its filesystem fails.
    pub(super) fn repository(&self, name: &str, dir: &Path) -> Result<(), Failure> {
        self.directory(&format!("repositories.{name}.url"), dir).map_err(|failure| match self.provided {
            Some(_) => {
                failure.hint("create it, and run `quoin backup setup`, which lets the unit write there")
            }
            None => failure,
        })
    }

    /// Also finds the files that a start as root has left behind.
    pub(super) fn data_dir(&self, dir: &Path) -> Result<(), Failure> {
        if self.is_unprepared(dir) {
            return Ok(());
        }
        self.directory("data_dir", dir)?;
        let writable = |file: &Path| {
            permitted("data_dir", file, Access::READ_OK | Access::WRITE_OK).map_err(|failure| {
                failure.hint("the user that runs this role must own the files in `data_dir`")
            })
        };
        for file in OPENED_FIRST.iter().map(|name| dir.join(name)).filter(|file| file.exists()) {
            writable(&file)?;
        }
        // These need not be the role's.
        tolerate(files_in(dir).try_for_each(|file| writable(&file)));
        Ok(())
    }

    /// The place of a Unix socket that the role creates.
    pub(super) fn socket(&self, key: &str, path: &Path) -> Result<(), Failure> {
        if path.symlink_metadata().is_ok_and(|file| !file.file_type().is_socket()) {
            return Err(Failure::bad_usage(format!("option `{key}`: {} is not a socket", path.display()))
                .hint("remove that file, or choose another path"));
        }
        self.directory(key, parent(path))
    }

    /// The role's identity, or else its token.
    pub(crate) fn membership(
        &self,
        membership: &Membership,
        own: &Principal,
        past: Past,
    ) -> Result<(), Failure> {
        let Some(file) = &membership.identity else { return Ok(()) };
        let is_denied =
            std::fs::File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        if is_denied && self.is_unprepared(file) {
            warn(format_args!(
                "{} is not checked, because its owner changes at the next start",
                file.display()
            ));
            return Ok(());
        }
        if let Some(delay) = membership.check(own, past)? {
            warn(format_args!("it cannot join yet: {delay}"));
        }
        let writable = self.directory("identity", parent(file));
        if file.exists() {
            // It is written again when the cluster's trust changes.
            tolerate(writable);
        } else if membership.join.is_some() {
            writable?;
        }
        Ok(())
    }

    /// All TCP ports of the role.
    pub(crate) fn ports(&self, ports: &[(&str, SocketAddr)]) -> Result<(), Failure> {
        for (index, (key, address)) in ports.iter().enumerate() {
            if let Some((other, _)) = ports[..index].iter().find(|(_, other)| overlap(*address, *other)) {
                let message = format!("option `{key}`: the port of {address} is already taken by `{other}`");
                return Err(Failure::bad_usage(message).hint("choose another port"));
            }
            if !self.sockets().contains(&address.to_string()) {
                self.port(key, *address)?;
            }
        }
        Ok(())
    }

    fn port(&self, key: &str, address: SocketAddr) -> Result<(), Failure> {
        let Err(error) = could_listen(address) else { return Ok(()) };
        let failure = Failure::bad_usage(format!("option `{key}`: cannot listen on {address}: {error}"));
        if error.kind() != ErrorKind::AddrInUse {
            return Err(failure.hint("choose an address of this machine, and a port above 1023"));
        }
        match &self.provided {
            Some(provided) if provided.is_running => {}
            Some(_) => return Err(failure.hint("choose another port; `ss -ltnp` shows who has this one")),
            None => tolerate(Err(failure.hint("that is expected if this role is running"))),
        }
        Ok(())
    }
}

/// Whether this user may use a file in this way.
pub(super) fn permitted(key: &str, path: &Path, access: Access) -> Result<(), Failure> {
    rustix::fs::access(path, access).map_err(|error| {
        Failure::bad_usage(format!("option `{key}`: cannot use {}: {error}", path.display()))
    })
}

pub(super) fn files_in(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_file())
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn could_write_in(dir: &Path) -> io::Result<()> {
    match dir.metadata() {
        Ok(found) if found.is_dir() => Ok(rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK)?),
        Ok(_) => Err(ErrorKind::NotADirectory.into()),
        Err(error) if error.kind() == ErrorKind::NotFound && !dir.is_symlink() && parent(dir) != dir => {
            could_write_in(parent(dir))
        }
        Err(error) => Err(error),
    }
}

/// The socket never listens, so it takes no client, and a role that starts meanwhile still gets the port.
fn could_listen(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let shares_ip = one.ip() == other.ip() || (has_wildcard && one.is_ipv4() == other.is_ipv4());
    shares_ip && one.port() == other.port() && one.port() != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_a_fault_only_if_it_cannot_be_the_roles_own() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let passes = |provided| Machine::new(provided).ports(&[("listen", address)]).is_ok();
        assert!(!passes(Some(Provided::default())));
        assert!(passes(Some(Provided { is_running: true, ..Provided::default() })));
        assert!(passes(Some(Provided { sockets: vec![address.to_string()], ..Provided::default() })));
        assert!(passes(None));
        assert!(Machine::new(None).ports(&[("listen", address), ("admin_listen", address)]).is_err());
    }
}
