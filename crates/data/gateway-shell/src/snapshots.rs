//! The calls to the cluster managers about snapshots: those that clients name, and those that the core reads.

use super::Shell;
use super::volumes::{open_error, patiently};
use quoin_api::v1::LocateRequest;
use quoin_gateway::control::OpenError;
use quoin_gateway::control::OpenErrorKind::Unavailable;
use quoin_gateway::core::SnapshotRef;
use quoin_reader_shell::Found;
use quoin_types::SnapshotName;
use std::rc::Rc;

/// Finds a snapshot for an NBD client. Neither attachments nor publications matter, since they only keep writers apart.
pub(super) async fn find(shell: &Shell, name: SnapshotName<'_>) -> Result<Found, OpenError> {
    patiently(async || {
        // Storage nodes are greeted with the cluster's id, which comes with the first view.
        let cluster = shell.control.borrow().cluster();
        let cluster =
            cluster.ok_or_else(|| OpenError::new(Unavailable, "no cluster manager has answered yet"))?;
        let request = match name {
            SnapshotName::Words(volume, snapshot) => LocateRequest::by_names(volume, snapshot),
            SnapshotName::Ids(volume, snapshot) => LocateRequest::by_ids(cluster, volume, snapshot),
        };
        Found::ask(&shell.managers, request).await.map_err(|status| open_error(&status))
    })
    .await
}

/// Tells the core where a snapshot is now, as soon as the managers say so.
pub(super) fn locate(shell: &Rc<Shell>, of: SnapshotRef) {
    let Some(cluster) = shell.control.borrow().cluster() else { return };
    if !shell.locating.borrow_mut().insert(of) {
        return;
    }
    let shell = shell.clone();
    tokio::task::spawn_local(async move {
        let located = quoin_reader_shell::refresh(&shell.managers, cluster, of).await;
        shell.locating.borrow_mut().remove(&of);
        if let Some(located) = located {
            shell.event(|core, now| core.on_located(of, located, now));
        }
    });
}
