//! Compares source and volume chunk by chunk, on several threads.

use crate::source::CHUNK_BYTES;
use crate::{Error, Source, changes};
use memmap2::MmapMut;
use parking_lot::Mutex;
use quoin_load_shell::{Bulk, Export};
use std::collections::BTreeMap;
use std::ops::Range;

/// Each has one chunk at a time, and its own connection to the gateway.
const WORKERS: usize = 6;
/// How much is searched for data at once.
const WINDOW_BYTES: u64 = 1 << 30;
/// A final pass reads at most so many of the chunks that differed a second time.
const WATCHED_MAX: usize = 128;

/// How far a pass has come, in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Tally {
    /// The place that it has reached.
    pub position: u64,
    /// What it has read from the source.
    pub read: u64,
    /// What it has written or trimmed.
    pub changed: u64,
}

/// One pass over a source and a volume.
#[derive(Debug)]
pub struct Pass {
    source: Source,
    export: Export,
    cluster: Vec<u8>,
    volume: u64,
    tally: Mutex<Tally>,
}

/// A chunk in which at least one side may have data.
#[derive(Clone, Copy, Default, Debug)]
struct Chunk {
    offset: u64,
    in_source: bool,
    in_volume: bool,
}

type Chunks<'a> = dyn Iterator<Item = Result<Chunk, Error>> + Send + 'a;

impl Pass {
    /// The export must lead to the volume with these ids.
    pub fn new(source: Source, export: Export, cluster: Vec<u8>, volume: u64) -> Self {
        Self { source, export, cluster, volume, tally: Mutex::default() }
    }

    /// How far it has come. Another thread may ask while it runs.
    pub fn tally(&self) -> Tally {
        *self.tally.lock()
    }

    /// When this returns, the volume durably has what was read from the source.
    ///
    /// # Errors
    /// One side has failed, or the pass is final and has seen the source change.
    pub fn run(&self) -> Result<(), Error> {
        // This one is the oldest. So if any write is lost before the flush, the gateway ends it, and the flush fails.
        let mut first = self.connect()?;
        let mut connections = (0..WORKERS).map(|_| self.connect()).collect::<Result<Vec<Bulk>, Error>>()?;
        let size_bytes = first.opened().size_bytes;
        if size_bytes < self.source.size_bytes() {
            return Err(Error::OtherVolume);
        }
        let windows = (0..size_bytes).step_by(WINDOW_BYTES as usize);
        let mut chunks = windows.flat_map(|start| {
            match self.chunks_in(start..size_bytes.min(start + WINDOW_BYTES), &mut first) {
                Ok(chunks) => chunks.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        });
        let differed = self.equalize(&mut chunks, &mut connections, &self.tally)?;
        if self.source.is_final {
            // A writer that the kernel does not see, as behind an NBD server, most likely returns to the same places.
            let again = |offset: u64| Ok(Chunk { offset, in_source: true, in_volume: true });
            let mut watched = differed.offsets.into_iter().map(again);
            if self.equalize(&mut watched, &mut connections, &Mutex::default())?.count > 0 {
                return Err(Error::Changed);
            }
        }
        first.flush().map_err(Error::Gateway)?;
        self.source.check_unchanged()
    }

    fn connect(&self) -> Result<Bulk, Error> {
        let connection = self.export.open_bulk().map_err(Error::Gateway)?;
        let told = connection.opened().attachment;
        let is_meant =
            told.is_some_and(|told| told.cluster[..] == self.cluster && told.volume == self.volume);
        if is_meant { Ok(connection) } else { Err(Error::OtherVolume) }
    }

    fn chunks_in(&self, window: Range<u64>, volume: &mut Bulk) -> Result<Vec<Chunk>, Error> {
        let touched = |range: Range<u64>| {
            (range.start - range.start % CHUNK_BYTES..range.end).step_by(CHUNK_BYTES as usize)
        };
        let mut chunks = BTreeMap::<u64, Chunk>::new();
        for offset in self.source.data_in(window.clone())?.into_iter().flat_map(touched) {
            chunks.insert(offset, Chunk { offset, in_source: true, in_volume: false });
        }
        for offset in volume.data_in(window).map_err(Error::Gateway)?.into_iter().flat_map(touched) {
            chunks.entry(offset).or_insert(Chunk { offset, ..Chunk::default() }).in_volume = true;
        }
        Ok(chunks.into_values().collect())
    }

    /// Returns some of the chunks that differed. The first error ends the work of all threads.
    fn equalize(
        &self,
        chunks: &mut Chunks<'_>,
        connections: &mut [Bulk],
        tally: &Mutex<Tally>,
    ) -> Result<Sample, Error> {
        let (chunks, outcome) = (Mutex::new(chunks), Mutex::new(Ok(Sample::default())));
        let work = |volume: &mut Bulk| -> Result<(), Error> {
            let mut buffers = MmapMut::map_anon(2 * CHUNK_BYTES as usize)?;
            while outcome.lock().is_ok() {
                let Some(chunk) = chunks.lock().next().transpose()? else { break };
                let done = self.equalize_chunk(chunk, volume, &mut buffers)?;
                if let Ok(differed) = &mut *outcome.lock() {
                    differed.extend((done.changed > 0).then_some(chunk.offset));
                }
                tally.lock().add(done);
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            for volume in connections {
                scope.spawn(|| {
                    let (ended, mut outcome) = (work(volume), outcome.lock());
                    if let (Err(error), true) = (ended, outcome.is_ok()) {
                        *outcome = Err(error);
                    }
                });
            }
        });
        outcome.into_inner()
    }

    fn equalize_chunk(&self, chunk: Chunk, volume: &mut Bulk, buffers: &mut [u8]) -> Result<Tally, Error> {
        let Chunk { offset, in_source, in_volume } = chunk;
        let len = CHUNK_BYTES.min(volume.opened().size_bytes - offset);
        let (wanted, present) = buffers[..2 * len as usize].split_at_mut(len as usize);
        match in_source {
            true => self.source.read(offset, wanted)?,
            false => wanted.fill(0),
        }
        if in_volume {
            volume.read(offset, present).map_err(Error::Gateway)?;
        }
        let changes = changes::between(offset, in_volume.then_some(present), wanted);
        volume.change(&changes).map_err(Error::Gateway)?;
        let read = if in_source { len.min(self.source.size_bytes().saturating_sub(offset)) } else { 0 };
        Ok(Tally {
            position: offset + len,
            read,
            changed: changes.iter().map(|one| one.data.len() as u64).sum(),
        })
    }
}

impl Tally {
    fn add(&mut self, chunk: Self) {
        self.position = self.position.max(chunk.position);
        self.read += chunk.read;
        self.changed += chunk.changed;
    }
}

/// At most [`WATCHED_MAX`] of any number of offsets, evenly spread.
#[derive(Default, Debug)]
struct Sample {
    offsets: Vec<u64>,
    count: u64,
    halvings: u32,
}

impl Sample {
    fn extend(&mut self, offsets: impl IntoIterator<Item = u64>) {
        for offset in offsets {
            self.offsets.extend((self.count.trailing_zeros() >= self.halvings).then_some(offset));
            self.count += 1;
            if self.offsets.len() > WATCHED_MAX {
                self.offsets = self.offsets.iter().copied().step_by(2).collect();
                self.halvings += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_all_of_a_few_and_is_spread_over_many() {
        let of = |count: u64| {
            let mut sample = Sample::default();
            sample.extend(0..count);
            sample.offsets
        };
        assert_eq!(of(128), Vec::from_iter(0..128));
        assert_eq!(of(1000), Vec::from_iter((0..1000).step_by(8)));
    }
}
