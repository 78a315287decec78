//! How many open files this process may have, how much memory, and whether it may dump core.

use crate::control_groups::ControlGroups;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The kernel's usual ceiling, which is more than any role uses. With a higher limit, some of the programs that roles
/// start take minutes to close every possible descriptor.
const OPEN_FILES_WANTED: u64 = 1 << 20;

/// Raises the soft limit on open files towards the hard one. If that fails, the process works within the one it has.
pub fn raise_open_files_max() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(OPEN_FILES_WANTED);
    if limit.current.is_some_and(|current| current < wanted) {
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
    }
}

/// Keeps this process and its children from dumping core, which would put the keys in their memory on a disk.
pub fn forbid_core_dumps() {
    // Lowering a limit needs no privilege.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
}

/// How many files and sockets may be open at once.
pub fn open_files_max() -> usize {
    to_usize(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

/// The machine's memory, or the limit of the process's control group if that is less.
pub fn memory_bytes() -> usize {
    let machine = rustix::system::sysinfo();
    let machine = to_usize(machine.totalram).saturating_mul(to_usize(machine.mem_unit));
    machine.min(ControlGroups::own().memory_bytes().map_or(usize::MAX, to_usize))
}

fn to_usize(number: impl TryInto<usize>) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}
