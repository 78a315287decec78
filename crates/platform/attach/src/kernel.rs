//! The kernel's sockets: those of a new device, and new ones for those that it has closed.
//!
//! **Every connection has a reader.** The kernel reads each connection in a work item that ends with the connection. If
//! it cannot start a thread within 10 ms, because the machine is busy or short of memory, a single thread takes over
//! all items that wait (`rescuer_thread` in `kernel/workqueue.c`). Before Linux 7.0 it takes them one after the other,
//! and never gets past the first. Requests on the other connections then seem to be unanswered until they time out.
//!
//! To find out, each connection begins with the first bytes of a reply. If the kernel does not read them on all
//! connections of a new device, the device is created again: every attempt leaves the kernel with another thread. For
//! an existing device, the kernel gets one socket at a time, so that no item waits behind another.

use crate::Error;
use crate::device::{Attached, Backend, Device, Places};
use crate::duplex::Duplex;
use crate::link::Sockets;
use crate::names::Names;
use crate::netlink::Control;
use crate::netlink::message::Connect;
use crate::origin::Origin;
use crate::readahead;
use crate::selinux;
use crate::session::Options;
use bytes::{Buf, Bytes};
use quoin_nbd::client::{OpenedExport, REPLY_BEGINNING};
use quoin_os::unread::has_read_all;
use quoin_service::poll;
use quoin_transport::Queue;
use rustix::net::{Shutdown, shutdown, sockopt};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::spawn_blocking;

/// How long the kernel may take to begin reading.
const READ_MAX: Duration = Duration::from_millis(300);
/// How often to check whether it has.
const READ_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause between two checks of a condition with a deadline, and before giving the kernel a socket.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a device may take to go away after the kernel was told to detach it.
const DETACH_MAX: Duration = Duration::from_secs(10);
/// Room for the replies to a full queue of large reads.
const LAST_REPLIES_BYTES: usize = 256 << 20;
/// The kernel's default timeout for a request.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// A device of the kernel, and our ends of its connections.
pub(crate) struct Connected {
    pub(crate) device: Device,
    pub(crate) backend: String,
    /// After how long the kernel repeats a request.
    pub(crate) timeout: Duration,
    pub(crate) connections: Vec<Duplex>,
}

/// Checks that the kernel has an NBD client.
///
/// # Errors
///
/// [`Error::NoModule`].
pub fn check_kernel() -> Result<(), Error> {
    Control::open().map(drop)
}

/// Creates a device.
pub(crate) async fn make(
    control: &mut Control,
    places: &Places,
    options: &Options,
    (export, origin): (OpenedExport, Option<Origin>),
    count: usize,
) -> Result<Connected, Error> {
    let (gateway, volume) = (options.gateway.clone(), options.volume.clone());
    let backend = Backend { gateway, volume, origin }.to_string();
    let mut connect = Connect {
        index: None,
        size_bytes: export.size_bytes,
        block_bytes: u64::from(options.block_bytes.max(export.block_bytes_min)),
        timeout_s: options.timeout.as_secs(),
        dead_conn_timeout_s: options.dead_timeout.as_secs(),
        server_flags: export.kernel_flags(options.read_only),
        backend: &backend,
    };
    let mut attempt = 1;
    loop {
        let pairs: io::Result<Vec<_>> = (0..count).map(|_| pair()).collect();
        let (kernels, connections): (Vec<_>, Vec<_>) =
            pairs.map_err(Error::io("create a socket pair"))?.into_iter().unzip();
        let sockets: Vec<_> = kernels.iter().map(AsFd::as_fd).collect();
        let device = Names::lock(places)?.claim(options.device, options.opaque, |device| {
            connect.index = Some(device.0);
            control.connect(&connect, &sockets)
        })?;
        drop(kernels);
        if places.backend(device).as_deref() != Some(&backend) {
            control.disconnect(device)?;
            return Err(Error::OldKernel);
        }
        if are_read(&connections).await || attempt == count {
            return Ok(Connected { device, backend, timeout: options.timeout, connections });
        }
        tracing::info!(%device, attempt, "the kernel does not read all connections; creating the device again");
        disconnect(control, places, device, &backend)?;
        until_gone(device, || places.backend(device).as_deref() != Some(&backend)).await?;
        attempt += 1;
    }
}

