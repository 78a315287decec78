//! Accepts connections within the limits of an [`Admission`].

use crate::admission::{Admission, Permit};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// How many connections may wait to be accepted. After a restart, a whole cluster connects at once.
const BACKLOG: i32 = 4096;
/// How long to wait after a failure to accept, which usually means that no descriptor is free.
const TRY_AGAIN: Duration = Duration::from_millis(50);

/// A listening TCP socket.
pub struct Listener {
    socket: TcpListener,
    admission: Arc<Admission>,
}

impl Listener {
    /// Accepts on this socket.
    pub fn new(socket: TcpListener, admission: Arc<Admission>) -> Self {
        // With the shorter queue, some clients only have to try again.
        let _ = rustix::net::listen(&socket, BACKLOG);
        Self { socket, admission }
    }

    /// The next connection that is admitted. Nothing is lost if this is cancelled.
    pub async fn accept(&self) -> (TcpStream, Permit) {
        admitted(&self.admission, || async { Ok(self.socket.accept().await?.0) }).await
    }
}

/// Accepts connections of any kind until one is admitted.
pub async fn admitted<S, F>(admission: &Arc<Admission>, accept: impl Fn() -> F) -> (S, Permit)
where
    F: Future<Output = io::Result<S>>,
{
    loop {
        // Lets the last connection say who it is before more come.
        tokio::task::yield_now().await;
        admission.until_ready().await;
        match accept().await {
            Ok(stream) => match admission.admit(None) {
                Ok(permit) => return (stream, permit),
                Err(_) => tracing::warn!("too many connections; refusing a new one"),
            },
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(TRY_AGAIN).await;
            }
        }
    }
}
