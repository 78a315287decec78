//! A checkpoint: where the journal's live part begins, and the state of every replica there.

use super::entry::{ENTRY_BYTES, EntryBytes, Layer};
use super::{FORMAT_VERSION, Salt, check_version, round_up};
use crate::maps::map_file::CHUNK_ENTRIES;
use crate::maps::pool::PoolChunk;
use crate::{Error, Lsn};
use bytes::Bytes as Buffer;
use quoin_types::{ExtentIndex, ReplicaId, Seq, SnapshotId};
use std::sync::Arc;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(crate) const HEADER_BYTES: usize = 96;
const MAGIC: [u8; 8] = *b"QUOINCKP";
/// Bytes of a [`ListedEntry`] on the disk.
pub(crate) const LISTED_ENTRY_BYTES: u64 = 4 + ENTRY_BYTES as u64;

/// An entry of a live map, outside of the map's file.
pub(crate) type ListedEntry = (ExtentIndex, EntryBytes);
/// Entries of one chunk. Invariants: there is at least one, and they are in the order of their extents.
pub(crate) type ChunkEntries = Arc<[ListedEntry]>;

/// The name of the file for the checkpoint with this number. Two files take turns.
pub(crate) fn file_name(number: u64) -> &'static str {
    if number.is_multiple_of(2) { "checkpoint.0" } else { "checkpoint.1" }
}

/// Which files make up the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Geometry {
    pub(crate) first_file: u32,
    pub(crate) files: u32,
    pub(crate) file_bytes: u64,
}

/// A checkpoint's content.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Checkpoint {
    /// Rises with each checkpoint. The valid file with the higher number counts.
    pub(crate) number: u64,
    /// E3: everything up to here is in data and maps, or among the deferred entries.
    pub(crate) lsn: Lsn,
    /// Where the first record after `lsn` begins, in bytes since the journal's beginning.
    pub(crate) position: u64,
    /// E4: the only incarnation whose records continue the checkpoint.
    pub(crate) incarnation: u64,
    pub(crate) geometry: Geometry,
    /// In order of their ids.
    pub(crate) replicas: Vec<ReplicaState>,
}

/// A replica as of the checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReplicaState {
    pub(crate) id: ReplicaId,
    pub(crate) segment_bytes: u64,
    pub(crate) position: Seq,
    /// The number of the layer made last.
    pub(crate) last_layer: Layer,
    /// From the oldest to the newest.
    pub(crate) layers: Vec<LayerState>,
    /// The chunks that its map's file has. A restart reads only these.
    pub(crate) chunks: Vec<u64>,
    /// The entries that replace those in the file, in order.
    pub(crate) deferred: Vec<ChunkEntries>,
    pub(crate) meta: Buffer,
}