/// Gives a device new connections, because the process that served it is gone.
pub(crate) async fn take_over(
    control: &mut Control,
    places: &Places,
    existing: &Attached,
    count: usize,
) -> Result<Connected, Error> {
    let device = existing.device;
    let backend = existing.backend.to_string();
    let mut connections = Vec::new();
    for _ in 0..count {
        let (kernel, ours) = pair().map_err(Error::io("create a socket pair"))?;
        control.reconnect(device, &backend, &[kernel.as_fd()])?;
        drop(kernel);
        are_read(std::slice::from_ref(&ours)).await;
        connections.push(ours);
    }
    let timeout = places.timeout(device).unwrap_or(TIMEOUT_DEFAULT);
    Ok(Connected { device, backend, timeout, connections })
}

/// Removes a device's link and detaches it, unless its number has passed to another volume.
pub(crate) fn disconnect(
    control: &mut Control,
    places: &Places,
    device: Device,
    backend: &str,
) -> Result<(), Error> {
    let names = Names::lock(places)?;
    if names.remove(device, backend)? { control.disconnect(device) } else { Ok(()) }
}

/// Waits for a device to disappear after the kernel was told to detach it.
pub(crate) async fn until_gone(device: Device, is_gone: impl Fn() -> bool) -> Result<(), Error> {
    let is_gone = poll::until(DETACH_MAX, POLL_INTERVAL, is_gone).await;
    is_gone.then_some(()).ok_or(Error::Stuck(device, DETACH_MAX.as_secs()))
}

/// Creates a connection, and returns the kernel's end and ours. The first bytes of a reply are already on their way
/// ([`Outgoing`]).
pub(crate) fn pair() -> io::Result<(UnixStream, Duplex)> {
    let (kernel, mut ours) = selinux::as_kernel(UnixStream::pair)?;
    ours.write_all(&REPLY_BEGINNING)?;
    ours.set_nonblocking(true)?;
    Ok((kernel, Duplex::new(ours.into())?))
}

