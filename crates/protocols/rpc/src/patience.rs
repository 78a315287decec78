//! Decides when a call stops waiting for one manager, and goes to the next as well.

use futures_util::stream::{FuturesUnordered, StreamExt};
use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

/// How long a call may take before its manager is checked, and the pause between checks.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// How long a manager has for its check before the others are checked, and again after one of those has passed.
const HEAD_START: Duration = Duration::from_millis(150);

/// How long a call waits for a manager that has neither answered nor failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Patience {
    /// For so long.
    For(Duration),
    /// [Until it is seen to hang](until_hung). A request that is only slow is not made twice.
    UnlessHung,
}

/// Ends when the `awaited` manager fails a check that one of the `others` passes. If the leader is busy or being
/// elected, all of them are late alike, and asking another would not help.
pub(crate) async fn until_hung<M, F: Future<Output = bool>>(
    awaited: &M,
    others: &[M],
    check: impl Fn(&M) -> F,
) {
    loop {
        sleep(CHECK_EVERY).await;
        let passes = async {
            if !check(awaited).await {
                pending::<()>().await;
            }
        };
        let another_passes = async {
            sleep(HEAD_START).await;
            let mut checks: FuturesUnordered<F> = others.iter().map(&check).collect();
            while let Some(has_passed) = checks.next().await {
                if has_passed {
                    sleep(HEAD_START).await;
                    return true;
                }
            }
            false
        };
        tokio::select! {
            biased;
            () = passes => {}
            is_so = another_passes => if is_so { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    /// Each manager is the milliseconds that its check takes, or `None` if that fails at once.
    async fn is_passed_over(awaited: Option<u64>, others: &[Option<u64>], within: Duration) -> bool {
        let check = |&takes: &Option<u64>| async move {
            sleep(Duration::from_millis(takes.unwrap_or(0))).await;
            takes.is_some()
        };
        timeout(within, until_hung(&awaited, others, check)).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_is_only_passed_over_for_one_that_does_better() {
        let hung = Some(3_600_000);
        assert!(is_passed_over(hung, &[hung, None, Some(20)], Duration::from_millis(600)).await);
        for (awaited, other) in [(Some(20), Some(1)), (Some(2000), Some(1900)), (hung, None), (hung, hung)] {
            assert!(
                !is_passed_over(awaited, &[other], Duration::from_secs(60)).await,
                "{awaited:?}, {other:?}"
            );
        }
    }
}
