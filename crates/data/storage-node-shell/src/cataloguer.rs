//! Keeps the disk's catalog up to date, without the node's own thread waiting for it.

use quoin_api::v1::{Catalog, ReplicaAssignments};
use quoin_disk::Dir;
use quoin_rpc::sealed;
use quoin_storage_node::catalog;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const NAME: &str = "catalog";
const MAGIC: &[u8; 8] = b"QUOINCAT";
/// How long to wait after the catalog could not be written.
const TRY_AGAIN: Duration = Duration::from_secs(10);

/// Takes the managers' lists. If several come while one is written, only the last of them follows.
pub(super) struct Cataloguer(watch::Sender<Catalog>);

impl Cataloguer {
    /// Must be called within a `LocalSet`.
    pub(super) fn start(dir: Arc<dyn Dir>) -> Self {
        let (sender, latest) = watch::channel(load(&*dir).unwrap_or_default());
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
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&*dir, &catalog)).await {
            tracing::warn!(%error, "cannot write the catalog of volumes; trying again");
            tokio::time::sleep(TRY_AGAIN).await;
            latest.mark_changed();
        }
    }
}

/// Reads a disk's catalog; `None` if it has none, or it cannot be read.
pub(super) fn load(dir: &dyn Dir) -> Option<Catalog> {
    sealed::load(dir, NAME, MAGIC).ok()
}

/// Replaces a disk's catalog durably.
/// After an error, the disk has the former catalog or this one.
fn save(dir: &dyn Dir, catalog: &Catalog) -> io::Result<()> {
    sealed::save(dir, NAME, MAGIC, catalog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_disk::MemDir;

    #[test]
    fn a_saved_catalog_survives_a_loss_of_power() {
        let (dir, catalog) = (MemDir::new(), Catalog { revision: 8, deleted: vec![4], ..Catalog::default() });
        assert_eq!(load(&dir), None);
        save(&dir, &catalog).unwrap();
        (0..16).for_each(|seed| assert_eq!(load(&dir.crash(seed)).as_ref(), Some(&catalog)));
    }
}
