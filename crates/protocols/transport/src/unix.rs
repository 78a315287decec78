//! Unix sockets in the filesystem, and those that connect the processes of one machine.

use crate::{SharedMemory, Side, Stream};
use rustix::fs::{Mode, OFlags};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::os::unix::net;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};

/// The permissions of a local socket: only processes of the same user, and of root.
const LOCAL_MODE: u32 = 0o600;

/// How long a process on this machine may take to accept a connection and greet.
const CONNECT_MAX: Duration = Duration::from_millis(250);

/// The file of a Unix socket. Dropping it removes the file, if it is still the same one. Drop it before the listener:
/// until that is closed, no other file can get the same inode.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

impl SocketFile {
    /// Listens at a path, and sets the permissions from the start. Replaces a socket that nobody listens on any more.
    /// The process's umask changes for a moment, so no other thread may create files meanwhile.
    ///
    /// # Errors
    /// [`io::ErrorKind::AddrInUse`]: another process listens there. [`io::ErrorKind::AlreadyExists`]: another kind of
    /// file is there.
    pub fn bind(path: &Path, mode: u32) -> io::Result<(Self, UnixListener)> {
        remove_stale(path)?;
        let (_dir, short) = short_socket_path(path)?;
        let former = rustix::process::umask(Mode::from_raw_mode(!mode & 0o777));
        let bound = UnixListener::bind(short);
        rustix::process::umask(former);
        let listener = bound?;
        Ok((Self { path: path.to_owned(), identity: identity(path)? }, listener))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|identity| identity == self.identity) {
            // A file that is left behind is stale, and replaced at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    std::fs::symlink_metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Removes a socket that nobody listens on any more. Fails if anything else is there.
fn remove_stale(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(metadata) if !metadata.file_type().is_socket() => {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file there is not a socket"));
        }
        Ok(_) => {}
    }
    let (_dir, short) = short_socket_path(path)?;
    match net::UnixStream::connect(short) {
        Ok(_) => Err(io::Error::new(io::ErrorKind::AddrInUse, "another process listens there")),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => std::fs::remove_file(path),
        Err(error) => Err(error),
    }
}

/// A path to a socket that is always short enough: `sun_path` has room for 107 bytes (unix(7)), so the path leads
/// through an open directory. Keep the returned `File` open while you use the path.
///
/// # Errors
/// The directory cannot be opened.
pub fn short_socket_path(path: &Path) -> io::Result<(File, PathBuf)> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not the path of a file"));
    };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    let flags = (OFlags::PATH | OFlags::DIRECTORY).bits().cast_signed();
    let dir = File::options().read(true).custom_flags(flags).open(parent)?;
    let short = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
    Ok((dir, short))
}

/// The directory in which storage nodes put Unix sockets for the gateways and nodes of the same machine. Each socket is
/// named after the address at which the cluster reaches its node.
#[derive(Clone, Debug)]
pub struct LocalSockets {
    dir: PathBuf,
}

impl LocalSockets {
    /// The sockets in this directory.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Listens for processes on this machine that connect to this address. Creates the directory for this user alone if
    /// it is missing, and its parents with the usual permissions.
    ///
    /// # Errors
    /// Those of [`SocketFile::bind`].
    pub fn listen(&self, address: &str) -> io::Result<(SocketFile, UnixListener)> {
        if let Some(above) = self.dir.parent() {
            std::fs::create_dir_all(above)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        SocketFile::bind(&self.path(address), LOCAL_MODE)
    }

    /// Connects to the process on this machine that has this address, and shares memory with it.
    ///
    /// # Errors
    /// There is no such socket, or this user may not use it. [`io::ErrorKind::TimedOut`]: the process hangs. Its node
    /// may have moved to another machine, and be reachable over the network.
    pub(crate) async fn connect(&self, address: &str, memory: &Rc<SharedMemory>) -> io::Result<Stream> {
        let (_dir, short) = short_socket_path(&self.path(address))?;
        let connect = async {
            let mut stream = Stream::from(UnixStream::connect(short).await?);
            stream.share(memory, Side::Connected).await?;
            Ok(stream)
        };
        tokio::time::timeout(CONNECT_MAX, connect).await?
    }

    fn path(&self, address: &str) -> PathBuf {
        self.dir.join(format!("{address}.sock"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write_all;
    use bytes::BytesMut;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_stale_sockets_are_replaced_and_only_own_ones_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nbd.sock");
        drop(net::UnixListener::bind(&path).unwrap());
        assert!(path.exists(), "the socket is stale");
        let (file, listener) = SocketFile::bind(&path, 0o620).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o620);
        assert_eq!(SocketFile::bind(&path, 0o600).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop((file, listener));
        assert!(!path.exists());
        std::fs::write(&path, "mine").unwrap();
        assert_eq!(SocketFile::bind(&path, 0o600).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");

        // In the same test, because all threads of a process share its umask.
        let path = dir.path().join("other.sock");
        let former = SocketFile::bind(&path, 0o600).unwrap();
        std::fs::remove_file(&path).unwrap();
        let _listener = SocketFile::bind(&path, 0o600).unwrap();
        drop(former);
        assert!(path.exists(), "the file is the successor's");

        // A path that is too long for a socket address, in a directory that does not exist yet.
        let sockets = LocalSockets::new(dir.path().join("long".repeat(40)).join("sockets"));
        let address = "node-1.quoin:7410";
        let memory = SharedMemory::new(Arc::default(), false, crate::Loans::default());
        assert!(sockets.connect(address, &memory).await.is_err());
        let (_file, listener) = sockets.listen(address).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&sockets.dir), mode(&sockets.path(address))), (0o700, 0o600));
        let accept = async {
            let mut accepted = Stream::from(listener.accept().await.unwrap().0);
            accepted.share(&memory, Side::Accepted).await.unwrap();
            accepted
        };
        let (connected, accepted) = tokio::join!(sockets.connect(address, &memory), accept);
        write_all(&connected.unwrap(), b"here").await;
        let mut buffer = BytesMut::with_capacity(9);
        accepted.readable().await.unwrap();
        assert_eq!(accepted.try_read(&mut buffer).unwrap(), 4);
        assert!(sockets.connect("node-2.quoin:7410", &memory).await.is_err());
        // If the process hangs, the kernel still accepts the connection.
        let hung = sockets.connect(address, &memory).await.unwrap_err();
        assert_eq!(hung.kind(), io::ErrorKind::TimedOut);
    }
}
