//! The connections of clients that offer to freeze a filesystem. They carry the core's orders and the answers, and do
//! not count as clients of the volume.

use crate::front_end::Ended;
use crate::shell::Shell;
use crate::socket::ClientSocket;
use bytes::{Bytes, BytesMut};
use quoin_gateway::connections::Terms;
use quoin_gateway::control::Description;
use quoin_gateway::core::Freezer;
use quoin_nbd::freeze::{Answer, Order};
use quoin_transport::Outbox;
use quoin_types::VolumeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;

const READ_BYTES: usize = 64;
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Those of one shard.
#[derive(Default)]
pub(super) struct Freezers {
    next: Cell<u64>,
    /// The core sends at most two orders until it has an answer.
    orders: RefCell<BTreeMap<Freezer, mpsc::UnboundedSender<Order>>>,
}

impl Freezers {
    /// Sends an order, or ends the connection.
    pub(super) fn send(&self, freezer: Freezer, order: Option<Order>) {
        let mut all = self.orders.borrow_mut();
        let is_sent = all.get(&freezer).zip(order).is_some_and(|(sender, order)| sender.send(order).is_ok());
        if !is_sent {
            all.remove(&freezer);
        }
    }
}

/// Tells the core when a connection has ended, however that happens.
struct Offer<'a> {
    shell: &'a Rc<Shell>,
    volume: VolumeId,
    freezer: Freezer,
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.shell.freezers.send(self.freezer, None);
        self.shell.handle(|core, now| core.remove_freezer(self.volume, self.freezer, now));
    }
}

/// Serves a connection after its handshake.
pub(super) async fn serve(
    shell: &Rc<Shell>,
    socket: &Rc<ClientSocket>,
    volume: Description,
) -> Result<(), Ended> {
    // The client has compared its disk with the attachment that it was told.
    let current = shell.control.borrow().describe(&shell.core.borrow(), volume.id);
    if Terms::default().is_outdated(&volume, current) {
        return Err(Ended::Fenced);
    }
    let freezer = Freezer(shell.freezers.next.replace(shell.freezers.next.get() + 1));
    let (sender, mut orders) = mpsc::unbounded_channel::<Order>();
    shell.freezers.orders.borrow_mut().insert(freezer, sender);
    let _offer = Offer { shell, volume: volume.id, freezer };
    shell.handle(|core, now| core.add_freezer(volume.id, freezer, now));
    let outbox = Outbox::new(socket.clone());
    let mut input = BytesMut::new();
    loop {
        tokio::select! {
            order = orders.recv() => {
                let order = order.ok_or(Ended::Fenced)?;
                outbox.with(|queue| queue.push_payload(Bytes::copy_from_slice(&[order as u8])));
                outbox.drain().await?;
            }
            read = socket.fill(&mut input, READ_BYTES) => {
                if read? == 0 {
                    return Ok(());
                }
            }
            () = shell.shutdown.cancelled() => return Ok(()),
        }
        for byte in input.split() {
            shell.handle(|core, now| core.on_freezer(volume.id, freezer, Answer::from(byte), now));
        }
        // A client that never stops sending must not keep the thread.
        tokio::task::yield_now().await;
    }
}

/// Waits until no client is in the middle of a freeze.
pub(super) async fn until_thawed(shell: &Shell) {
    let is_freezing = || shell.core.borrow().is_freezing();
    while is_freezing() {
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
