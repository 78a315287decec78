//! Waits for a condition that no event announces.

use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Checks `is_done` every `interval`, for at most `limit`. Returns whether it came true in time.
pub async fn until(limit: Duration, interval: Duration, is_done: impl Fn() -> bool) -> bool {
    let done = async {
        while !is_done() {
            sleep(interval).await;
        }
    };
    timeout(limit, done).await.is_ok()
}