/// Waits for the kernel to read the beginning of each connection. `false`: it takes too long.
async fn are_read(connections: &[Duplex]) -> bool {
    let read = async {
        while !connections.iter().all(has_read_all) {
            tokio::time::sleep(READ_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(READ_MAX, read).await.is_ok()
}

/// Replies that a connection's kernel has not received yet, perhaps beginning in the middle of one.
#[derive(Default)]
pub(crate) struct Outgoing {
    queue: Queue,
    has_begun: bool,
}

impl Outgoing {
    /// Queues whole replies.
    pub(crate) fn push(&mut self, mut replies: Bytes) {
        if !self.has_begun && !replies.is_empty() {
            // `pair` has sent these bytes.
            replies.advance(REPLY_BEGINNING.len());
            self.has_begun = true;
        }
        self.queue.push_payload(replies);
    }

    /// Refuses further requests, and then sends everything queued. The kernel's next request makes it close the
    /// connection, but it still reads what is in the socket by then. So that gets room for all replies at once.
    pub(crate) async fn send_last(&mut self, kernel: &Duplex) -> io::Result<()> {
        // Without the permission for this, large replies are more likely to be too late.
        let _ = sockopt::set_socket_send_buffer_size_force(kernel, LAST_REPLIES_BYTES);
        shutdown(kernel, Shutdown::Read)?;
        self.send_all(kernel).await
    }

    /// Sends everything queued. If the future is dropped, the rest stays queued.
    pub(crate) async fn send_all(&mut self, kernel: &Duplex) -> io::Result<()> {
        self.queue.send_all(kernel).await
    }
}

/// Gives the kernel new sockets for those that it has closed.
pub(crate) struct Renewal {
    pub(crate) control: Arc<Mutex<Control>>,
    device: Device,
    pub(crate) backend: String,
    /// Held until the kernel reads the new connection.
    one_at_a_time: tokio::sync::Mutex<()>,
    /// The connections that need a socket.
    closed: RefCell<BTreeSet<usize>>,
}

impl Renewal {
    pub(crate) fn new(control: Control, device: Device, backend: String) -> Self {
        let (control, one_at_a_time) = (Arc::new(Mutex::new(control)), tokio::sync::Mutex::default());
        Self { control, device, backend, one_at_a_time, closed: RefCell::default() }
    }

    /// Resizes the device, while this thread keeps serving it.
    pub(crate) async fn resize(&self, size_bytes: u64) -> Result<(), Error> {
        let (control, device, backend) = (self.control.clone(), self.device, self.backend.clone());
        let told = spawn_blocking(move || {
            let mut control = control.lock().unwrap_or_else(PoisonError::into_inner);
            readahead::keep(&Places::default(), device, || control.resize(device, &backend, size_bytes))
        });
        told.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
    }
}

impl Sockets for Renewal {
    async fn renew(&self, number: usize) -> Option<Duplex> {
        self.closed.borrow_mut().insert(number);
        let renewed = loop {
            let _alone = self.one_at_a_time.lock().await;
            // The kernel may not have marked its old socket as dead yet, and would then close the new one at once.
            // Hence the pause.
            tokio::time::sleep(POLL_INTERVAL).await;
            // The kernel puts a new socket in the first closed one's place, and takes an answer only in the place of
            // its request.
            if self.closed.borrow().first() != Some(&number) {
                continue;
            }
            let (kernel, ours) = match pair() {
                Ok(pair) => pair,
                Err(error) => {
                    tracing::warn!(%error, "cannot create a socket pair");
                    continue;
                }
            };
            let (control, device, backend) = (self.control.clone(), self.device, self.backend.clone());
            let told = spawn_blocking(move || {
                let mut control = control.lock().unwrap_or_else(PoisonError::into_inner);
                control.reconnect(device, &backend, &[kernel.as_fd()])
            });
            match told.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())) {
                Ok(()) => {
                    are_read(std::slice::from_ref(&ours)).await;
                    break Some(ours);
                }
                // The device is detached, or belongs to something else by now.
                Err(Error::Kernel { error, .. }) if error.kind() == io::ErrorKind::InvalidInput => {
                    break None;
                }
                Err(error) => tracing::warn!(%error, "the kernel refused a new connection; trying again"),
            }
        };
        self.closed.borrow_mut().remove(&number);
        renewed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[tokio::test]
    async fn a_connection_that_nobody_reads_is_noticed() {
        let ((mut first, one), (mut second, other)) = (pair().unwrap(), pair().unwrap());
        let connections = [one, other];
        let mut beginning = [0; REPLY_BEGINNING.len()];
        first.read_exact(&mut beginning).unwrap();
        assert!(!are_read(&connections).await);
        second.read_exact(&mut beginning).unwrap();
        assert!(are_read(&connections).await);
    }

    #[tokio::test]
    async fn the_beginning_is_sent_once() {
        let (mut kernel, ours) = pair().unwrap();
        let mut outgoing = Outgoing::default();
        let replies = [&REPLY_BEGINNING[..], b" first ", &REPLY_BEGINNING, b" second"].concat();
        for part in [&[][..], &replies[..11], &[], &replies[11..]] {
            outgoing.push(Bytes::copy_from_slice(part));
        }
        outgoing.send_all(&ours).await.unwrap();
        drop(ours);
        let mut read = Vec::new();
        kernel.read_to_end(&mut read).unwrap();
        assert_eq!(read, replies);
    }
}
