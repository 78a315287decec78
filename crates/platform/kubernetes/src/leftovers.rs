//! Finds the snapshots that rollbacks and standbys have left on the volumes of deleted claims. Kubernetes did not make
//! them, so it never deletes them, and they keep a claim's data. They are reported, or deleted if a setting asks for that.
//! The snapshot from which a deleted claim can return is always deleted in the end.
//!
//! One that is imported as a VolumeSnapshot does not count. Only the API server knows that, so the managers cannot do
//! this. Before a deletion there is some time in which it can still be imported. A new operator starts counting again.
//! The same look keeps the holds on [imported snapshots](quoin_csi::imports) up to date.

use crate::api::{EVENT_CHARS_MAX, Reason};
use crate::metrics::LEFTOVERS;
use crate::{Error, Operator, Result};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::ListParams;
use quoin_api::v1::{Snapshot, Volume};
use quoin_cluster::is_leftover;
use quoin_csi::imports::{could_expire, import_hold, is_imported};
use quoin_csi::returning::{RETURNS_LABEL, is_deletion_snapshot};
use quoin_csi::{DELETED_LABEL, DRIVER, SnapshotHandle, VolumeHandle};
use quoin_types::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many pauses between looks make up the time for which a leftover is kept.
const PAUSES: u32 = 24;
const FIRST_LOOK_AFTER: Duration = Duration::from_secs(5 * 60);
const PAGE_CONTENTS: u32 = 200;

struct Leftover {
    /// The name of a retained volume has its id, and it gets no new snapshots. So these two never mean another one.
    volume: String,
    name: String,
    /// For how many pauses nobody has wanted it.
    pauses: u32,
}

impl Leftover {
    fn command(&self) -> String {
        format!("`quoin snapshot delete {}@{}`", self.volume, self.name)
    }
}

/// By their handles.
type Leftovers = BTreeMap<String, Leftover>;

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    let mut known = Leftovers::new();
    let pause = operator.duties.keep_leftovers_for / PAUSES;
    // The managers of a new cluster start after the operator.
    tokio::time::sleep(pause.min(FIRST_LOOK_AFTER)).await;
    loop {
        if let Err(error) = look(operator, &mut known).await {
            operator.metrics.failed(LEFTOVERS, "look after the snapshots of deleted claims", &error);
        }
        tokio::time::sleep(pause).await;
    }
}

async fn look(operator: &Operator<'_>, known: &mut Leftovers) -> Result<()> {
    let mut found = Leftovers::new();
    // An import has its content before its hold, so the contents must be listed last.
    let volumes = operator.storage.volumes_with_snapshots().await?;
    let mut holds = Vec::new();
    for volume in &volumes {
        for snapshot in &volume.snapshots {
            let handle =
                SnapshotHandle { volume: volume.reference().into(), snapshot: SnapshotId(snapshot.id) };
            if is_imported(snapshot) || could_expire(snapshot) {
                holds.push((handle, is_imported(snapshot)));
            } else if may_go(volume, snapshot) {
                let handle = handle.to_string();
                let pauses = known.get(&handle).map_or(0, |before| before.pauses + 1);
                let leftover = Leftover { volume: volume.name.clone(), name: snapshot.name.clone(), pauses };
                found.insert(handle, leftover);
            }
        }
    }
    if !found.is_empty() || !holds.is_empty() {
        let imported = imported(operator).await?;
        found.retain(|handle, _| !imported.contains(handle));
        for (handle, is_held) in holds {
            if is_held != imported.contains(&handle.to_string()) {
                operator.storage.hold_snapshot(import_hold(handle, is_held)).await?;
            }
        }
    }
    *known = found;
    let unplanned = Vec::from_iter(known.values().filter(|one| is_leftover(&one.name)));
    operator.metrics.leftovers.set(unplanned.len() as i64);
    let deletes_all = operator.duties.delete_leftovers;
    if !deletes_all {
        report(operator, &unplanned).await;
    }
    let is_due = |one: &&Leftover| one.pauses >= PAUSES && (deletes_all || is_deletion_snapshot(&one.name));
    for Leftover { volume, name, .. } in known.values().filter(is_due) {
        operator.storage.delete_snapshot(volume, name).await?;
        tracing::info!("deleted snapshot {volume}@{name}: its claim is gone, and nobody has imported it");
    }
    Ok(())
}

/// Their claims and perhaps their namespaces are gone, so the event is about the driver.
async fn report(operator: &Operator<'_>, all: &[&Leftover]) {
    for new in all.iter().filter(|one| one.pauses == 0) {
        tracing::warn!(
            "a deleted claim has left a snapshot, which keeps its data; {} deletes it",
            new.command()
        );
    }
    if !all.is_empty() {
        let [kind, api_version, uid, name] =
            ["CSIDriver", "storage.k8s.io/v1", DRIVER, DRIVER].map(|text| Some(text.to_owned()));
        let driver = ObjectReference { kind, api_version, uid, name, ..Default::default() };
        operator.kubernetes.event(driver, Reason::Warning("LeftoverSnapshots"), &summary(all)).await;
    }
}

/// It has only whole commands, because one that was cut short could name another snapshot.
fn summary(all: &[&Leftover]) -> String {
    const MORE: &str = "; the operator's log has the others";
    let count = if all.len() == 1 { "1 snapshot".to_owned() } else { format!("{} snapshots", all.len()) };
    let mut text = format!(
        "Deleted claims have left {count} from rollbacks or standbys. To free the space, set the chart's \
         snapshots.deleteLeftovers, or run"
    );
    for command in all.iter().map(|one| one.command()) {
        if text.len() + " ".len() + command.len() + MORE.len() > EVENT_CHARS_MAX {
            return text + MORE;
        }
        text = format!("{text} {command}");
    }
    text
}

/// Without the label, it may have been a person who deleted the volume and chose to keep its snapshots. The recorded
/// reclaim policy cannot tell, because it may have been changed since.
fn may_go(volume: &Volume, snapshot: &Snapshot) -> bool {
    let is_for_return = is_deletion_snapshot(&snapshot.name) && volume.labels.contains_key(RETURNS_LABEL);
    volume.retained
        && (is_leftover(&snapshot.name) || is_for_return)
        && snapshot.holds.is_empty()
        && volume.labels.get(DELETED_LABEL) == Some(&VolumeHandle::from(volume.reference()).to_string())
}

/// The handles that VolumeSnapshotContents name. This does not accept a stale list from the server's cache.
async fn imported(operator: &Operator<'_>) -> Result<BTreeSet<String>> {
    let contents = operator.kubernetes.snapshot_contents();
    let mut params = ListParams::default().limit(PAGE_CONTENTS);
    let mut handles = BTreeSet::new();
    loop {
        let page = match operator.kubernetes.retry(async || contents.list(&params).await).await {
            // The cluster has no API for snapshots.
            Err(Error::Refused(status)) if status.code == 404 && params.continue_token.is_none() => break,
            page => page?,
        };
        let named = page.items.iter().filter_map(|one| one.data["spec"]["source"]["snapshotHandle"].as_str());
        handles.extend(named.map(str::to_owned));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => break,
        }
    }
    Ok(handles)
}
