//! Reads volumes, snapshots and images without their holes, and compares them with recorded checksums.

use super::list;
use crate::PATIENCE;
use aws_lc_rs::digest::{Context, SHA256};
use quoin_disk::OsDir;
use quoin_e2e::{Dev, program, run};
use quoin_store::{Engine, Options, ReadOutcome, View};
use quoin_types::{BootId, EXTENT_BYTES, ExtentIndex, SnapshotId, Version};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

const BLOCK_BYTES: usize = 4096;
const PIECE_BYTES: u64 = 1 << 20;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// All the bytes of a volume. It makes no difference whether zeros were stored or were a hole.
#[derive(PartialEq, Eq)]
pub(super) struct Content {
    size_bytes: u64,
    /// The blocks that are not all zeros, by their offsets.
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Content {
    pub(super) fn zeros(size_bytes: u64) -> Self {
        assert!(size_bytes.is_multiple_of(BLOCK_BYTES as u64), "{size_bytes} bytes are not whole blocks");
        Self { size_bytes, blocks: BTreeMap::new() }
    }

    /// Replaces whole blocks.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        assert!(offset.is_multiple_of(BLOCK_BYTES as u64) && data.len().is_multiple_of(BLOCK_BYTES));
        assert!(offset + data.len() as u64 <= self.size_bytes);
        for (offset, block) in (offset..).step_by(BLOCK_BYTES).zip(data.chunks(BLOCK_BYTES)) {
            if block == ZEROS.as_slice() {
                self.blocks.remove(&offset);
            } else {
                self.blocks.insert(offset, block.to_vec());
            }
        }
    }

    /// Reads a volume or a snapshot through the gateway.
    pub(super) fn of_export(dev: &Dev, export: &str) -> Self {
        const READS_AS_ZEROS: u64 = 2;
        let mut nbd = dev.try_nbd(export).unwrap_or_else(|error| panic!("{export}: {error}"));
        let mut content = Self::zeros(nbd.size);
        for Range { start, end } in extents(dev, export, "base:allocation", |kind| kind & READS_AS_ZEROS == 0)
        {
            for offset in (start..end).step_by(PIECE_BYTES as usize) {
                content.write(offset, &nbd.read(offset, PIECE_BYTES.min(end - offset) as u32).unwrap());
            }
        }
        content
    }

    pub(super) fn of_file(path: &Path) -> Self {
        let file = File::open(path).unwrap();
        let (mut content, mut end) = (Self::zeros(file.metadata().unwrap().len()), 0);
        loop {
            let start = match seek(&file, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => return content,
                start => start.unwrap(),
            };
            end = seek(&file, SeekFrom::Hole(start)).unwrap().min(start + PIECE_BYTES);
            let mut data = vec![0; (end - start) as usize];
            file.read_exact_at(&mut data, start).unwrap();
            content.write(start, &data);
        }
    }

    /// Reads a snapshot on a stopped node's disk. A client cannot choose the copy, so this asks the disk engine.
    pub(super) fn of_copy(dev: &Dev, node: &str, snapshot: u64, size_bytes: u64) -> Self {
        let dir = Arc::new(OsDir::open(dev.dir().join(format!("data/storage-{node}"))).unwrap());
        let (mut engine, _) = Engine::open(dir, None, BootId([1; 16]), Options::default()).unwrap();
        let has_snapshot =
            |id| engine.snapshots(id).unwrap().iter().any(|own| own.id == SnapshotId(snapshot));
        let (id, _) = engine.replicas().find(|(id, _)| has_snapshot(*id)).expect("a snapshot");
        let (view, mut content) = (View::Snapshot(SnapshotId(snapshot)), Self::zeros(size_bytes));
        let touched = engine.changed_since(id, view, Version::ZERO, ExtentIndex(0), usize::MAX).unwrap();
        for (extent, _) in touched {
            let offset = extent.byte_offset();
            let mut plan = engine.read(id, view, offset, EXTENT_BYTES).unwrap();
            plan.run();
            let ReadOutcome::Data { data, .. } = engine.finish_read(plan).unwrap() else {
                panic!("{node} cannot read at {offset}")
            };
            content.write(offset, &data);
        }
        content
    }

    fn sha256(&self) -> String {
        let mut hash = Context::new(&SHA256);
        for offset in (0..self.size_bytes).step_by(BLOCK_BYTES) {
            hash.update(self.blocks.get(&offset).map_or(ZEROS.as_slice(), Vec::as_slice));
        }
        hex::encode(hash.finish())
    }
}

/// The contents that have been found to have a checksum, so that each is hashed only once.
#[derive(Default)]
pub(super) struct Sums(BTreeMap<String, Content>);

impl Sums {
    /// Checks the SHA-256 of the whole content, including its zeros.
    #[track_caller]
    pub(super) fn check(&mut self, content: Content, sha256: &str, what: &str) {
        if self.0.get(sha256) != Some(&content) {
            assert_eq!(content.sha256(), sha256, "{what}");
            self.0.insert(sha256.to_owned(), content);
        }
    }
}

/// The extents of an export that have a wanted type in one of NBD's contexts.
pub(super) fn extents(
    dev: &Dev,
    export: &str,
    context: &str,
    is_wanted: impl Fn(u64) -> bool,
) -> Vec<Range<u64>> {
    let map = format!("--map={context}");
    let found = run(&mut program("nbdinfo", &[&map, "--json", &dev.uri_of(export)]), PATIENCE).ok().json();
    list(&found)
        .iter()
        .map(|extent| ["type", "offset", "length"].map(|key| extent[key].as_u64().unwrap()))
        .filter(|[kind, ..]| is_wanted(*kind))
        .map(|[_, offset, length]| offset..offset + length)
        .collect()
}
