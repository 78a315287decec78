//! The sessions with storage nodes, as segments use them.

use super::Output;
use super::memory::Account;
use super::traffic::SharedLink;
use bytes::Bytes;
use quoin_replication::flow::{Flow, Traffic};
use quoin_replication::writer::{Credit, Links, TimedAnswer, Transfer};
use quoin_replication::{Distance, Nearby};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{Epoch, InstanceId, Moment, NodeId, ReplicaId, SegmentId, VolumeId};
use quoin_wire::{DiskFault, Heartbeat, Message, Positions, Read, ReadReply, ReadResult, ReadSnapshot};
use std::time::Duration;

/// How long it may take to connect to a node and to exchange hellos.
pub const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A node that has been silent for this long is disconnected. It would have to answer requests for leases.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct Link {
    address: String,
    up: bool,
    /// Whether the connection shows that the node is on this machine.
    local: bool,
    /// What the node last said about its disk. This outlasts the session, which the fault itself may have ended.
    disk_fault: Option<DiskFault>,
    /// W5: the credit of the current session, and how much of it was spent.
    granted: u64,
    spent: u64,
    /// How much of the spent credit belongs to writes that have arrived.
    used: u64,
    full: bool,
    last_message_at: Moment,
    /// When the node last answered a read with data.
    delivered_at: Moment,
    /// `None` within this machine, and for a mover, whose answers wait for its repository.
    network: Option<SharedLink>,
    cut: Option<&'static str>,
    /// The volumes that this session has opened, and so has had the grants of.
    opened: HashSet<VolumeId>,
}

impl Link {
    /// Whether the node has no room, and nothing is in flight to it. As long as something is, its answer may bring
    /// credit back.
    fn is_full(&self) -> bool {
        self.full && self.used == self.spent
    }
}

/// All links, and the messages queued on them.
#[derive(Debug, Default)]
pub(super) struct LinkTable {
    instance: InstanceId,
    links: HashMap<NodeId, Link>,
    /// The managers' signed permission for the newest attachment of each volume (rule G1), with its epoch and revision.
    grants: HashMap<VolumeId, ((Epoch, u64), Bytes)>,
    /// The memory of each attached volume. It is here because segments take it as they take credit.
    pub(super) accounts: HashMap<VolumeId, Account>,
    queued: Vec<Output>,
    /// Replicas to ask for a sync, after everything queued.
    to_sync: Vec<(NodeId, ReplicaId)>,
    /// What segments have noted during the current event. Their volume takes it.
    pub(super) answer: Option<TimedAnswer>,
    pub(super) has_backlog: bool,
    pub(super) nearby: Nearby,
    /// E8: the format of disks that the managers allow writes to need.
    pub(super) disk_format: u32,
    /// By [`Distance`].
    pub(super) read_bytes: [u64; 3],
}

impl LinkTable {
    pub(super) fn new(instance: InstanceId) -> Self {
        Self { instance, ..Self::default() }
    }

    pub(super) fn account(&mut self, volume: VolumeId) -> &mut Account {
        self.accounts.get_mut(&volume).expect("the volume is attached")
    }

    /// Adds a node. Returns whether it is new, so that a session with it must begin.
    pub(super) fn need(&mut self, node: NodeId, address: &str) -> bool {
        if self.links.contains_key(&node) {
            return false;
        }
        self.links.insert(node, Link { address: address.into(), ..Link::default() });
        true
    }

    /// Returns whether a node that is in use has moved.
    pub(super) fn set_address(&mut self, node: NodeId, address: &str) -> bool {
        match self.links.get_mut(&node) {
            Some(link) if link.address != address => {
                address.clone_into(&mut link.address);
                true
            }
            _ => false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.links.remove(&node);
    }

    pub(super) fn down(&self) -> Vec<NodeId> {
        self.links.iter().filter(|(_, link)| !link.up).map(|(node, _)| *node).collect()
    }

    pub(super) fn up(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> =
            self.links.iter().filter(|(_, link)| link.up).map(|(node, _)| *node).collect();
        nodes.sort_unstable();
        nodes
    }

    pub(super) fn session_up(&mut self, node: NodeId, local: bool, now: Moment) {
        let link = self.links.entry(node).or_default();
        *link = Link {
            address: std::mem::take(&mut link.address),
            up: true,
            local,
            disk_fault: link.disk_fault,
            last_message_at: now,
            network: (!local && !node.is_mover()).then(|| SharedLink::new(now)),
            ..Link::default()
        };
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| link.up)
    }

