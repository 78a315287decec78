//! Deletes the snapshots that rollbacks and standbys have left on the volumes of deleted claims. Kubernetes did not make
//! them, so nobody else would, and they would keep a claim's data for good.
//!
//! One that is imported as a VolumeSnapshot stays. Only the API server knows that, so the managers cannot do this. The
//! others get some time, in which they can still be imported. A new operator starts counting again.

use crate::metrics::LEFTOVERS;
use crate::{Error, Operator, Result};
use kube::api::ListParams;
use quoin_api::v1::{Snapshot, Volume};
use quoin_cluster::is_leftover;
use quoin_csi::{DELETED_LABEL, SnapshotHandle, VolumeHandle};
use quoin_types::SnapshotId;
use std::collections::BTreeMap;

/// How many pauses between looks make up the time for which a leftover is kept.
const PAUSES: u32 = 24;
const PAGE_CONTENTS: u32 = 200;

struct Leftover {
    /// The name of a retained volume has its id, and it gets no new snapshots. So these two never mean another one.
    volume: String,
    name: String,
    /// For how many pauses nobody has wanted it.
    pauses: u32,
}

/// By their handles.
type Leftovers = BTreeMap<String, Leftover>;

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    let mut known = Leftovers::new();
    loop {
        // The pause comes first, because the managers of a new cluster start after the operator.
        tokio::time::sleep(operator.duties.keep_leftovers_for / PAUSES).await;
        if let Err(error) = look(operator, &mut known).await {
            operator.metrics.failed(LEFTOVERS, "clean up after deleted claims", &error);
        }
    }
}

async fn look(operator: &Operator<'_>, known: &mut Leftovers) -> Result<()> {
    let mut found = Leftovers::new();
    for volume in operator.storage.retained_volumes().await? {
        for snapshot in volume.snapshots.iter().filter(|snapshot| may_go(&volume, snapshot)) {
            let handle =
                SnapshotHandle { volume: volume.reference().into(), snapshot: SnapshotId(snapshot.id) };
            let handle = handle.to_string();
            let pauses = known.get(&handle).map_or(0, |before| before.pauses + 1);
            found.insert(
                handle,
                Leftover { volume: volume.name.clone(), name: snapshot.name.clone(), pauses },
            );
        }
    }
    spare_imported(operator, &mut found).await?;
    *known = found;
    for Leftover { volume, name, .. } in known.values().filter(|one| one.pauses >= PAUSES) {
        operator.storage.delete_snapshot(volume, name).await?;
        tracing::info!("deleted snapshot {volume}@{name}: its claim is gone, and nobody has imported it");
    }
    Ok(())
}

/// Without the label, it may have been a person who deleted the volume and chose to keep its snapshots. The recorded
/// reclaim policy cannot tell, because it may have been changed since.
fn may_go(volume: &Volume, snapshot: &Snapshot) -> bool {
    volume.retained
        && is_leftover(&snapshot.name)
        && snapshot.holds.is_empty()
        && volume.labels.get(DELETED_LABEL) == Some(&VolumeHandle::from(volume.reference()).to_string())
}

/// Takes out those that a VolumeSnapshotContent names. This does not accept a stale list from the server's cache.
async fn spare_imported(operator: &Operator<'_>, found: &mut Leftovers) -> Result<()> {
    let contents = operator.kubernetes.snapshot_contents();
    let mut params = ListParams::default().limit(PAGE_CONTENTS);
    while !found.is_empty() {
        let page = match operator.kubernetes.retry(async || contents.list(&params).await).await {
            // The cluster has no API for snapshots.
            Err(Error::Refused(status)) if status.code == 404 && params.continue_token.is_none() => break,
            page => page?,
        };
        for content in &page.items {
            if let Some(handle) = content.data["spec"]["source"]["snapshotHandle"].as_str() {
                found.remove(handle);
            }
        }
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => break,
        }
    }
    Ok(())
}
