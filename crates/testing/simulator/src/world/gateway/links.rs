//! A gateway's connections to storage nodes, and to movers.

use super::Due;
use crate::checker::never_stalled;
use crate::world::frames::{Inbox, frame};
use crate::world::network::{CALLER, ConnId};
use crate::world::{Process, World};
use bytes::Bytes;
use quoin_gateway::core::CONNECT_MAX;
use quoin_gateway::shards::Shard;
use quoin_replication::timing::RECONNECT;
use quoin_types::{Backoff, NodeId};
use quoin_wire::{Hello, Message, Speaker};
use std::collections::BTreeMap;

struct NodeLink {
    /// `None` if nobody has its address.
    peer: Option<Process>,
    conn: Option<ConnId>,
    inbox: Inbox,
    is_up: bool,
    retry: Backoff,
}

/// The links of all shards of one process.
#[derive(Default)]
pub(super) struct NodeLinks(BTreeMap<(Shard, NodeId), NodeLink>);

impl NodeLinks {
    pub(super) fn session_with(&self, shard: Shard, node: NodeId) -> Option<ConnId> {
        self.0.get(&(shard, node)).filter(|link| link.is_up)?.conn
    }

    pub(super) fn is_up(&self, conn: ConnId) -> bool {
        self.0.values().any(|link| link.conn == Some(conn) && link.is_up)
    }
}

impl World {
    fn link_of(&mut self, index: usize, conn: ConnId) -> Option<(Shard, NodeId, &mut NodeLink)> {
        let mut links = self.running_gateway(index)?.links.0.iter_mut();
        links.find(|(_, link)| link.conn == Some(conn)).map(|((shard, node), link)| (*shard, *node, link))
    }

    pub(super) fn keep_session(&mut self, index: usize, shard: Shard, node: NodeId, address: &str) {
        let peer = address.parse().ok().and_then(|machine| match node.is_mover() {
            true => self.movers.iter().position(|mover| mover.machine == machine).map(Process::Mover),
            false => Some(Process::Node(machine)),
        });
        let Some(running) = self.running_gateway(index) else { return };
        let link = NodeLink { peer, conn: None, inbox: Inbox::default(), is_up: false, retry: RECONNECT };
        if let Some(conn) = running.links.0.insert((shard, node), link).and_then(|former| former.conn) {
            self.close(conn, CALLER);
        }
        self.arm_gateway_at(index, self.now, Due::Connect(shard, node));
    }

    pub(super) fn abandon_node(&mut self, index: usize, shard: Shard, node: NodeId) {
        if let Some(conn) =
            self.running_gateway(index).and_then(|running| running.links.0.remove(&(shard, node))?.conn)
        {
            self.close(conn, CALLER);
        }
    }

    pub(super) fn connect_to_node(&mut self, index: usize, shard: Shard, node: NodeId) {
        let Some(running) = self.running_gateway(index) else { return };
        let peer =
            running.links.0.get(&(shard, node)).filter(|link| link.conn.is_none()).and_then(|link| link.peer);
        let Some((cluster, peer)) = running.shards[shard.0].control.cluster().zip(peer) else { return };
        let hello = Hello { cluster, speaker: Speaker::Gateway(running.first().core.instance()), node };
        let conn = self.connect(Process::Gateway(index), peer);
        if let Some(link) =
            self.running_gateway(index).and_then(|running| running.links.0.get_mut(&(shard, node)))
        {
            (link.conn, link.inbox) = (Some(conn), Inbox::default());
        }
        self.send_on(conn, CALLER, frame(&Message::Hello(hello)));
        self.arm_gateway(index, self.gateway_moment(index) + CONNECT_MAX, Due::ConnectTimeout(conn));
    }

    pub(super) fn disconnect_node_later(&mut self, index: usize, shard: Shard, node: NodeId) {
        let Some(conn) =
            self.running_gateway(index).and_then(|running| running.links.0.get(&(shard, node))?.conn)
        else {
            return;
        };
        if !never_stalled::may_be_disconnected(self, node) {
            return self.fail(format!(
                "gateway {index} disconnects {node}, though no disk or link is slower than the others"
            ));
        }
        self.arm_gateway_at(index, self.now, Due::Disconnect(conn));
    }

    pub(super) fn disconnect_node(&mut self, index: usize, conn: ConnId) {
        if self.link_of(index, conn).is_some() {
            self.close(conn, CALLER);
            self.node_session_ended(index, conn);
        }
    }

    /// Handles the end of a connection, if it led to a storage node, and connects again after a while.
    pub(super) fn node_session_ended(&mut self, index: usize, conn: ConnId) {
        let now = self.gateway_moment(index);
        let Some((shard, node, link)) = self.link_of(index, conn) else { return };
        let was_up = std::mem::take(&mut link.is_up);
        let retry_at = now + link.retry.next_pause();
        link.conn = None;
        self.arm_gateway(index, retry_at, Due::Connect(shard, node));
        if was_up {
            self.plan_sees_session_end(node);
            self.observer.session_ended(self.session_owner(index, shard), node);
            self.gateway_event(index, |running, now| running.shards[shard.0].core.on_session_down(node, now));
        }
    }

    pub(super) fn take_from_node(&mut self, index: usize, conn: ConnId, bytes: &Bytes) {
        let Some((shard, node, link)) = self.link_of(index, conn) else { return };
        let mut messages = match link.inbox.take(bytes) {
            Ok(messages) => messages.into_iter(),
            Err(error) => return self.fail(format!("gateway {index} received an invalid frame: {error}")),
        };
        if !link.is_up {
            match messages.next() {
                Some(Message::HelloReply(reply)) if reply.node == node => {
                    link.is_up = true;
                    link.retry.reset();
                    let peer = link.peer;
                    let local =
                        peer.is_some_and(|peer| self.machine_of(peer) == self.gateways[index].machine);
                    self.gateway_event(index, |running, now| {
                        running.shards[shard.0].core.on_session_up(node, local, now);
                    });
                }
                Some(_) => return self.disconnect_node(index, conn),
                None => return,
            }
        }
        for message in messages.as_slice() {
            self.observer.gateway_receives(self.session_owner(index, shard), node, message, self.now);
        }
        self.gateway_event(index, |running, now| {
            messages.for_each(|message| running.shards[shard.0].core.on_message(node, message, now));
        });
    }
}
