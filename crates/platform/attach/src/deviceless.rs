//! The relay without a device: the caller plays the kernel. So it can be measured without root or the `nbd` module.

use crate::device::Backend;
use crate::duplex::Duplex;
use crate::link::{Link, Shared, Sockets};
use crate::origin::Origin;
use crate::session::connection_name;
use crate::upstream::Upstream;
use crate::{Error, TIMEOUT_DEFAULT, kernel};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::mpsc::Sender;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::task::{LocalSet, spawn_local};

struct NoRenewal;

impl Sockets for NoRenewal {
    async fn renew(&self, _: usize) -> Option<Duplex> {
        None
    }
}

/// Opens a volume, sends the kernel's end of one connection to `opened`, and serves it on this thread until that end is
/// closed. It takes NBD requests without a handshake, and gives simple replies.
///
/// # Errors
///
/// The gateway does not answer, or refuses.
pub fn relay_without_device(
    gateway: &str,
    volume: &str,
    busy_poll: Duration,
    opened: &Sender<UnixStream>,
) -> Result<(), Error> {
    let runtime = Builder::new_current_thread().enable_all().build().map_err(Error::io("start a runtime"))?;
    let serve = async {
        let name = connection_name()?;
        let upstream = Upstream::open(gateway, volume, Some(name)).await?;
        let origin = upstream.export.attachment.map(Origin::from);
        let backend = Backend { gateway: gateway.to_owned(), volume: volume.to_owned(), origin };
        let shared = Rc::new(Shared::new(backend, name, upstream.export.size_bytes, TIMEOUT_DEFAULT, 1));
        let (theirs, ours) = kernel::pair().map_err(Error::io("create a socket pair"))?;
        // If nobody takes the socket, it is closed, which ends the link.
        let _ = opened.send(theirs);
        spawn_local(shared.clone().busy_poll(busy_poll));
        let link = spawn_local(Link::new(shared, 0, ours).run(Some(upstream), Rc::new(NoRenewal)));
        link.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        Ok::<(), Error>(())
    };
    quoin_service::runtime::block_on(&runtime, LocalSet::new().run_until(serve))
}
