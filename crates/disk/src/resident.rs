//! Asks the kernel whether a part of a mapped file is in the page cache (`mincore`).

use memmap2::MmapRaw;
use std::ops::Range;

/// How many pages one call asks about.
const PAGES_AT_ONCE: usize = 64;

/// Whether all pages of the range are cached, as far as the map has them. `true` if the kernel does not say.
pub(crate) fn is_resident(map: &MmapRaw, range: Range<u64>) -> bool {
    // SAFETY: `sysconf` has no preconditions.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let (start, end) = (range.start as usize / page * page, map.len().min(range.end as usize));
    (start..end).step_by(PAGES_AT_ONCE * page).all(|at| {
        let (length, mut states) = ((end - at).min(PAGES_AT_ONCE * page), [0; PAGES_AT_ONCE]);
        // SAFETY: `at` lies within the mapping, and `states` has a byte for each page of `length`. The call writes
        // nothing else.
        let failed =
            unsafe { libc::mincore(map.as_mut_ptr().add(at).cast(), length, states.as_mut_ptr()) } != 0;
        failed || states[..length.div_ceil(page)].iter().all(|state| state & 1 == 1)
    })
}
