//! What the disk allows: the writes and syncs of three copies, made directly on files. Without the syncs, this would
//! measure the device's cache.

use crate::workload::{Client, Order};
use crate::{Answered, BYTES};
use memmap2::MmapMut;
use quoin_e2e::clock::now;
use quoin_e2e::pattern::mix;
use quoin_types::EXTENT_BYTES;
use rustix::fs::OFlags;
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const COPIES: usize = 3;
const MIB: u64 = 1 << 20;
/// The size of a dev cluster's journals. Each file has one behind its data.
const JOURNAL_BYTES: u64 = 64 * MIB;
/// The longest pause between a storage node's syncs.
const SYNC_PAUSE: Duration = Duration::from_millis(50);

/// The files, written once.
pub(crate) struct Files([File; COPIES]);

impl Files {
    pub(crate) fn create(dir: &Path) -> Self {
        Self(std::array::from_fn(|copy| {
            let mut options = File::options();
            options.write(true).create_new(true).custom_flags(OFlags::DIRECT.bits() as i32);
            let file = options.open(dir.join(format!("copy-{copy}"))).expect("a file");
            let content = aligned(MIB);
            for number in 0..(BYTES + JOURNAL_BYTES) / MIB {
                file.write_all_at(&content, number * MIB).expect("a write");
            }
            file.sync_all().expect("a sync");
            file
        }))
    }

    /// Makes the client's writes on each file. Three of them count as one answer.
    pub(crate) fn run(&self, client: Client, (begun, span): (Instant, Duration)) -> Vec<Answered> {
        let copies =
            self.0.each_ref().map(|file| Turn { file, client, begun, span, writes: AtomicU64::new(0) });
        std::thread::scope(|scope| {
            let mut writers = Vec::new();
            for copy in &copies {
                scope.spawn(|| copy.sync());
                writers.extend((0..client.outstanding).map(|_| scope.spawn(|| copy.write())));
            }
            let mut all: Vec<_> =
                writers.into_iter().flat_map(|writer| writer.join().expect("a thread")).collect();
            all.sort_unstable_by_key(|answered| answered.at_us);
            all.into_iter().step_by(COPIES).collect()
        })
    }
}

/// A client's work on one file.
struct Turn<'a> {
    file: &'a File,
    client: Client,
    begun: Instant,
    span: Duration,
    /// How many writes have begun.
    writes: AtomicU64,
}

impl Turn<'_> {
    fn write(&self) -> Vec<Answered> {
        let bytes = u64::from(self.client.bytes);
        let (data, mut answered) = (aligned(bytes), Vec::new());
        while self.begun.elapsed() < self.span {
            let count = self.writes.fetch_add(1, Relaxed);
            let number = if self.client.order == Order::Random { mix(count) } else { count };
            let sent = now();
            self.file.write_all_at(&data, number % (BYTES / bytes) * bytes).expect("a write");
            answered.push(Answered::new(self.begun, sent));
        }
        answered
    }

    /// Appends as much to the journal as small writes have written, and syncs.
    #[expect(clippy::disallowed_methods, reason = "the pause is part of the load")]
    fn sync(&self) {
        let bytes = u64::from(self.client.bytes);
        let (data, mut journaled) = (aligned(JOURNAL_BYTES), 0);
        while self.begun.elapsed() < self.span {
            std::thread::sleep(SYNC_PAUSE);
            let written = self.writes.load(Relaxed) * bytes;
            while bytes < EXTENT_BYTES && journaled < written {
                let place = journaled % JOURNAL_BYTES;
                let length = (written - journaled).min(JOURNAL_BYTES - place);
                self.file.write_all_at(&data[..length as usize], BYTES + place).expect("a write");
                journaled += length;
            }
            self.file.sync_data().expect("a sync");
        }
    }
}

/// Data for direct writes.
fn aligned(bytes: u64) -> MmapMut {
    let mut data = MmapMut::map_anon(bytes as usize).expect("memory");
    data.fill(2);
    data
}
