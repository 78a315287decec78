//! A slow, hung or silent copy does not delay clients: as long as the others are healthy, requests are answered within
//! a bound that does not depend on how long that copy stays away. Checked in scenarios where faults strike one storage
//! node only.
//!
//! If the link to one of two copies is cut, clients wait until the gateway has noticed, and little longer (rule C3).
//! If it is cut again before their requests can have been answered, those wait for both cuts. A rollback adds a little.
//! A restore has no bound, but only for requests that may need its backup.
//!
//! Without faults, no request waits for more than a second while its guest migrates (rule T2).
//!
//! If all disks are slower than the clients, every request waits a little, none for long, and no copy is disconnected.

use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::setup::{CLONE_CLIENTS_MAX, Setup};
use crate::world::World;
use quoin_types::{EXTENT_BYTES, NodeId, quorum};

/// The longest time that a healthy disk takes for one job, in multiples of its latency: see `queue_job`.
const SLOWEST_SYNC: u64 = 4 * 20;

/// A gateway ends a session after 3 s of silence. The rest is for its report and the managers' decision.
const CUT_PAUSE_MAX: Nanos = 4 * SECOND;

/// F7: a rollback admits no client until the leases of the last gateway have ended.
const ROLLBACK_PAUSE_MAX: Nanos = 2 * SECOND;

/// How much longer a client may wait, after so many further cuts and rollbacks.
pub(crate) fn allowance(cuts: usize, rollbacks: usize) -> Nanos {
    cuts as u64 * CUT_PAUSE_MAX + rollbacks as u64 * ROLLBACK_PAUSE_MAX
}

/// The longest that a client may have to wait, whatever happens to one storage node.
pub(crate) fn bound(setup: &Setup) -> Nanos {
    if setup.only_migrates {
        return SECOND;
    }
    usual(setup) + if setup.only_cuts_a_link { CUT_PAUSE_MAX } else { 0 }
}

/// The same while no link is cut.
pub(crate) fn usual(setup: &Setup) -> Nanos {
    let (_, delay) = setup.delay;
    let disk = SLOWEST_SYNC * setup.disk_latency;
    let hedge = setup.timing.hedge_max.as_nanos() as Nanos;
    // A write to part of a block first reads the block, and that read may wait for another write. That makes three
    // round trips, each with the slowest healthy disk, and two hedged reads.
    3 * (2 * delay + disk + held_back(setup)) + 2 * hedge + 50 * MILLISECOND + behind_fills(setup)
}

/// How long a slow disk may delay a write: with so few clients, a storage node holds it back for 100 ms at most. It may
/// also wait for two syncs, each behind a few writes of a checkpoint.
fn held_back(setup: &Setup) -> Nanos {
    let sync = |rate| (1 + WRITES_AHEAD) * SECOND / rate;
    setup.disk_writes_per_second.map_or(0, |rate| 100 * MILLISECOND + 2 * sync(rate))
}

/// W2: each open request of a clone may fill an extent first. If those do not fit into the volume's share of the gateway's
/// memory together, they take turns, and each turn ends with a sync.
fn behind_fills(setup: &Setup) -> Nanos {
    let Some(rate) = setup.disk_writes_per_second.filter(|_| setup.has_sources) else { return 0 };
    let in_a_turn = (setup.retained_bytes_max as u64 / 2).div_ceil(EXTENT_BYTES);
    CLONE_CLIENTS_MAX * setup.depth as u64 / in_a_turn * (1 + WRITES_AHEAD) * SECOND / rate
}

/// How many writes of a checkpoint are on their way to the disk when a sync begins.
pub(crate) const WRITES_AHEAD: u64 = 4;

/// Checks that a majority of the storage nodes kept answering while their slow disks worked. A copy that lags behind the
/// majority is sent much more than a journal of this size can take, and then has to wait.
pub(crate) fn nodes_kept_answering(world: &World) -> Result<(), String> {
    let waited = |node: &&crate::world::NodeProcess| {
        let statistics = node.node.as_ref().map(|node| node.engine().statistics());
        statistics.is_some_and(|statistics| statistics.journal_full + statistics.overlay_full > 0)
    };
    let waited = world.nodes.iter().filter(waited).count();
    if world.setup.disk_writes_per_second.is_none() || waited < quorum::majority(world.setup.replicas) {
        return Ok(());
    }
    Err(format!("{waited} storage nodes waited for their slow disks and answered nobody meanwhile"))
}

/// Whether a gateway may have a reason to end its session with a node or a mover.
pub(crate) fn may_be_disconnected(world: &World, id: NodeId) -> bool {
    let is_overloaded = world.setup.disk_writes_per_second.is_some()
        || (world.setup.link_bytes_per_second.is_some() && !world.has_slow_link);
    !is_overloaded || id.is_mover() || (world.healed && world.setup.tests_promises)
}

/// Checks how long a client waited for an answer.
pub(crate) fn answered(setup: &Setup, waited: Nanos, allowance: Nanos) -> Result<(), String> {
    let bound = bound(setup) + allowance;
    if !is_bounded(setup) || waited <= bound {
        return Ok(());
    }
    Err(format!("a client waited for {waited} ns, and at most {bound} ns are allowed"))
}

fn is_bounded(setup: &Setup) -> bool {
    setup.troubles_one
        || setup.only_cuts_a_link
        || setup.only_migrates
        || setup.disk_writes_per_second.is_some()
}

/// When a client stops waiting. If that were before the bound, nobody would know whether its request has kept it.
pub(crate) fn patience(setup: &Setup, allowance: Nanos) -> Nanos {
    setup.client_timeout.max(if is_bounded(setup) { bound(setup) + allowance } else { 0 })
}