    pub(super) fn distance(&self, node: NodeId) -> Distance {
        self.nearby.distance(node, self.links.get(&node).is_some_and(|link| link.local))
    }

    /// Returns the nodes with a session whose distance may have changed.
    pub(super) fn set_nearby(&mut self, nearby: Nearby) -> Vec<NodeId> {
        let mut nodes = self.up();
        nodes.retain(|node| nearby.distance(*node, false) != self.nearby.distance(*node, false));
        self.nearby = nearby;
        nodes
    }

    pub(super) fn disk_fault(&self, node: NodeId) -> Option<DiskFault> {
        self.links.get(&node)?.disk_fault
    }

    /// Returns whether this is news.
    pub(super) fn set_disk_fault(&mut self, node: NodeId, fault: Option<DiskFault>) -> bool {
        self.links.get_mut(&node).is_some_and(|link| std::mem::replace(&mut link.disk_fault, fault) != fault)
    }

    pub(super) fn session_down(&mut self, node: NodeId) {
        if let Some(link) = self.links.get_mut(&node) {
            let (address, disk_fault) = (std::mem::take(&mut link.address), link.disk_fault);
            *link = Link { address, disk_fault, ..Link::default() };
        }
    }

    /// What a node sends unasked does not break a silence, because it does so even if nothing reaches it any more.
    pub(super) fn note_message(&mut self, node: NodeId, message: &Message, now: Moment) {
        let is_unasked = match message {
            Message::Positions(news) => news.replicas.is_empty(),
            Message::ResyncReport(_) | Message::Damaged(_) => true,
            _ => false,
        };
        let Some(link) = self.links.get_mut(&node).filter(|_| !is_unasked) else { return };
        link.last_message_at = now;
        let flow = link.network.as_mut().map(|network| &mut network.flow);
        let read_bytes = match message {
            Message::ReadReply(ReadReply { result: ReadResult::Data { data, .. }, .. })
            | Message::ReadSnapshotReply(ReadReply { result: ReadResult::Data { data, .. }, .. }) => {
                Some(data.len() as u64)
            }
            _ => None,
        };
        if read_bytes.is_some() {
            link.delivered_at = now;
        }
        match (message, flow) {
            (Message::HeartbeatReply(_), Some(flow)) => flow.on_probe_answered(now),
            (Message::ReadReply(_), Some(flow)) => flow.on_read_answered(read_bytes),
            (Message::ReadSnapshotReply(_), Some(flow)) => flow.on_snapshot_read(read_bytes.unwrap_or(0)),
            _ => {}
        }
    }

    /// O1: the next replica that may use the room on a node's link.
    pub(super) fn next_turn(&mut self, node: NodeId) -> Option<ReplicaId> {
        self.network(node)?.next_turn()
    }

    fn network(&mut self, node: NodeId) -> Option<&mut SharedLink> {
        self.links.get_mut(&node)?.network.as_mut()
    }

    /// R2: asks for leases. Every heartbeat also measures the link.
    pub(super) fn heartbeat(&mut self, node: NodeId, replicas: Vec<(ReplicaId, Epoch)>, now: Moment) {
        if let Some(network) = self.network(node) {
            network.flow.on_probe_sent(now);
        }
        self.push(
            node,
            Message::Heartbeat(Heartbeat { stamp: now.as_nanos(), instance: self.instance, replicas }),
        );
    }

    /// O3: this thread has not run for a while, so answers may be waiting in its sockets.
    pub(super) fn excuse_silence(&mut self, now: Moment) {
        for link in self.links.values_mut() {
            (link.last_message_at, link.delivered_at) = (now, now);
        }
    }

    pub(super) fn check_silence(&mut self, node: NodeId, now: Moment) {
        if self.links.get(&node).is_some_and(|link| now.since(link.last_message_at) > SILENCE_MAX) {
            self.cut(node, "it is silent");
        }
    }

    /// A node has sent a message that no storage node sends.
    pub(super) fn protocol_error(&mut self, node: NodeId) {
        self.cut(node, "it violated the protocol");
    }

    /// Updates the credit. Returns whether waiting writes may now proceed or fail. The credit falls when the node no
    /// longer serves any replica of this gateway.
    pub(super) fn set_credit(&mut self, node: NodeId, positions: &Positions) -> bool {
        let Some(link) = self.links.get_mut(&node) else { return false };
        let was_full = link.is_full();
        let more = positions.credit > link.granted;
        (link.granted, link.used, link.full) = (positions.credit, positions.used, positions.full);
        more || link.is_full() != was_full
    }

