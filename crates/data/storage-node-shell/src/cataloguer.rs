//! Keeps the disk's catalog up to date, without the node's own thread waiting for it.

use quoin_api::v1::{Catalog, ReplicaAssignments};
use quoin_disk::Dir;
use quoin_rpc::sealed;
use quoin_storage_node::catalog;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const NAME: &str = "catalog";
const MAGIC: &[u8; 8] = b"QUOINCAT";
/// How long to wait after the catalog could not be written.
const TRY_AGAIN: Duration = Duration::from_secs(10);

/// Takes the managers' lists. If several come while one is written, only the last of them follows.
pub(super) struct Cataloguer {
    latest: watch::Sender<Catalog>,
    /// The volumes that [need](catalog::needing_catalog) the last catalog that this process has written.
    durable: watch::Receiver<BTreeSet<u64>>,
}

impl Cataloguer {
    /// Must be called within a `LocalSet`.
    pub(super) fn start(dir: Arc<dyn Dir>) -> Self {
        let (latest, mut unwritten) = watch::channel(load(&*dir).unwrap_or_default());
        // The last process may have ended before it had synced what was just read.
        if !catalog::needing_catalog(&latest.borrow()).is_empty() {
            unwritten.mark_changed();
        }
        let (written, durable) = watch::channel(BTreeSet::new());
        tokio::task::spawn_local(write(dir, unwritten, written));
        Self { latest, durable }
    }

    pub(super) fn take(&self, list: &ReplicaAssignments, on_disk: BTreeSet<u64>) {
        self.latest.send_if_modified(|known| catalog::update(known, list, on_disk));
    }

    pub(super) fn latest(&self) -> Catalog {
        self.latest.borrow().clone()
    }

    /// Waits until the sources and keys of all volumes that are known now would survive a loss of power.
    pub(super) async fn until_sources_and_keys_are_durable(&self) {
        let (mut durable, mut awaited) =
            (self.durable.clone(), catalog::needing_catalog(&self.latest.borrow()));
        loop {
            // A volume that is gone again may never be written.
            awaited = &(&awaited & &catalog::needing_catalog(&self.latest.borrow()))
                - &*durable.borrow_and_update();
            if awaited.is_empty() {
                return;
            }
            if durable.changed().await.is_err() {
                // The writer only ends with the node.
                return std::future::pending().await;
            }
        }
    }
}

async fn write(
    dir: Arc<dyn Dir>,
    mut latest: watch::Receiver<Catalog>,
    written: watch::Sender<BTreeSet<u64>>,
) {
    while latest.changed().await.is_ok() {
        let (dir, catalog) = (dir.clone(), latest.borrow_and_update().clone());
        let needing = catalog::needing_catalog(&catalog);
        match tokio::task::spawn_blocking(move || save(&*dir, &catalog)).await {
            Ok(Ok(())) => drop(written.send_replace(needing)),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write the catalog of volumes; trying again");
                tokio::time::sleep(TRY_AGAIN).await;
                latest.mark_changed();
            }
            Err(_) => {}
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
    use quoin_api::v1::{Roster, Source, Volume};
    use quoin_disk::MemDir;

    #[test]
    fn a_saved_catalog_survives_a_loss_of_power() {
        let (dir, catalog) = (MemDir::new(), Catalog { revision: 8, deleted: vec![4], ..Catalog::default() });
        assert_eq!(load(&dir), None);
        save(&dir, &catalog).unwrap();
        (0..16).for_each(|seed| assert_eq!(load(&dir.crash(seed)).as_ref(), Some(&catalog)));
    }

    #[tokio::test]
    async fn a_clone_is_only_reported_once_a_catalog_with_its_source_survives_a_loss_of_power() {
        is_durable_before_its_report(Volume { id: 7, source: Some(Source::default()), ..Volume::default() })
            .await;
    }

    #[tokio::test]
    async fn an_encrypted_volume_is_only_reported_once_a_catalog_with_its_key_does() {
        is_durable_before_its_report(Volume { id: 7, wrapped_key: vec![1], ..Volume::default() }).await;
    }

    async fn is_durable_before_its_report(volume: Volume) {
        let (dir, volumes) = (Arc::new(MemDir::new()), vec![volume]);
        let list = ReplicaAssignments {
            revision: 1,
            roster: Some(Roster::default()),
            volumes,
            ..Default::default()
        };
        let wait = async {
            let cataloguer = Cataloguer::start(dir.clone());
            cataloguer.take(&list, BTreeSet::new());
            cataloguer.until_sources_and_keys_are_durable().await;
            (0..16).for_each(|seed| assert_eq!(load(&dir.crash(seed)).unwrap().volumes, list.volumes));
        };
        tokio::task::LocalSet::new().run_until(wait).await;
    }
}
