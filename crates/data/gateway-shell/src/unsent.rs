//! Sends once for each turn of the loop, however many connections had input in it.
//!
//! Each write to a socket is a system call and usually wakes another process, so many clients should share one. A task
//! that is woken runs after those that are ready already, and before the thread sleeps. So no timer is needed.

use crate::clients::ClientId;
use crate::node::NodeLink;
use crate::shell::Shell;
use quoin_transport::Outbox;
use quoin_types::NodeId;
use quoin_types::collections::HashSet;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::Notify;

/// So much is sent at once. Waiting for more would save little, and the node can already work on it.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The connections for which something was queued in this turn.
#[derive(Default)]
pub(super) struct Unsent {
    nodes: RefCell<HashSet<NodeId>>,
    clients: RefCell<HashSet<ClientId>>,
    added: Notify,
}

impl Unsent {
    pub(super) fn add_node(&self, id: NodeId, outbox: &Outbox) {
        if outbox.len() >= BATCH_BYTES_MAX {
            outbox.flush();
        } else if self.nodes.borrow_mut().insert(id) {
            self.added.notify_one();
        }
    }

    pub(super) fn add_client(&self, id: ClientId) {
        if self.clients.borrow_mut().insert(id) {
            self.added.notify_one();
        }
    }
}

/// Sends at the end of each turn. Never returns.
pub(super) async fn send(shell: Rc<Shell>) {
    let Unsent { nodes, clients, added } = &shell.unsent;
    loop {
        added.notified().await;
        let links = shell.nodes.borrow();
        let outbox = |id| links.get(&id).and_then(NodeLink::outbox);
        nodes.borrow_mut().drain().filter_map(outbox).for_each(Outbox::flush);
        let mut clients = clients.borrow_mut();
        shell.clients.flush(&*clients);
        clients.clear();
    }
}
