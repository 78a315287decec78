//! A storage node with an empty disk, and the managers' list for it.

mod assignments;
pub(crate) mod cache;
pub(crate) mod messages;
pub(crate) mod rig;

pub(crate) use assignments::assignment;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_replication::Timing;
use quoin_storage_node::node::{Limits, Node, NodeIdentity};
use quoin_store::{Engine, Identity, Options};
use quoin_types::{BootId, ClusterId, DiskId, EXTENT_BYTES, Moment, NodeId, StartMark};
use std::sync::Arc;
use std::time::Duration;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// No work in the background, and no limit for resyncs.
pub(crate) const OFF: Limits = Limits {
    resync_bytes_per_second: None,
    scrub_bytes_per_second: None,
    scrub_interval: Duration::ZERO,
    checkpoint_interval: quoin_storage_node::node::CHECKPOINT_INTERVAL,
};

/// A node whose disk has room for this many extents, without background work.
pub(crate) fn node(extents: u64) -> Node {
    node_with(extents, 0)
}

/// The same, with a reserve of this many extents.
pub(crate) fn node_with(extents: u64, reserve: u64) -> Node {
    let options =
        Options { journal_file_bytes: 64 << 10, journal_files: 4, reserve_bytes: reserve * EXTENT_BYTES };
    node_on(Arc::new(MemDir::new()), extents, options, OFF, Moment::ZERO)
}

/// A directory whose two checkpoints get no room for deferred entries. So every applied entry of a [`Rig`] is in its map,
/// where it can rot or leave the cache.
pub(crate) fn without_deferring(dir: MemDir) -> FaultyDir {
    let dir = FaultyDir::new(dir);
    let (operation, name_prefix) = (Operation::Allocate, "checkpoint.".to_owned());
    dir.inject(Fault { operation, name_prefix, after: 2, times: u64::MAX, effect: Effect::NoSpace });
    dir
}

/// A node on an empty directory.
pub(crate) fn node_on(
    dir: Arc<dyn Dir>,
    extents: u64,
    options: Options,
    limits: Limits,
    now: Moment,
) -> Node {
    let identity =
        Identity { cluster: CLUSTER, disk: DiskId([1; 16]), capacity_bytes: extents * EXTENT_BYTES };
    Engine::format(dir.as_ref(), &identity).unwrap();
    start_on(dir, options, limits, now)
}

/// A node on a formatted disk.
pub(crate) fn start_on(dir: Arc<dyn Dir>, options: Options, limits: Limits, now: Moment) -> Node {
    let boot = BootId([1; 16]);
    let (engine, opened) =
        Engine::look_at(dir, None).unwrap().open(boot, options, StartMark::default()).unwrap();
    let disk = engine.identity().disk;
    let identity = NodeIdentity { cluster: CLUSTER, node: NodeId(1), disk, boot };
    Node::new(identity, engine, &opened, limits, Timing::default(), now).unwrap()
}
