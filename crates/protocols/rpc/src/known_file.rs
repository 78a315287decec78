//! The file `managers`, in which a storage node or gateway keeps what it knows about them.

use crate::known::Known;
use crate::sealed;
use quoin_api::v1::KnownManagers;
use quoin_disk::Dir;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const NAME: &str = "managers";
const MAGIC: &[u8; 8] = b"QUOINMGR";
/// How long to wait after the file could not be written.
const TRY_AGAIN: Duration = Duration::from_secs(2);

/// Reads a directory's file. Without a readable one, nothing is known.
pub fn load(dir: &dyn Dir) -> KnownManagers {
    sealed::load(dir, NAME, MAGIC).unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(%error, "cannot read the file `managers`; its contents are learned again");
        }
        KnownManagers::default()
    })
}

/// Reads another process's file. Unlike [`load`], this needs no right to write it.
pub fn peek(dir: &Path) -> Option<KnownManagers> {
    sealed::decode(MAGIC, &std::fs::read(dir.join(NAME)).ok()?).ok()
}

/// Writes all news to the file, and then to `saved`.
pub(crate) async fn keep(
    dir: Arc<dyn Dir>,
    mut known: watch::Receiver<Known>,
    saved: watch::Sender<KnownManagers>,
) {
    let mut has_warned = false;
    while known.changed().await.is_ok() {
        let (dir, message) = (dir.clone(), known.borrow_and_update().message().clone());
        let save = move || sealed::save(&*dir, NAME, MAGIC, &message).map(|()| message);
        match tokio::task::spawn_blocking(save).await.unwrap_or_else(|ended| Err(ended.into())) {
            Ok(message) => {
                saved.send_replace(message);
                has_warned = false;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "cannot write the file `managers`; trying again");
                }
                tokio::time::sleep(TRY_AGAIN).await;
                known.mark_changed();
            }
        }
    }
}
