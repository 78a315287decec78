//! The clients that have a volume or a snapshot open. Brings them the core's answers, and the news about their volumes.
//! [`Connections`] decides which of them are disconnected.

use super::account::Account;
use super::front_end::{FrontEnd, Pace};
use super::metrics::Metrics;
use super::socket::ClientSocket;
use super::tickets::{Tickets, Waiting};
use quoin_gateway::connections::{Connection, Connections, HasConnection, Opened};
use quoin_gateway::core::{ClientOperation, Core, Reply, Ticket};
use quoin_os::clock;
use quoin_replication::writer::Failure;
use quoin_service::busy_poll::Load;
use quoin_transport::Outbox;
use quoin_types::collections::HashMap;
use quoin_types::{Moment, VolumeId};
use std::cell::RefCell;
use std::rc::Rc;
use tokio_util::sync::CancellationToken;

pub(super) use quoin_gateway::connections::{Arriving, ClientId};

/// All clients, and their requests in flight.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) links: RefCell<Connections<Link>>,
    tickets: RefCell<Tickets>,
}

/// The connection to one client.
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) pace: Pace,
    pub(super) front_end: Rc<dyn FrontEnd>,
    pub(super) socket: Rc<ClientSocket>,
    pub(super) outbox: Outbox<ClientSocket>,
    pub(super) account: Account,
    /// Cancelled when the client must be disconnected.
    pub(super) closed: CancellationToken,
}

impl HasConnection for Link {
    fn connection(&self) -> &Connection {
        &self.connection
    }
}

impl Link {
    /// Sends as much of the queue as the socket takes.
    pub(super) fn flush(&self) {
        self.outbox.flush();
        self.account.unsent(self.outbox.len());
    }
}

impl Clients {
    /// Adds a client, and disconnects those that it replaces.
    pub(super) fn add(&self, link: Rc<Link>) -> ClientId {
        let (id, replaced) = self.links.borrow_mut().add(link);
        disconnect(&replaced);
        id
    }

    /// Disconnects the clients that a clogged volume need not wait for. Returns whether it takes another one.
    pub(super) fn make_room(&self, core: &Core, new: &Connection) -> bool {
        let (closed, may_enter) =
            self.links.borrow_mut().make_room(core, new, |link| link.socket.has_hung_up());
        disconnect(&closed);
        may_enter
    }

    pub(super) fn remove(&self, id: ClientId) {
        self.links.borrow_mut().remove(id);
    }

    /// Forgets all clients. Their requests stay unanswered.
    pub(super) fn clear(&self) {
        self.links.borrow_mut().clear();
    }

    pub(super) fn len(&self) -> usize {
        self.links.borrow().all().len()
    }

    /// How many of them read snapshots.
    pub(super) fn of_snapshots(&self) -> usize {
        let links = self.links.borrow();
        links.all().filter(|link| matches!(link.connection.opened(), Opened::Snapshot(_))).count()
    }

    /// The peer of each NBD connection, for the volumes that have any.
    pub(super) fn nbd_peers(&self) -> HashMap<VolumeId, Vec<String>> {
        self.links.borrow().nbd_peers()
    }

    /// How many requests are in flight.
    pub(super) fn load(&self) -> Load {
        self.tickets.borrow().load()
    }

    /// Keeps clients from being blamed for waiting: for their volume's limits, or for the answers of this turn.
    pub(super) fn excuse(&self, is_held_back: impl Fn(VolumeId) -> bool) {
        let links = self.links.borrow();
        for link in links.all() {
            link.flush();
            if matches!(link.connection.opened(), Opened::Volume(volume) if is_held_back(volume)) {
                link.account.excuse();
            }
        }
    }

    /// Passes a request to the core. `false` if the client must be disconnected instead.
    pub(super) fn submit(
        &self,
        core: &mut Core,
        connection: &Connection,
        waiting: Waiting,
        operation: ClientOperation,
    ) -> bool {
        let now = waiting.begun;
        let ticket = self.tickets.borrow_mut().insert(waiting);
        let taken = connection.submit(core, ticket, operation, now);
        if !taken {
            self.tickets.borrow_mut().remove(ticket);
        }
        taken
    }

