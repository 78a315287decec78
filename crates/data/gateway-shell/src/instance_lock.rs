//! The lock that proves earlier processes of this gateway gone (rule R2).
//!
//! The running process locks the file `gateway.lock` in the gateway's directory, which is on the machine's own disk.
//! The file lists the instances that held the lock before. Whoever holds it knows that they have all exited, so their
//! leases are void and the gateway's name is free. This only covers the current boot of the kernel: in a copy of the
//! directory on another machine, the file could list processes that are still alive. After a restart of the machine,
//! nobody needs the proof.

use super::RunError;
use quoin_disk::LockedFile;
use quoin_types::{BootId, InstanceId};
use std::path::Path;

/// How many earlier instances are remembered.
const REMEMBERED: usize = 64;

const NAME: &str = "gateway.lock";

/// Whether a gateway has ever run in this directory.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Takes the lock, and adds this instance to the list. Returns the lock, and the instances that are proven gone.
pub(super) fn take(dir: &Path, instance: InstanceId) -> Result<(LockedFile, Vec<InstanceId>), RunError> {
    std::fs::create_dir_all(dir).map_err(RunError::io(format!("cannot create {}", dir.display())))?;
    let path = dir.join(NAME);
    let mut lock = quoin_disk::lock_file(&path)
        .map_err(RunError::io(format!("{} is held by another gateway process", path.display())))?;
    let text = lock.read().map_err(RunError::io(format!("cannot read {}", path.display())))?;
    // If the boot is unknown, use an id that no line can have, so that nothing is proven.
    let boot = quoin_os::clock::boot_id().unwrap_or(BootId(instance.0));
    let gone = of_boot(&String::from_utf8_lossy(&text), boot);
    let skip = gone.len().saturating_sub(REMEMBERED - 1);
    let remembered = gone.iter().skip(skip).chain([&instance]);
    let lines: Vec<String> = remembered.map(|instance| format!("{instance} {boot}\n")).collect();
    lock.write(lines.concat().as_bytes())
        .map_err(RunError::io(format!("cannot write {}", path.display())))?;
    Ok((lock, gone))
}

/// The instances of this boot in a lock file. Lines of older versions do not name the boot, and are ignored.
fn of_boot(text: &str, boot: BootId) -> Vec<InstanceId> {
    let instance = |line: &str| {
        let (instance, of) = line.trim().split_once(' ')?;
        (of.parse() == Ok(boot)).then(|| instance.parse().ok())?
    };
    text.lines().filter_map(instance).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processes_of_this_boot_are_proven_gone() {
        let (here, elsewhere) = (BootId([1; 16]), BootId([2; 16]));
        let [first, second, third] = [3, 4, 5].map(|number| InstanceId([number; 16]));
        let text = format!("{first}\n{second} {elsewhere}\n{third} {here}\nnonsense\n");
        assert_eq!(of_boot(&text, here), [third]);
    }
}
