//! Connects processes: through a Unix socket if the other one is on this machine, otherwise over the network.

use crate::{Greeted, LocalSockets, ReadError, SharedMemory, Side, Stream};
use quoin_identity::{HandshakeError, Link, Origin, Protocol, Security};
use quoin_types::NodeId;
use quoin_types::identity::Role;
use quoin_wire::Hello;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long the other machine may be silent. Without a limit, the connections of one that has lost power stay for ever.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How to reach other processes.
#[derive(Debug)]
pub struct Routes {
    /// The directory with the sockets of this machine's processes, if there is one.
    pub local_sockets: Option<LocalSockets>,
    /// The memory to share with them.
    pub memory: Rc<SharedMemory>,
    /// TCP's congestion control over the network; `None` for the kernel's default.
    pub tcp_congestion_control: Option<String>,
    /// This process's identity, for the network.
    pub security: Security,
}

impl Routes {
    /// Begins a session with the storage node or mover that `hello` names.
    ///
    /// # Errors
    /// It cannot be reached, is not who it should be, or does not answer in time.
    pub async fn open(&self, address: &str, hello: Hello, within: Duration) -> Result<Greeted, ReadError> {
        let connect = self.connect(hello.node, address, async |stream| crate::greet(stream, hello).await);
        tokio::time::timeout(within, connect).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    /// Connects and calls `greet`. If either fails within the machine, both are tried again over the network.
    async fn connect<T>(
        &self,
        node: NodeId,
        address: &str,
        greet: impl AsyncFn(Stream) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        if let Some(local) = &self.local_sockets {
            let greeted = match local.connect(address, &self.memory).await {
                Ok(stream) => greet(stream).await,
                Err(error) => Err(error.into()),
            };
            match greeted {
                Ok(greeted) => return Ok(greeted),
                Err(error) => tracing::debug!(address, %error, "no local connection; using the network"),
            }
        }
        let stream = connect_over_network(&self.security, node, address).await?;
        self.prepare(&stream)?;
        greet(stream).await
    }

    /// Prepares an accepted connection.
    ///
    /// # Errors
    /// The socket failed, or a peer on this machine did not greet.
    pub async fn welcome(&self, stream: &mut Stream) -> io::Result<()> {
        self.prepare(stream)?;
        stream.share(&self.memory, Side::Accepted).await
    }

    fn prepare(&self, stream: &Stream) -> io::Result<()> {
        stream.prepare(self.tcp_congestion_control.as_deref())?;
        stream.end_when_silent(SILENCE_MAX)
    }
}

/// Connects to a storage node or a mover with TLS. While the cluster is open, either side may lack a certificate, and
/// then it is plain text.
///
/// # Errors
/// It cannot be reached, or is not who it should be.
pub async fn connect_over_network(security: &Security, node: NodeId, address: &str) -> io::Result<Stream> {
    let mut socket = TcpStream::connect(address).await?;
    if security.has_authority() || security.is_required() {
        socket.set_nodelay(true)?;
        let role = if node.is_mover() { Role::Mover } else { Role::StorageNode };
        match security.connect(socket, role, Protocol::Frames).await {
            Ok((_, peer)) if !node.is_mover() && !security.may_be_node(node, &peer.certified.principal) => {
                return Err(HandshakeError::Other(peer.certified.principal.to_string()).into());
            }
            Ok((link, peer)) => return Ok(Stream::new(link, Origin::Known(peer))),
            Err(error) if security.is_required() => return Err(error),
            Err(_) => socket = TcpStream::connect(address).await?,
        }
    }
    Ok(Stream::new(Link::Plain(socket), Origin::Anonymous))
}

/// Ends when a connection is no longer allowed: its other end was revoked, or has no certificate and needs one.
pub fn until_shut_out(security: &Security, stream: &Stream) -> impl Future<Output = io::Error> + use<> {
    let changed = security.until_shut_out(stream.origin());
    let is_already = *stream.origin() == Origin::Anonymous && security.is_required();
    async move {
        if !is_already {
            changed.await;
        }
        io::Error::new(io::ErrorKind::PermissionDenied, "the cluster no longer trusts this connection")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Loans;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    async fn is_local(routes: &Routes, address: &str) -> bool {
        let is_unix = routes.connect(NodeId(1), address, async |stream| Ok(stream.is_unix())).await;
        is_unix.unwrap()
    }

    #[tokio::test]
    async fn both_ends_notice_a_machine_that_is_gone() {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let memory = SharedMemory::new(Arc::default(), false, Loans::default());
        let routes = Routes {
            local_sockets: None,
            memory,
            tcp_congestion_control: None,
            security: Security::default(),
        };
        let address = tcp.local_addr().unwrap().to_string();
        let connected = routes.connect(NodeId(1), &address, async |stream| Ok(stream)).await.unwrap();
        let mut accepted = Stream::from(tcp.accept().await.unwrap().0);
        routes.welcome(&mut accepted).await.unwrap();
        for stream in [connected, accepted] {
            assert!(rustix::net::sockopt::socket_keepalive(&stream).unwrap());
        }
    }

    #[tokio::test]
    async fn a_local_socket_is_used_while_its_process_greets() {
        let dir = tempfile::tempdir().unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = tcp.local_addr().unwrap().to_string();
        let routes = Routes {
            local_sockets: Some(LocalSockets::new(dir.path().to_owned())),
            memory: SharedMemory::new(Arc::default(), false, Loans::default()),
            tcp_congestion_control: None,
            security: Security::default(),
        };
        assert!(!is_local(&routes, &address).await, "there is no socket yet");
        let (file, listener) = routes.local_sockets.as_ref().unwrap().listen(&address).unwrap();
        assert!(!is_local(&routes, &address).await, "the process hangs");
        let welcome = async {
            loop {
                let mut stream = Stream::from(listener.accept().await.unwrap().0);
                // The connection that was given up before arrives here, too.
                let _ = routes.welcome(&mut stream).await;
            }
        };
        tokio::select! {
            () = welcome => {}
            is_local = is_local(&routes, &address) => assert!(is_local),
        }
        // If the session is refused locally, the network is tried as well.
        let refused = routes.connect(NodeId(1), &address, async |stream| match stream.is_unix() {
            true => Err(io::Error::other("another process").into()),
            false => Ok(()),
        });
        refused.await.unwrap();
        drop((file, listener));
        assert!(!is_local(&routes, &address).await, "the socket is gone");
    }
}