    /// Withdraws requests from the core. The newest go first, so that none begins because an older one has gone.
    pub(super) fn withdraw(&self, core: &mut Core, opened: Opened, is_meant: impl Fn(&Waiting) -> bool) {
        let now = clock::now();
        for ticket in self.tickets.borrow().select(is_meant) {
            match opened {
                Opened::Volume(id) => core.withdraw(id, ticket, now),
                Opened::Snapshot(_) => core.withdraw_from_snapshot(ticket, now),
            }
        }
    }

    /// Withdraws the reads of a client that has gone. Those that storage nodes already have keep their memory, or else
    /// clients that come and go could ask for any amount.
    pub(super) fn drop_reads(&self, core: &mut Core, id: ClientId, link: &Link) {
        self.tickets.borrow_mut().leave_behind(id, |bytes| link.account.leave_behind(bytes));
        self.withdraw(core, link.connection.opened(), |waiting| waiting.client == id && waiting.is_read);
    }

    /// Queues the answer to a request. Returns the client, if it is still connected.
    pub(super) fn answer(
        &self,
        ticket: Ticket,
        reply: Result<Reply, Failure>,
        metrics: &Metrics,
    ) -> Option<ClientId> {
        let waiting = self.tickets.borrow_mut().remove(ticket)?;
        let links = self.links.borrow();
        let link = links.get(&waiting.client)?;
        let now = clock::now();
        metrics.answered(waiting.is_read, now.since(waiting.begun), reply.is_ok());
        link.front_end.answer(waiting.tag, reply, &link.outbox, now);
        link.account.answered(waiting.answer_bytes, link.outbox.len());
        Some(waiting.client)
    }

    /// Sends the queued answers of these clients.
    pub(super) fn flush<'a>(&self, ids: impl IntoIterator<Item = &'a ClientId>) {
        let links = self.links.borrow();
        ids.into_iter().filter_map(|id| links.get(id)).for_each(|link| link.flush());
    }

    pub(super) fn turn_ready(&self, core: &mut Core, volume: VolumeId, now: Moment) {
        disconnect(&self.links.borrow_mut().on_turn_ready(
            core,
            volume,
            |link| link.socket.has_hung_up(),
            now,
        ));
    }

    pub(super) fn resized(&self, volume: VolumeId) {
        disconnect(&self.links.borrow_mut().on_resized(volume));
    }

    pub(super) fn fenced(&self, volume: VolumeId) {
        disconnect(&self.links.borrow_mut().on_fenced(volume));
    }

    pub(super) fn lossy(&self, volume: VolumeId) {
        disconnect(&self.links.borrow_mut().on_lossy(volume));
    }
}

fn disconnect(links: &[Rc<Link>]) {
    links.iter().for_each(|link| link.closed.cancel());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::tests::accounts;
    use crate::front_end::Tag;
    use quoin_gateway::connections::Terms;
    use quoin_gateway::core::SnapshotRef;
    use quoin_transport::Stream;
    use quoin_types::SnapshotId;
    use tokio::net::UnixStream;

    struct Silent;

    impl FrontEnd for Silent {
        fn answer(&self, _: Tag, _: Result<Reply, Failure>, _: &Outbox<ClientSocket>, _: Moment) {
            unreachable!("no request was made")
        }
    }

    #[tokio::test]
    async fn an_answer_that_waits_for_the_end_of_the_turn_does_not_count_as_unread() {
        let (socket, _peer) = UnixStream::pair().unwrap();
        socket.writable().await.unwrap();
        let accounts = accounts(1000, 1000);
        let of = SnapshotRef { volume: VolumeId(1), snapshot: SnapshotId(1) };
        let socket = Rc::new(ClientSocket::from(Stream::from(socket)));
        let link = Link {
            connection: Connection::to_snapshot(of, Terms::default()),
            pace: Pace::Socket,
            front_end: Rc::new(Silent),
            outbox: Outbox::new(socket.clone()),
            socket,
            account: accounts.open(),
            closed: CancellationToken::new(),
        };
        link.outbox.with(|queue| queue.push_payload(vec![1_u8; 600].into()));
        link.account.unsent(600);
        let clients = Clients::default();
        clients.add(Rc::new(link));
        clients.excuse(|_| false);
        assert_eq!(accounts.evict_stalled(), 0);
    }
}
