//! Sends once for each turn of the loop, however many connections had input in it.
//!
//! Each write to a socket is a system call and usually wakes another process, so many clients should share one. A task
//! that is woken runs after those that are ready already, and before the thread sleeps. So no timer is needed.

use crate::clients::{ClientId, Clients};
use crate::node::NodeLink;
use crate::shell::Shell;
use quoin_transport::Outbox;
use quoin_types::NodeId;
use quoin_types::collections::{HashMap, HashSet};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::Notify;

/// So much is sent at once. Waiting for more would save little, and the node can already work on it.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The connections for which something was queued in this turn.
#[derive(Default)]
pub(super) struct Unsent {
    nodes: RefCell<HashSet<NodeId>>,
    /// The nodes whose queues do not wait for the end of the turn.
    long: RefCell<HashMap<NodeId, Outbox>>,
    clients: RefCell<HashSet<ClientId>>,
    added: Notify,
}

impl Unsent {
    pub(super) fn add_node(&self, id: NodeId, outbox: &Outbox) {
        if outbox.len() >= BATCH_BYTES_MAX {
            self.long.borrow_mut().entry(id).or_insert_with(|| outbox.clone());
        } else if self.nodes.borrow_mut().insert(id) {
            self.added.notify_one();
        }
    }

    /// Sends the long queues after an event. Any earlier, a commit's write would leave without its `Sync`.
    pub(super) fn send_long(&self) {
        self.long.borrow_mut().drain().for_each(|(_, outbox)| outbox.flush());
    }

    pub(super) fn add_client(&self, id: ClientId) {
        if self.clients.borrow_mut().insert(id) {
            self.added.notify_one();
        }
    }

    async fn send_turn(&self, flush_node: impl FnMut(NodeId), clients: &Clients) {
        self.added.notified().await;
        self.nodes.borrow_mut().drain().for_each(flush_node);
        let mut ids = self.clients.borrow_mut();
        clients.flush(&*ids);
        ids.clear();
    }
}

/// Sends at the end of each turn. Never returns.
pub(super) async fn send(shell: Rc<Shell>) {
    let flush_node = |id: NodeId| {
        if let Some(outbox) = shell.nodes.borrow().get(&id).and_then(NodeLink::outbox) {
            outbox.flush();
        }
    };
    loop {
        shell.unsent.send_turn(flush_node, &shell.clients).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_transport::Stream;
    use tokio::net::UnixStream;
    use tokio::task::LocalSet;

    #[tokio::test]
    async fn the_requests_of_one_turn_share_a_write() {
        // More than tokio runs before it looks at its sockets again.
        const CLIENTS: usize = 100;
        let (socket, _node) = UnixStream::pair().unwrap();
        socket.writable().await.unwrap();
        let shared = Rc::new((Unsent::default(), Outbox::new(Rc::new(Stream::from(socket)))));
        let tasks = LocalSet::new();
        let own = shared.clone();
        let sender = tasks.spawn_local(async move {
            let (unsent, outbox) = &*own;
            let mut writes = Vec::new();
            unsent.send_turn(|_| writes.push(outbox.len()), &Clients::default()).await;
            writes
        });
        for own in std::iter::repeat_n(shared, CLIENTS) {
            tasks.spawn_local(async move {
                let (unsent, outbox) = &*own;
                outbox.with(|queue| queue.push_payload(vec![1_u8; 64].into()));
                unsent.add_node(NodeId(1), outbox);
            });
        }
        assert_eq!(tasks.run_until(sender).await.unwrap(), [CLIENTS * 64]);
    }
}
