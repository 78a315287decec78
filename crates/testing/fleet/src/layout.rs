//! What a fleet consists of when it starts.

use quoin_cluster::commands::{Attach, CreateVolume, InitCluster, RegisterNode, ReportReplicas};
use quoin_cluster::{Candidate, Command, State, VolumeSettings, apply};
use quoin_cluster_manager::Survivor;
use quoin_disk::Dir;
use quoin_types::limits::SEGMENT_BYTES_DEFAULT;
use quoin_types::{ClusterId, DiskId, Epoch, GatewayId, HistoryId, InstanceId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The size and speed of a fleet.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// How many storage nodes there are, each on a machine of its own.
    pub nodes: u64,
    /// The nodes are dealt out to so many zones.
    pub zones: u64,
    /// How many gateways there are.
    pub gateways: u64,
    /// How many volumes there are, from `volume-1` on, each with three copies.
    pub volumes: u64,
    /// The first so many are dealt out to the gateways. The others are detached.
    pub attached: u64,
    /// How many segments each volume has.
    pub segments: u64,
    /// The size of a disk.
    pub capacity_bytes: u64,
    /// What one copy of a segment takes of it, unless [`Fleet::set_copy_bytes`](crate::Fleet::set_copy_bytes) says otherwise.
    pub copy_bytes: u64,
    /// How long it takes to fill a new copy.
    pub copy_time: Duration,
    /// The managers' setting.
    pub replace_after: Duration,
    /// Whether watchers put the differences together and compare the result with the whole list.
    pub checks_watches: bool,
}

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// The id of a disk, process or request with this number.
pub(crate) fn id(number: u64) -> [u8; 16] {
    u128::from(number).to_be_bytes()
}

impl Layout {
    /// The first start of a storage node.
    pub(crate) fn node(&self, number: u64) -> RegisterNode {
        RegisterNode {
            cluster_id: CLUSTER,
            name: format!("node-{number}"),
            disk: DiskId(id(number)),
            start_count: 1,
            data_address: format!("node-{number}.invalid:7410"),
            zone: format!("zone-{}", (number - 1) % self.zones + 1),
            capacity_bytes: self.capacity_bytes,
            machine: format!("machine-{number}"),
            version: crate::VERSION.to_owned(),
            ..RegisterNode::default()
        }
    }

    /// Fills the empty directory of the first manager.
    pub fn write(&self, directory: &dyn Dir) {
        let state = self.fill(State::found(CLUSTER, HistoryId(id(1)), BTreeMap::new(), Default::default()));
        Survivor::with_state(directory, state)
            .and_then(|first| first.recover(1, [id(1), id(2)], 0))
            .expect("an empty directory");
    }

    /// The state of three managers of the first release, in format 4.
    pub fn older_state(&self) -> State {
        let (mut state, managers) = (State::default(), crate::network::peers(3));
        apply(&mut state, &Command::InitCluster(InitCluster { cluster_id: CLUSTER, managers }))
            .expect("a new cluster");
        self.fill(state)
    }

    /// The commands are applied without raft, which is faster.
    fn fill(&self, mut state: State) -> State {
        for number in 1..=self.nodes {
            let mut node = self.node(number);
            if state.format() == quoin_cluster::Format::V4 {
                node.machine.clear();
            }
            apply(&mut state, &Command::RegisterNode(node)).expect("a new node");
        }
        for number in 1..=self.volumes {
            let create = self.create(&state, number);
            apply(&mut state, &create).expect("enough nodes");
        }
        for node in (1..=self.nodes).map(NodeId) {
            let created = state.replicas_on(node).map(|(.., replica)| replica.id).collect();
            apply(
                &mut state,
                &Command::ReportReplicas(ReportReplicas {
                    node,
                    disk: DiskId(id(node.0)),
                    created,
                    dropped: Vec::new(),
                }),
            )
            .expect("a known node");
        }
        for (number, at) in (1..=self.attached).zip((1..=self.gateways).cycle()) {
            let (volume, gateway) = (format!("volume-{number}"), GatewayId(format!("gateway-{at}")));
            apply(
                &mut state,
                &Command::Attach(Attach {
                    volume,
                    gateway,
                    instance: InstanceId(id(at)),
                    expected_epoch: Epoch::ZERO,
                    knows_sources: false,
                }),
            )
            .expect("a ready volume");
        }
        state
    }

    fn used_bytes(&self, state: &State, node: NodeId) -> u64 {
        self.capacity_bytes.min(state.replica_count_on(node) as u64 * self.copy_bytes)
    }

    fn create(&self, state: &State, number: u64) -> Command {
        let candidate = |node: &NodeId| Candidate {
            node: *node,
            free_bytes: self.capacity_bytes - self.used_bytes(state, *node),
            replicas_max: None,
        };
        Command::CreateVolume(CreateVolume {
            name: format!("volume-{number}"),
            size_bytes: self.segments * SEGMENT_BYTES_DEFAULT,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            candidates: state.nodes().keys().map(candidate).collect(),
            settings: VolumeSettings::with_replicas(3),
            ..Default::default()
        })
    }
}
