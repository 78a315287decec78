//! Encodes and decodes the frames of the data plane. No sockets.
//!
//! A frame is a 32-byte header, then *meta* (the message's own fields, little-endian), then *data* (blocks of volumes).
//! The header has a checksum of itself and meta. Data is covered by the block checksums in meta, which are also stored
//! on disk and verified by the reader. Data is not copied: it is sent from and received into shared buffers.
//! `docs/internals/wire-format.md` has the byte tables.
//!
//! Between processes that share memory, data may stay where it is. The header then says where, and the receiver gives
//! it back after use.
//!
//! Meta may grow at its end: a reader ignores fields that it does not know. Any other change needs a new version.

mod compare;
mod decoder;
mod fields;
pub mod frame;
pub mod message;
mod reader;

pub use compare::{Compare, CompareReply, Compared, Digest, Distrust, Question};
pub use decoder::{Decoder, Frame, Head};
pub use frame::{DATA_BYTES_MAX, FrameError, HEADER_BYTES, encode, encode_lending, encode_returned};
pub use message::*;
pub use quoin_types::extent::{Marks, Others, ZERO_BLOCK_CHECKSUM};
pub use reader::{ChangedBlocks, Changes, ChangesReply, READER_BYTES_MAX, ReadSnapshot, Since, Subject};

use bytes::Bytes;
use quoin_types::BLOCK_BYTES;
use quoin_types::limits::WRITE_BYTES_MAX;
use std::sync::LazyLock;

/// Zeros for writes, from one shared buffer.
///
/// # Panics
/// If `length` is above [`WRITE_BYTES_MAX`].
pub fn zeros(length: u64) -> Bytes {
    static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; WRITE_BYTES_MAX as usize].into());
    assert!(length <= WRITE_BYTES_MAX, "longer than one write");
    ZEROS.slice(..length as usize)
}

/// The checksum of one block: CRC-32 (IEEE) of its 4,096 bytes.
pub fn block_checksum(block: &[u8]) -> u32 {
    debug_assert_eq!(block.len() as u64, BLOCK_BYTES);
    crc32fast::hash(block)
}

/// The checksums of whole blocks, in order.
pub fn block_checksums(data: &[u8]) -> Vec<u32> {
    data.chunks_exact(BLOCK_BYTES as usize).map(block_checksum).collect()
}

/// The first block (from 0) with a wrong checksum; `None` if all are right. A wrong number of checksums counts as a
/// mismatch at the first block without one.
pub fn first_mismatch(data: &[u8], checksums: &[u32]) -> Option<usize> {
    let blocks = data.len() / BLOCK_BYTES as usize;
    if blocks != checksums.len() || !(data.len() as u64).is_multiple_of(BLOCK_BYTES) {
        return Some(blocks.min(checksums.len()));
    }
    data.chunks_exact(BLOCK_BYTES as usize)
        .zip(checksums)
        .position(|(block, sum)| crc32fast::hash(block) != *sum)
}
