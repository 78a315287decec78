//! Tells the kernel that it needs this process to write dirty pages back (`PR_SET_IO_FLUSHER` in prctl(2)).
//!
//! When the page cache is full of a volume's dirty pages, the kernel makes every writer wait, including the storage node
//! that alone can clean them. A flusher only waits for its own disk, and never for write-back when it allocates memory.

use rustix::process::configure_io_flusher_behavior;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use std::io;

/// Makes this thread a flusher, and all threads and programs that it starts from now on.
///
/// # Errors
/// It lacks `CAP_SYS_RESOURCE`, or Linux is older than 5.6.
pub fn become_one() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    // A capability that comes from the program's file may be permitted without being in effect.
    if (sets.permitted - sets.effective).contains(CapabilitySet::SYS_RESOURCE) {
        sets.effective |= CapabilitySet::SYS_RESOURCE;
        set_capabilities(None, sets)?;
    }
    Ok(configure_io_flusher_behavior(true)?)
}

/// Gives up the capability that [`become_one`] needs. Each thread has its own, so call this before there are others.
///
/// # Errors
/// Those of capset(2).
pub fn drop_capability() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    if !(sets.permitted | sets.inheritable).contains(CapabilitySet::SYS_RESOURCE) {
        return Ok(());
    }
    // The kernel then removes it from the ambient set, too.
    for set in [&mut sets.effective, &mut sets.permitted, &mut sets.inheritable] {
        set.remove(CapabilitySet::SYS_RESOURCE);
    }
    Ok(set_capabilities(None, sets)?)
}

/// Whether this thread is a flusher. Asking with prctl(2) would need the capability.
pub(crate) fn is_one() -> bool {
    const PF_MEMALLOC_NOIO: u64 = 0x0008_0000;
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
    // The flags are the seventh field after the name, which may contain anything.
    let flags =
        stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(6)?.parse::<u64>().ok());
    flags.is_some_and(|flags| flags & PF_MEMALLOC_NOIO != 0)
}
