//! The volume's content: random pages, of which only the versions are kept in memory.

use quoin_e2e::nbd::{Command, Nbd};
use quoin_e2e::{Cluster, Dev};
use quoin_types::random::Random;

/// A page of InnoDB. It is smaller than an extent, so most writes go through the journal.
const PAGE_BYTES: u64 = 16 << 10;
const READ_BYTES: u64 = 1 << 20;
const WRITES_AT_ONCE: usize = 32;
/// How many snapshots are taken, and how many of them are kept.
const SNAPSHOTS: usize = 12;
const SNAPSHOTS_KEPT: usize = 4;
/// Between two snapshots, one in this many pages is overwritten.
const OVERWRITTEN_ONE_IN: u64 = 50;

/// How often each page has been written.
pub(crate) struct Data(Vec<u8>);

impl Data {
    /// Writes all pages in random order while snapshots rotate, and overwrites some on the way.
    pub(crate) fn write(dev: &Dev, volume: &str, bytes: u64) -> Self {
        let mut data = Self(vec![0; (bytes / PAGE_BYTES) as usize]);
        let mut random = Random::new(0);
        let mut order = Vec::from_iter(0..data.0.len());
        for last in 1..order.len() {
            order.swap(last, random.index(last + 1));
        }
        let mut nbd = dev.try_nbd(volume).expect("a volume");
        for round in 0..SNAPSHOTS {
            let [from, to] = [round, round + 1].map(|part| part * order.len() / SNAPSHOTS);
            let old = order[..from].iter().filter(|_| random.one_in(OVERWRITTEN_ONE_IN));
            data.write_pages(&mut nbd, old.chain(&order[from..to]).copied());
            dev.quoin(&["snapshot", "create", volume, &format!("round-{round}")]).ok();
            if let Some(oldest) = round.checked_sub(SNAPSHOTS_KEPT) {
                dev.quoin(&["snapshot", "delete", volume, &format!("round-{oldest}")]).ok();
            }
        }
        data
    }

    /// Leaves the journals something to replay.
    pub(crate) fn overwrite_some(&mut self, dev: &Dev, volume: &str) {
        let pages = (0..self.0.len()).step_by(OVERWRITTEN_ONE_IN as usize);
        self.write_pages(&mut dev.try_nbd(volume).expect("a volume"), pages);
    }

    fn write_pages(&mut self, nbd: &mut Nbd, pages: impl Iterator<Item = usize>) {
        let answer = |nbd: &mut Nbd| drop(nbd.receive().expect("an answer").1.expect("a write"));
        let mut pending = 0;
        for page in pages {
            self.0[page] += 1;
            nbd.send(Command::Write { fua: false }, page as u64 * PAGE_BYTES, &self.page(page))
                .expect("a write");
            if pending < WRITES_AT_ONCE {
                pending += 1;
            } else {
                answer(nbd);
            }
        }
        (0..pending).for_each(|_| answer(nbd));
        nbd.flush().expect("a flush");
    }

    fn page(&self, page: usize) -> Vec<u8> {
        let mut random = Random::split(page as u64, self.0[page].into());
        let mut content = vec![0; PAGE_BYTES as usize];
        content.chunks_exact_mut(8).for_each(|word| word.copy_from_slice(&random.next().to_le_bytes()));
        content
    }

    /// Reads a whole volume, which must have this content.
    pub(crate) fn check(&self, dev: &Dev, volume: &str) {
        let mut nbd = dev.try_nbd(volume).expect("a volume");
        for first in (0..self.0.len()).step_by((READ_BYTES / PAGE_BYTES) as usize) {
            let read = nbd.read(first as u64 * PAGE_BYTES, READ_BYTES as u32).expect("a read");
            for (page, content) in (first..).zip(read.chunks(PAGE_BYTES as usize)) {
                assert!(content == self.page(page), "page {page} of {volume} is wrong");
            }
        }
    }
}
