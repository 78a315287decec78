//! Asks the kernel whether a part of a mapped file is in the page cache (`mincore`).

use memmap2::MmapRaw;
use quoin_types::Moment;
use std::ops::Range;
use std::time::Duration;

/// How many pages one call asks about.
const PAGES_AT_ONCE: usize = 64;
/// For how long a page that was found is taken to stay. Asking for every request would add 4 % to its cost, and the
/// kernel rarely evicts what was just used.
const TRUSTED_FOR: Duration = Duration::from_secs(1);

/// The pages of one map that were recently found in the cache.
#[derive(Default)]
pub(crate) struct Resident {
    since: Moment,
    /// A bit for each page.
    found: Vec<u64>,
}

impl Resident {
    /// Whether all pages of the range are cached, as far as the map has them. `true` if the kernel does not say.
    pub(crate) fn has(&mut self, map: &MmapRaw, range: Range<u64>, now: Moment) -> bool {
        if now.since(self.since) >= TRUSTED_FOR {
            self.since = now;
            self.found.clear();
        }
        // SAFETY: `sysconf` has no preconditions.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let pages = range.start as usize / page_bytes..map.len().min(range.end as usize).div_ceil(page_bytes);
        self.found.resize(self.found.len().max(pages.end.div_ceil(64)), 0);
        if pages.clone().all(|page| self.found[page / 64] >> (page % 64) & 1 == 1) {
            return true;
        }
        let has_all = pages.clone().step_by(PAGES_AT_ONCE).all(|first| {
            let (count, mut states) = (PAGES_AT_ONCE.min(pages.end - first), [0; PAGES_AT_ONCE]);
            // SAFETY: page `first` begins within the mapping, and `states` has a byte for each of the `count` pages. The
            // call writes nothing else.
            let result = unsafe {
                let start = map.as_mut_ptr().add(first * page_bytes);
                libc::mincore(start.cast(), count * page_bytes, states.as_mut_ptr())
            };
            result != 0 || states[..count].iter().all(|state| state & 1 == 1)
        });
        if has_all {
            pages.for_each(|page| self.found[page / 64] |= 1 << (page % 64));
        }
        has_all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{Advice, fadvise};
    use std::os::unix::fs::FileExt;

    /// The file is beside this program, because a temporary directory may be in memory, where nothing is evicted.
    #[test]
    fn an_eviction_is_noticed_after_a_second() {
        const BYTES: u64 = 1 << 20;
        let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        file.write_all_at(&vec![7; BYTES as usize], 0).unwrap();
        let (map, mut resident) = (MmapRaw::map_raw(&file).unwrap(), Resident::default());
        let mut has_after =
            |millis| resident.has(&map, 0..BYTES, Moment::ZERO + Duration::from_millis(millis));
        assert!(has_after(5000));
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        assert_eq!([5999, 6000].map(has_after), [true, false]);
    }
}
