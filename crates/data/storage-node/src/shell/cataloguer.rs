//! Keeps the disk's catalog up to date, without the node's own thread waiting for it.

use crate::catalog;
use quoin_api::v1::{Catalog, ReplicaAssignments};
use quoin_disk::Dir;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long to wait after the catalog could not be written.
const TRY_AGAIN: Duration = Duration::from_secs(10);

/// Takes the managers' lists. If several come while one is written, only the last of them follows.
pub(super) struct Cataloguer(watch::Sender<Catalog>);

impl Cataloguer {
    /// Must be called within a `LocalSet`.
    pub(super) fn start(dir: Arc<dyn Dir>) -> Self {
        let (sender, latest) = watch::channel(catalog::load(&*dir).unwrap_or_default());
        tokio::task::spawn_local(write(dir, latest));
        Self(sender)
    }

    pub(super) fn take(&self, list: &ReplicaAssignments) {
        self.0.send_if_modified(|known| catalog::update(known, list));
    }
}

async fn write(dir: Arc<dyn Dir>, mut latest: watch::Receiver<Catalog>) {
    while latest.changed().await.is_ok() {
        let (dir, catalog) = (dir.clone(), latest.borrow_and_update().clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || catalog::save(&*dir, &catalog)).await {
            tracing::warn!(%error, "cannot write the catalog of volumes; trying again");
            tokio::time::sleep(TRY_AGAIN).await;
            latest.mark_changed();
        }
    }
}
