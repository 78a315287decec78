//! The target for what a storage node keeps beside its data: the state of a replica, and the file `scrub`.

use crate::source::Source;
use crate::template::{BOOT, CLUSTER, DISK, open};
use bytes::Bytes;
use prost::Message;
use quoin_disk::{Dir, MemDir};
use quoin_replication::Timing;
use quoin_replication::replica::ReplicaMeta;
use quoin_storage_node::inventory;
use quoin_storage_node::node::{CHECKPOINT_INTERVAL, Limits, Node, NodeIdentity, Output, ScrubProgress};
use quoin_store::{Engine, Identity, Opened};
use quoin_types::{EXTENT_BYTES, Moment, NodeId, ReplicaId};
use std::sync::Arc;
use std::time::Duration;

/// The byte of a replica's state that says whether it was released (`docs/internals/disk-format.md`).
const RELEASED: usize = 72;
/// What 256 ranges of a remainder take, and the history that an older version's remainder gets.
const GROWTH_BYTES_MAX: usize = 256 * 8 + 64;

/// Any bytes as both. A node starts from them or refuses, and its scrub then comes to an end.
pub(crate) fn node_state(input: &[u8]) {
    let mut source = Source(input);
    let Some(scrub) = source.slice().map(|bytes| ScrubProgress::decode(bytes).ok()) else { return };
    let stored = &source.0[..source.0.len().min(4096)];
    let Ok(meta) = ReplicaMeta::decode(stored) else { return };
    assert_eq!(meta.released, stored[RELEASED] != 0);
    let again = meta.encode();
    assert!(again.len() <= stored.len() + GROWTH_BYTES_MAX);
    let read = ReplicaMeta::decode(&again).expect("a node can read what it has stored");
    // A remainder may be stored with more extents, or not at all (S5).
    let is_mixed = meta.mixed.is_some();
    assert_eq!(ReplicaMeta { rest: None, ..read }, ReplicaMeta { rest: None, ..meta });
    start(stored, is_mixed, scrub);
}

fn start(meta: &[u8], is_mixed: bool, scrub: Option<ScrubProgress>) {
    let image = MemDir::new();
    let disk = Identity { cluster: CLUSTER, disk: DISK, capacity_bytes: 4 * EXTENT_BYTES };
    Engine::format(&image, &disk).expect("memory can be formatted");
    let mut engine = open(&image).expect("a new disk");
    engine.create_replica(ReplicaId(1), 4 * EXTENT_BYTES, Bytes::copy_from_slice(meta)).expect("it has room");
    engine.commit().expect("it has room");
    let stopped: Arc<dyn Dir> = Arc::new(image.process_crash());
    assert_eq!(inventory::take(&stopped, 0).expect("its state can be read").replicas.len(), 1);

    let identity = NodeIdentity { cluster: CLUSTER, node: NodeId(1), disk: DISK, boot: BOOT };
    let limits = Limits {
        resync_bytes_per_second: None,
        scrub_bytes_per_second: Some(1 << 20),
        scrub_interval: Duration::from_secs(3600),
        checkpoint_interval: CHECKPOINT_INTERVAL,
    };
    let opened = Opened { power_was_lost: true, ..Opened::default() };
    let mut now = Moment::ZERO;
    let mut node = Node::new(identity, engine, &opened, limits, Timing::default(), now).expect("it starts");
    node.resume_scrub(scrub, now, 1 << 40);
    for _ in 0..256 {
        now = now + Duration::from_secs(1);
        node.tick(now).expect("the disk works");
        for output in node.outputs() {
            match output {
                Output::Scrub(job) => node.on_scrubbed(job),
                Output::Read(job) => node.on_read_done(job, now),
                Output::Sync(job) => node.on_synced(job.run(), now),
                Output::Apply(job) => node.on_applied(job.run(), now),
                Output::Checkpoint(job) => node.on_checkpointed(job.run(), now),
                _ => Ok(()),
            }
            .expect("the disk works");
        }
        // The damage of a mixed replica is left to its resync (S2).
        if (is_mixed || node.damaged_extents() == 0) && node.scrub_laps().0 > 0 {
            return;
        }
    }
    panic!("the scrub does not end, or a sound disk counts as damaged");
}