    pub(super) fn push(&mut self, node: NodeId, message: Message) {
        let Some(link) = self.links.get_mut(&node).filter(|link| link.up && link.cut.is_none()) else {
            return;
        };
        if let Message::Open(open) = &message
            && link.opened.insert(open.segment.volume)
            && let Some((_, signed)) = self.grants.get(&open.segment.volume)
        {
            self.queued.push(Output::Send(node, Message::Grant(signed.clone())));
        }
        if let Message::Read(Read { length, .. }) | Message::ReadSnapshot(ReadSnapshot { length, .. }) =
            &message
        {
            self.read_bytes[self.nearby.distance(node, link.local) as usize] += u64::from(*length);
        }
        let without_data = match &message {
            Message::Write(write) => write.without_zeros(),
            _ => None,
        };
        let message = without_data.map_or(message, Message::WriteZeros);
        if let Some(SharedLink { flow, .. }) = &mut link.network {
            match &message {
                Message::Write(write) => flow.begin(Traffic::Writes, write.data.len() as u64),
                Message::Read(read) => flow.begin(Traffic::Reads, read.length.into()),
                Message::ReadSnapshot(read) => flow.begin_snapshot_read(read.length.into()),
                _ => {}
            }
        }
        self.queued.push(Output::Send(node, message));
    }

    pub(super) fn queued_count(&self) -> usize {
        self.queued.len() + self.to_sync.len()
    }

    /// Takes the queued messages.
    pub(super) fn take(&mut self, outputs: &mut Vec<Output>) {
        let mut to_sync = std::mem::take(&mut self.to_sync);
        to_sync.sort_unstable();
        to_sync.dedup();
        for of_node in to_sync.chunk_by(|one, other| one.0 == other.0) {
            self.push(of_node[0].0, Message::Sync(of_node.iter().map(|(_, replica)| *replica).collect()));
        }
        to_sync.clear();
        self.to_sync = to_sync;
        outputs.append(&mut self.queued);
    }

    /// Takes a volume's grant. Sessions that have had an earlier one get it at once, because their nodes pass it on to
    /// the peers that they pull from.
    pub(super) fn set_grant(&mut self, volume: VolumeId, epoch: Epoch, revision: u64, signed: &[u8]) {
        let issued = (epoch, revision);
        match self.grants.get_mut(&volume) {
            _ if signed.is_empty() => return,
            // A late answer, or a manager that lags, does not name the nodes that have got a copy since.
            Some((known, _)) if *known > issued => return,
            Some((known, bytes)) if *bytes == *signed => return *known = issued,
            _ => {}
        }
        let signed = Bytes::copy_from_slice(signed);
        for node in self.up() {
            if self.links[&node].opened.contains(&volume) {
                self.push(node, Message::Grant(signed.clone()));
            }
        }
        self.grants.insert(volume, (issued, signed));
    }

    pub(super) fn forget_grant(&mut self, volume: VolumeId) {
        self.grants.remove(&volume);
        for link in self.links.values_mut() {
            link.opened.remove(&volume);
        }
    }
}

impl Links for LinkTable {
    fn note_answer(&mut self, answer: TimedAnswer) {
        self.answer = Some(answer);
    }

    fn note_backlog(&mut self) {
        self.has_backlog = true;
    }

    fn send(&mut self, node: NodeId, message: Message) {
        self.push(node, message);
    }

    fn flow(&self, node: NodeId) -> Option<&Flow> {
        Some(&self.links.get(&node)?.network.as_ref()?.flow)
    }

    fn admit(&mut self, node: NodeId, transfer: Transfer) -> bool {
        self.network(node).is_none_or(|network| network.admit(transfer))
    }

    fn send_data(&mut self, node: NodeId, message: Message, now: Moment) {
        let traffic = if matches!(message, Message::Write(_)) { Traffic::Writes } else { Traffic::Reads };
        self.push(node, message);
        if self.flow(node).is_some_and(|flow| flow.wants_probe(traffic)) {
            self.heartbeat(node, Vec::new(), now);
        }
    }

    fn delivered_at(&self, node: NodeId) -> Moment {
        self.links.get(&node).map_or(Moment::ZERO, |link| link.delivered_at)
    }