/// A layer as of the checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LayerState {
    pub(crate) layer: Layer,
    pub(crate) snapshot: SnapshotId,
    /// The replica's position when it was made.
    pub(crate) seq: Seq,
    /// Whether its snapshot was deleted. Then it is folded when nothing needs it.
    pub(crate) deleted: bool,
    /// A fold has removed the extents before this one.
    pub(crate) folded: ExtentIndex,
    /// The chunks of its map, with their places in the pool. Some may have only empty entries.
    pub(crate) chunks: Vec<(u32, PoolChunk)>,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct HeaderBytes {
    magic: [u8; 8],
    version: U32,
    checksum: U32,
    length: U64,
    number: U64,
    lsn: U64,
    position: U64,
    incarnation: U64,
    first_file: U32,
    files: U32,
    file_bytes: U64,
    replicas: U64,
    reserved: [u8; 16],
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ReplicaBytes {
    id: U64,
    segment_bytes: U64,
    position: U64,
    reserved: [u8; 12],
    last_layer: U32,
    layers: U32,
    deferred: U32,
    meta_bytes: U32,
    chunk_words: U32,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct LayerBytes {
    layer: U32,
    flags: U32,
    snapshot: U64,
    seq: U64,
    folded: U32,
    chunks: U32,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ChunkBytes {
    chunk: U32,
    place: U32,
}

/// In the flags of a replica: it was dropped. In those of a layer: it was deleted.
const GONE: u32 = 1;

const _: () = assert!(size_of::<HeaderBytes>() == HEADER_BYTES);
const _: () = assert!(size_of::<ReplicaBytes>() == 56);
const _: () = assert!(size_of::<LayerBytes>() == 32);
const _: () = assert!(size_of::<ChunkBytes>() == 8);

impl ReplicaState {
    /// Its deferred entries.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &ListedEntry> {
        self.deferred.iter().flat_map(|entries| entries.iter())
    }

    fn bytes_without_entries(&self) -> usize {
        let of_layer =
            |layer: &LayerState| size_of::<LayerBytes>() + layer.chunks.len() * size_of::<ChunkBytes>();
        let layers: usize = self.layers.iter().map(of_layer).sum();
        size_of::<ReplicaBytes>() + self.chunks.len() * 8 + layers + round_up(self.meta.len(), 8)
    }
}

impl Checkpoint {
    /// How many deferred entries it lists.
    pub(crate) fn entry_count(&self) -> usize {
        self.replicas.iter().flat_map(|replica| &replica.deferred).map(|entries| entries.len()).sum()
    }

    /// The size of everything else.
    pub(crate) fn bytes_without_entries(&self) -> u64 {
        (HEADER_BYTES + self.replicas.iter().map(ReplicaState::bytes_without_entries).sum::<usize>()) as u64
    }

    pub(crate) fn encode(&self, salt: Salt) -> Vec<u8> {
        let bytes = self.bytes_without_entries() + self.entry_count() as u64 * LISTED_ENTRY_BYTES;
        let mut out = Vec::with_capacity(bytes as usize);
        out.resize(HEADER_BYTES, 0);
        for replica in &self.replicas {
            encode_replica(replica, &mut out);
            out.resize(round_up(out.len(), 8), 0);
        }
        for (extent, entry) in self.replicas.iter().flat_map(ReplicaState::entries) {
            out.extend_from_slice(&extent.0.to_le_bytes());
            out.extend_from_slice(entry);
        }
        debug_assert_eq!(out.len() as u64, bytes);
        let mut header = HeaderBytes {
            magic: MAGIC,
            version: U32::new(FORMAT_VERSION),
            checksum: U32::new(0),
            length: U64::new(out.len() as u64),
            number: U64::new(self.number),
            lsn: U64::new(self.lsn.0),
            position: U64::new(self.position),
            incarnation: U64::new(self.incarnation),
            first_file: U32::new(self.geometry.first_file),
            files: U32::new(self.geometry.files),
            file_bytes: U64::new(self.geometry.file_bytes),
            replicas: U64::new(self.replicas.len() as u64),
            reserved: [0; 16],
        };
        out[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        header.checksum = U32::new(salt.checksum(&[&out[..12], &out[16..]]));
        out[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        out
    }

    /// Reads a checkpoint; `Ok(None)` if it is not whole (torn, or never written).
    pub(crate) fn decode(content: &Buffer, salt: Salt) -> Result<Option<Checkpoint>, Error> {
        let Ok((header, _)) = HeaderBytes::ref_from_prefix(content) else { return Ok(None) };
        let length = header.length.get();
        if header.magic != MAGIC || length < HEADER_BYTES as u64 || length > content.len() as u64 {
            return Ok(None);
        }
        let content = content.slice(..length as usize);
        if salt.checksum(&[&content[..12], &content[16..]]) != header.checksum.get() {
            return Ok(None);
        }
        check_version("checkpoint", header.version.get())?;
        let replicas = decode_replicas(content.slice(HEADER_BYTES..), header.replicas.get())
            .ok_or_else(|| Error::corrupt("checkpoint", "its list of copies is not valid"))?;
        Ok(Some(Checkpoint {
            number: header.number.get(),
            lsn: Lsn(header.lsn.get()),
            position: header.position.get(),
            incarnation: header.incarnation.get(),
            geometry: Geometry {
                first_file: header.first_file.get(),
                files: header.files.get(),
                file_bytes: header.file_bytes.get(),
            },
            replicas,
        }))
    }
}

fn encode_replica(replica: &ReplicaState, out: &mut Vec<u8>) {
    let header = ReplicaBytes {
        id: U64::new(replica.id.0),
        segment_bytes: U64::new(replica.segment_bytes),
        position: U64::new(replica.position.0),
        reserved: [0; 12],
        last_layer: U32::new(replica.last_layer.0),
        layers: U32::new(replica.layers.len() as u32),
        deferred: U32::new(replica.entries().count() as u32),
        meta_bytes: U32::new(replica.meta.len() as u32),
        chunk_words: U32::new(replica.chunks.len() as u32),
    };
    out.extend_from_slice(header.as_bytes());
    for word in &replica.chunks {
        out.extend_from_slice(&word.to_le_bytes());
    }
    for layer in &replica.layers {
        let header = LayerBytes {
            layer: U32::new(layer.layer.0),
            flags: U32::new(if layer.deleted { GONE } else { 0 }),
            snapshot: U64::new(layer.snapshot.0),
            seq: U64::new(layer.seq.0),
            folded: U32::new(layer.folded.0),
            chunks: U32::new(layer.chunks.len() as u32),
        };
        out.extend_from_slice(header.as_bytes());
        for (chunk, place) in &layer.chunks {
            let bytes = ChunkBytes { chunk: U32::new(*chunk), place: U32::new(place.0) };
            out.extend_from_slice(bytes.as_bytes());
        }
    }
    out.extend_from_slice(&replica.meta);
}

/// Takes this many bytes from the front.
fn take(rest: &mut Buffer, bytes: usize) -> Option<Buffer> {
    (bytes <= rest.len()).then(|| rest.split_to(bytes))
}

fn decode_replicas(mut rest: Buffer, count: u64) -> Option<Vec<ReplicaState>> {
    let replicas: Vec<_> = (0..count).map(|_| decode_replica(&mut rest)).collect::<Option<_>>()?;
    let with_entries =
        |(replica, count)| Some(ReplicaState { deferred: decode_entries(&mut rest, count)?, ..replica });
    replicas.into_iter().map(with_entries).collect()
}

fn decode_entries(rest: &mut Buffer, count: u32) -> Option<Vec<ChunkEntries>> {
    let bytes = take(rest, count as usize * LISTED_ENTRY_BYTES as usize)?;
    let decode = |bytes: &[u8]| {
        let (extent, entry) = bytes.split_first_chunk()?;
        Some((ExtentIndex(u32::from_le_bytes(*extent)), entry.try_into().ok()?))
    };
    let entries: Vec<ListedEntry> =
        bytes.chunks(LISTED_ENTRY_BYTES as usize).map(decode).collect::<Option<_>>()?;
    Some(entries.chunk_by(|a, b| a.0.0 / CHUNK_ENTRIES == b.0.0 / CHUNK_ENTRIES).map(Arc::from).collect())
}

/// Returns it without its deferred entries, and their number.
fn decode_replica(rest: &mut Buffer) -> Option<(ReplicaState, u32)> {
    let header = take(rest, size_of::<ReplicaBytes>())?;
    let header = ReplicaBytes::ref_from_bytes(&header).ok()?;
    (header.reserved == [0; 12]).then_some(())?;
    let words = take(rest, header.chunk_words.get() as usize * 8)?;
    let words = words.chunks_exact(8).map(|word| u64::from_le_bytes(word.try_into().unwrap_or_default()));
    let chunks = words.collect();
    let mut layers = Vec::new();
    for _ in 0..header.layers.get() {
        layers.push(decode_layer(rest)?);
    }
    let meta_bytes = header.meta_bytes.get() as usize;
    // A copy, so that it does not keep the whole file in memory.
    let meta = Buffer::copy_from_slice(&take(rest, round_up(meta_bytes, 8))?[..meta_bytes]);
    let replica = ReplicaState {
        id: ReplicaId(header.id.get()),
        segment_bytes: header.segment_bytes.get(),
        position: Seq(header.position.get()),
        last_layer: Layer(header.last_layer.get()),
        layers,
        chunks,
        deferred: Vec::new(),
        meta,
    };
    Some((replica, header.deferred.get()))
}

fn decode_layer(rest: &mut Buffer) -> Option<LayerState> {
    let header = take(rest, size_of::<LayerBytes>())?;
    let header = LayerBytes::ref_from_bytes(&header).ok()?;
    let chunks = take(rest, header.chunks.get() as usize * size_of::<ChunkBytes>())?;
    let chunks = <[ChunkBytes]>::ref_from_bytes(&chunks).ok()?;
    Some(LayerState {
        layer: Layer(header.layer.get()),
        snapshot: SnapshotId(header.snapshot.get()),
        seq: Seq(header.seq.get()),
        deleted: header.flags.get() & GONE != 0,
        folded: ExtentIndex(header.folded.get()),
        chunks: chunks.iter().map(|bytes| (bytes.chunk.get(), PoolChunk(bytes.place.get()))).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::DiskId;

    #[test]
    fn a_checkpoint_is_read_whole_or_not_at_all() {
        let salt = Salt::of_disk(DiskId([5; 16]));
        let replica = |id: u64, meta: &'static [u8]| ReplicaState {
            id: ReplicaId(id),
            segment_bytes: 1 << 30,
            position: Seq(id * 10),
            last_layer: Layer(5),
            layers: vec![LayerState {
                layer: Layer(id as u32),
                snapshot: SnapshotId(8),
                seq: Seq(4),
                deleted: id == 9,
                folded: ExtentIndex(77),
                chunks: vec![(1, PoolChunk(2)), (3, PoolChunk(0))],
            }],
            chunks: vec![id, 7],
            deferred: (1..id.min(3) as u32)
                .map(|chunk| {
                    [5, 6].map(|at| (ExtentIndex(chunk * CHUNK_ENTRIES + at), [id as u8; 96])).into()
                })
                .collect(),
            meta: Buffer::from_static(meta),
        };
        let checkpoint = Checkpoint {
            number: 3,
            lsn: Lsn(44),
            position: 8192,
            incarnation: 2,
            geometry: Geometry { first_file: 4, files: 4, file_bytes: 65536 },
            replicas: vec![replica(1, b"abc"), replica(2, b""), replica(9, b"12345678")],
        };
        let bytes = checkpoint.encode(salt);
        let mut longer = bytes.clone();
        longer.extend_from_slice(b"the rest of a longer one before");
        assert_eq!(Checkpoint::decode(&longer.into(), salt).unwrap(), Some(checkpoint));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert_eq!(Checkpoint::decode(&damaged.into(), salt).unwrap(), None);
            assert_eq!(Checkpoint::decode(&bytes[..at].to_vec().into(), salt).unwrap(), None);
        }
    }
}
