//! The connections of a mover's reader to storage nodes.

use super::Due;
use super::reading::Reading;
use crate::world::frames::{Inbox, frame};
use crate::world::network::{CALLER, ConnId};
use crate::world::{Process, World};
use bytes::Bytes;
use quoin_gateway::core::CONNECT_MAX;
use quoin_replication::timing::RECONNECT;
use quoin_types::{Backoff, Moment, NodeId};
use quoin_wire::{Hello, Message, Speaker};
use std::collections::BTreeMap;
use std::time::Duration;

struct Link {
    /// The node's index. `None` if its address is not one.
    peer: Option<usize>,
    conn: Option<ConnId>,
    inbox: Inbox,
    is_up: bool,
    retry: Backoff,
}

#[derive(Default)]
pub(super) struct Links(BTreeMap<NodeId, Link>);

impl Links {
    fn node_of(&self, conn: ConnId) -> Option<NodeId> {
        self.0.iter().find(|(_, link)| link.conn == Some(conn)).map(|(node, _)| *node)
    }
}

impl World {
    pub(super) fn keep_link(
        &mut self,
        index: usize,
        reading: &mut Reading,
        node: NodeId,
        address: &str,
        now: Moment,
    ) {
        self.end_link(index, reading, node, now);
        let (peer, inbox) = (address.parse().ok(), Inbox::default());
        reading.links.0.insert(node, Link { peer, conn: None, inbox, is_up: false, retry: RECONNECT });
        self.arm_mover(index, Duration::ZERO, Due::Connect(reading.number, node));
    }

    pub(super) fn connect_reader(&mut self, index: usize, number: u64, node: NodeId) {
        let connect = |world: &mut World, reading: &mut Reading, _| {
            let Some(link) = reading.links.0.get_mut(&node).filter(|link| link.conn.is_none()) else {
                return;
            };
            let Some(peer) = link.peer else { return };
            let conn = world.connect(Process::Mover(index), Process::Node(peer));
            (link.conn, link.inbox) = (Some(conn), Inbox::default());
            let hello = Hello { cluster: reading.cluster, speaker: Speaker::Reader, node };
            world.send_on(conn, CALLER, frame(&Message::Hello(hello)));
            world.arm_mover(index, CONNECT_MAX, Due::ConnectTimeout(conn));
        };
        self.reading_event(index, |one| one.number == number, connect);
    }

    pub(super) fn send_to_node(&mut self, links: &Links, node: NodeId, message: &Message) {
        if let Some(conn) = links.0.get(&node).filter(|link| link.is_up).and_then(|link| link.conn) {
            self.send_on(conn, CALLER, frame(message));
        }
    }

    /// Ends the connection to a node, and connects again after a while.
    pub(super) fn end_link(&mut self, index: usize, reading: &mut Reading, node: NodeId, now: Moment) {
        let Some(link) = reading.links.0.get_mut(&node) else { return };
        let Some(conn) = link.conn.take() else { return };
        self.close(conn, CALLER);
        self.arm_mover(index, link.retry.next_pause(), Due::Connect(reading.number, node));
        if std::mem::take(&mut link.is_up) {
            reading.reader.on_session_down(node, now);
        }
    }

    pub(super) fn close_links(&mut self, links: &Links) {
        links.0.values().filter_map(|link| link.conn).for_each(|conn| self.close(conn, CALLER));
    }

    /// Passes an event to the reading that has a connection.
    fn link_event(
        &mut self,
        index: usize,
        conn: ConnId,
        mut event: impl FnMut(&mut World, &mut Reading, NodeId, Moment),
    ) {
        let pass = |world: &mut World, reading: &mut Reading, now| {
            if let Some(node) = reading.links.node_of(conn) {
                event(world, reading, node, now);
            }
        };
        self.reading_event(index, |_| true, pass);
    }

    pub(super) fn on_reader_timeout(&mut self, index: usize, conn: ConnId) {
        self.link_event(index, conn, |world, reading, node, now| {
            if !reading.links.0[&node].is_up {
                world.end_link(index, reading, node, now);
            }
        });
    }

    pub(in crate::world) fn mover_conn_ended(&mut self, index: usize, conn: ConnId) {
        if let Some(running) = self.running_mover(index) {
            running.sessions.remove(&conn);
        }
        self.link_event(index, conn, |world, reading, node, now| world.end_link(index, reading, node, now));
    }

    pub(in crate::world) fn mover_bytes(&mut self, index: usize, conn: ConnId, side: usize, bytes: &Bytes) {
        if side != CALLER {
            return self.take_from_gateway(index, conn, bytes);
        }
        self.link_event(index, conn, |world, reading, node, now| {
            let Some(link) = reading.links.0.get_mut(&node) else { return };
            let messages = match link.inbox.take(bytes) {
                Ok(messages) => messages,
                Err(error) => return world.fail(format!("mover {index} received an invalid frame: {error}")),
            };
            for message in messages {
                match message {
                    message if link.is_up => reading.reader.on_message(node, message, now),
                    Message::HelloReply(reply) if reply.node == node => {
                        link.is_up = true;
                        link.retry.reset();
                        reading.reader.on_session_up(node, false, now);
                    }
                    _ => return world.end_link(index, reading, node, now),
                }
            }
        });
    }
}
