//! Gives back the buffers that a burst of large requests has left behind. Otherwise a process would keep as many as it
//! has ever needed at once.

use quoin_os::landing::Landing;
use std::sync::Arc;
use std::time::Duration;

/// A block is freed after one or two of these without use. Clearing a new one takes well under a millisecond, so even
/// bursts at just that distance lose next to nothing.
const INTERVAL: Duration = Duration::from_secs(5);

/// Never ends.
pub async fn keep_trimmed(pools: [Arc<Landing>; 2]) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        pools.iter().for_each(|pool| pool.trim());
    }
}
