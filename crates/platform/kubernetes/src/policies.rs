//! Sets the policies that the chart declares. That happens once, so that the old and the new operators of an upgrade do
//! not undo each other's work. It deletes none, because it cannot tell them from those that people have set.

use crate::Operator;
use crate::metrics::POLICIES;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(2);

/// Returns when all are set.
pub(crate) async fn run(operator: &Operator<'_>) {
    for policy in &operator.duties.policies {
        while let Err(status) = operator.storage.set_policy(policy).await {
            operator.metrics.failed(POLICIES, &format!("set policy {}", policy.name), &status.into());
            tokio::time::sleep(PAUSE).await;
        }
    }
}
