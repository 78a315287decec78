//! C2: a rolled-back disk is never accepted, and a refused disk does not change, so that it stays refused.

use quoin_store::LastStart;
use quoin_types::DiskId;
use std::collections::BTreeSet;

/// Checks a disk that the managers accepted.
pub(crate) fn accepted(disk: DiskId, lost: &BTreeSet<DiskId>) -> Result<(), String> {
    if lost.contains(&disk) {
        return Err(format!("disk {disk} was rolled back, but is accepted"));
    }
    Ok(())
}

/// Checks a rolled-back disk that the managers refused, by its last start as recorded then and now.
pub(crate) fn refused(then: LastStart, now: Option<LastStart>) -> Result<(), String> {
    if now != Some(then) {
        return Err(format!(
            "its disk was refused, but has changed: its last start was {then:?}, and is now {now:?}"
        ));
    }
    Ok(())
}
