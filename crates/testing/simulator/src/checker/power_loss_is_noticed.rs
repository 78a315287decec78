//! A storage node that has lost power knows it at its next start, even if it sees only a new mount (A2). Otherwise data is
//! lost too, but only if most copies miss the same failure, which chance hardly ever brings.

use quoin_store::{Engine, Opened};
use quoin_types::DiskId;

/// `cut_off` is the disk that the node was using when it lost power. A wiped disk has another id.
pub(crate) fn check(cut_off: Option<DiskId>, engine: &Engine, opened: &Opened) -> Result<(), String> {
    let disk = engine.identity().disk;
    if cut_off == Some(disk) && !opened.power_was_lost {
        return Err(format!("disk {disk} has lost power, but its next start does not notice"));
    }
    Ok(())
}
