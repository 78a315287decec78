//! The gateway's listening sockets. The supervisor keeps them open, as systemd would, so that they outlive a gateway.

use crate::failure::Failure;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;

/// The default of the gateway's `socket_mode`. It warns of a socket with another mode.
const SOCKET_MODE: u32 = 0o660;

/// Opens the sockets. A Unix socket left by an earlier supervisor is removed, because this one has locked the
/// directory.
pub(crate) fn open(
    tcp: SocketAddr,
    unix: Option<&Path>,
    iscsi: Option<SocketAddr>,
) -> Result<Vec<OwnedFd>, Failure> {
    let listener =
        TcpListener::bind(tcp).map_err(|error| Failure::io(format_args!("serve NBD at {tcp}"), &error))?;
    let mut sockets = vec![OwnedFd::from(listener)];
    if let Some(path) = unix {
        let listener = bind_unix(path)
            .map_err(|error| Failure::io(format_args!("serve NBD at {}", path.display()), &error))?;
        sockets.push(listener.into());
    }
    if let Some(address) = iscsi {
        let listener = TcpListener::bind(address)
            .map_err(|error| Failure::io(format_args!("serve iSCSI at {address}"), &error))?;
        sockets.push(listener.into());
    }
    Ok(sockets)
}

fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    remove(path)?;
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(SOCKET_MODE))?;
    Ok(listener)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_has_the_mode_that_the_gateway_expects() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("nbd.sock");
        open("127.0.0.1:0".parse().unwrap(), Some(&path), None).unwrap();
        assert_eq!(rustix::fs::stat(&path).unwrap().st_mode & 0o777, 0o660);
    }

    #[test]
    fn a_socket_left_by_an_earlier_supervisor_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("nbd.sock");
        let address = "127.0.0.1:0".parse().unwrap();
        drop(open(address, Some(&path), None).unwrap());
        assert!(path.exists());
        assert_eq!(open(address, Some(&path), Some(address)).unwrap().len(), 3);
        assert_eq!(open(address, None, None).unwrap().len(), 1);
    }
}