    fn credit(&self, node: NodeId, extents: u64) -> Credit {
        match self.links.get(&node) {
            Some(link) if link.spent + extents <= link.granted => Credit::Enough,
            Some(link) if link.is_full() => Credit::Full,
            _ => Credit::Later,
        }
    }

    fn spend(&mut self, node: NodeId, extents: u64) {
        if let Some(link) = self.links.get_mut(&node) {
            link.spent += extents;
        }
    }

    fn take_memory(&mut self, segment: SegmentId, bytes: usize) -> bool {
        self.account(segment.volume).take(segment.index as usize, bytes)
    }

    fn sync(&mut self, node: NodeId, replica: ReplicaId) {
        self.to_sync.push((node, replica));
    }

    fn cut(&mut self, node: NodeId, reason: &'static str) {
        if let Some(link) = self.links.get_mut(&node).filter(|link| link.up && link.cut.is_none()) {
            link.cut = Some(reason);
            self.queued.push(Output::Disconnect(node, reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_wire::{HeartbeatReply, ResyncReport, ResyncState};

    const NODE: NodeId = NodeId(1);

    fn report(links: &mut LinkTable, credit: u64, used: u64, full: bool) -> bool {
        links.set_credit(NODE, &Positions { credit, used, full, replicas: Vec::new() })
    }

    #[test]
    fn a_node_that_answers_nothing_is_silent() {
        let is_cut_despite = |message: Message| {
            let mut links = LinkTable::default();
            let start = Moment::from_nanos(0);
            links.session_up(NODE, false, start);
            links.note_message(NODE, &message, start + SILENCE_MAX);
            links.check_silence(NODE, start + 2 * SILENCE_MAX);
            links.links[&NODE].cut.is_some()
        };
        let credit = Positions { credit: 1, used: 0, full: false, replicas: Vec::new() };
        assert!(is_cut_despite(Message::Positions(credit)));
        let (replica, epoch, state) = (ReplicaId(1), Epoch(1), ResyncState::Running);
        let progress = ResyncReport { replica, epoch, done_bytes: 0, total_bytes: 1, state };
        assert!(is_cut_despite(Message::ResyncReport(progress)));
        let answer = HeartbeatReply { stamp: 0, granted: Vec::new(), disk_fault: None };
        assert!(!is_cut_despite(Message::HeartbeatReply(answer)));
    }

    #[test]
    fn an_older_grant_never_replaces_a_newer_one() {
        let mut links = LinkTable::default();
        let mut after = |epoch, revision, signed: &str| {
            links.set_grant(VolumeId(1), Epoch(epoch), revision, signed.as_bytes());
            links.grants[&VolumeId(1)].1.clone()
        };
        assert_eq!(after(1, 36, "two nodes"), "two nodes");
        assert_eq!(after(1, 35, "one node"), "two nodes");
        assert_eq!(after(1, 40, "two nodes"), "two nodes");
        assert_eq!(after(1, 38, "one node"), "two nodes");
        assert_eq!(after(1, 40, "signed anew"), "signed anew");
        assert_eq!(after(2, 41, "next epoch"), "next epoch");
    }

    /// Whatever segment they belong to, writes on their way bring back either credit or the news that there is none.
    #[test]
    fn a_node_is_full_when_nothing_is_on_its_way_to_it() {
        let mut links = LinkTable::default();
        links.session_up(NODE, false, Moment::ZERO);
        assert_eq!(links.credit(NODE, 1), Credit::Later, "it has not reported anything yet");
        assert!(report(&mut links, 3, 0, true));
        assert_eq!(links.credit(NODE, 3), Credit::Enough);
        links.spend(NODE, 3);
        assert_eq!(links.credit(NODE, 1), Credit::Later);
        assert!(!report(&mut links, 3, 2, true));
        assert_eq!(links.credit(NODE, 1), Credit::Later);
        assert!(report(&mut links, 3, 3, true), "waiting writes must be told");
        assert_eq!(links.credit(NODE, 1), Credit::Full);
        assert!(report(&mut links, 5, 3, true));
        assert_eq!((links.credit(NODE, 2), links.credit(NODE, 3)), (Credit::Enough, Credit::Full));
        // The node no longer serves any replica of this gateway, and later serves some again.
        assert!(report(&mut links, 3, 3, false));
        assert_eq!(links.credit(NODE, 1), Credit::Later);
        assert!(report(&mut links, 4, 3, false));
        assert_eq!(links.credit(NODE, 1), Credit::Enough);
    }
}
