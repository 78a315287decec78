//! Memory in which large data arrives from a socket or a disk, and from which a device can take it without a copy
//! (`quoin_disk::File::write_direct_at`).
//!
//! It consists of blocks of 2 MiB, made of huge pages if the kernel has some. They are cut into chunks that begin at a
//! page. A chunk has one owner, who fills it and then freezes it to [`Bytes`]. When the last chunk of a block is gone,
//! the block is used again, because its pages exist and may be in a processor's cache. A few unused blocks are kept for
//! that until [`Landing::trim`] finds them idle, and the others are freed. So the memory in use is that of the data in
//! flight, and a little more.
//!
//! Blocks may come from memory that other processes of the machine can map ([`Landing::share`]).

use crate::shared::{Arena, ArenaBlock};
use bytes::{Buf, Bytes};
use memmap2::{Advice, MmapMut, MmapRaw};
use rustix::fd::BorrowedFd;
use std::alloc::{Layout, handle_alloc_error};
use std::io;
use std::slice;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The length of the longest chunk, of a block, and of a huge page.
pub const CHUNK_BYTES_MAX: usize = 2 << 20;
/// Chunks begin at addresses that are multiples of this.
const PAGE_BYTES: usize = 4096;
/// The most unused blocks that are kept.
const FREE_BLOCKS_MAX: usize = 16;

/// Allocates chunks of memory, for any thread.
#[derive(Debug, Default)]
pub struct Landing {
    current: Mutex<Current>,
    pool: Arc<Pool>,
}

/// The block from which chunks are taken, and how many of its bytes are taken.
#[derive(Debug, Default)]
struct Current {
    block: Option<Arc<Block>>,
    taken: usize,
}

/// The unused blocks, and the source of new ones.
#[derive(Debug, Default)]
struct Pool {
    free: Mutex<Vec<Spare>>,
    /// Memory that other processes can map, if [`Landing::share`] was called.
    arena: OnceLock<Arc<Arena>>,
}

/// An unused block.
#[derive(Debug)]
struct Spare {
    memory: Memory,
    /// Whether it was unused at the last [`Landing::trim`], and ever since.
    is_idle: bool,
}

/// The memory of a block.
#[derive(Debug)]
enum Memory {
    Own(MmapRaw),
    Shared(ArenaBlock),
}

/// A block, shared by its chunks.
#[derive(Debug)]
struct Block {
    /// `None` only during the drop.
    memory: Option<Memory>,
    pool: Arc<Pool>,
}

/// Memory with one owner, who fills it from start to end.
#[derive(Debug)]
pub struct Chunk {
    piece: Piece,
    filled: usize,
}

/// A part of a block. No two pieces that exist at the same time overlap ([`Landing::take`] ensures that).
#[derive(Debug)]
struct Piece {
    block: Arc<Block>,
    start: usize,
    length: usize,
}

impl Landing {
    /// Creates this much memory that other processes can map, a multiple of [`CHUNK_BYTES_MAX`]. From now on, blocks
    /// come from it as long as some is left. May be called only once.
    ///
    /// # Errors
    /// The system does not support such memory, or this process cannot get any.
    pub fn share(&self, bytes: usize) -> io::Result<()> {
        let arena = Arc::new(Arena::new(bytes)?);
        assert!(self.pool.arena.set(arena).is_ok(), "memory can be shared only once");
        Ok(())
    }

    /// The descriptor of the memory that other processes can map; `None` if there is none.
    pub fn shared(&self) -> Option<BorrowedFd<'_>> {
        self.pool.arena.get().map(|arena| arena.file())
    }

    /// The offset of these bytes in the memory that other processes can map; `None` if they are elsewhere.
    pub fn offset_of(&self, bytes: &[u8]) -> Option<u64> {
        self.pool.arena.get()?.offset_of(bytes)
    }

    /// Allocates this many bytes, at most [`CHUNK_BYTES_MAX`], beginning at a page. As with any allocation, the process
    /// ends if there is no memory.
    pub fn take(&self, length: usize) -> Chunk {
        self.take_of(length, false).expect("private memory is always available")
    }

    /// As [`Landing::take`], but only from the memory that other processes can map; `None` if none of its blocks is
    /// left.
    pub fn take_shared(&self, length: usize) -> Option<Chunk> {
        self.take_of(length, true)
    }

    /// How many blocks it has while no chunk exists: zero until the first chunk was taken.
    pub fn idle_blocks(&self) -> usize {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let free = self.pool.free.lock().unwrap_or_else(PoisonError::into_inner);
        free.len() + usize::from(current.block.is_some())
    }

    /// Frees the unused blocks that nobody has needed since the last call.
    pub fn trim(&self) {
        let mut free = self.pool.free.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = Vec::from_iter(free.extract_if(.., |spare| std::mem::replace(&mut spare.is_idle, true)));
        // Other threads need not wait for the system calls.
        drop(free);
        drop(idle);
    }

    fn take_of(&self, length: usize, only_shared: bool) -> Option<Chunk> {
        assert!(length <= CHUNK_BYTES_MAX, "a chunk of {length} bytes");
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let Current { block, taken } = &mut *current;
        if block.as_mut().is_some_and(|block| Arc::get_mut(block).is_some()) {
            // All its chunks are gone.
            *taken = 0;
        }
        // Once there is shared memory, a private block is used to its end, but not again.
        let is_wanted = |block: &Block| {
            block.memory().is_shared() || !only_shared && (*taken > 0 || !self.pool.is_shared())
        };
        let fits = |block: &Arc<Block>| length <= CHUNK_BYTES_MAX - *taken && is_wanted(block);
        let block = match block {
            Some(block) if fits(block) => block,
            block => {
                let new = Pool::take(&self.pool, only_shared)?;
                *taken = 0;
                block.insert(Arc::new(new))
            }
        };
        let start = *taken;
        *taken = (start + length).next_multiple_of(PAGE_BYTES);
        Some(Chunk { piece: Piece { block: block.clone(), start, length }, filled: 0 })
    }
}

impl Pool {
    /// An unused block: the one released last, or else a new one. That comes from the shared memory, if some is left.
    fn take(pool: &Arc<Self>, only_shared: bool) -> Option<Block> {
        // Private blocks may remain from before there was shared memory. Those are not used any more.
        let is_shared = only_shared || pool.is_shared();
        let used_before = {
            let mut free = pool.free.lock().unwrap_or_else(PoisonError::into_inner);
            let at = free.iter().rposition(|spare| spare.memory.is_shared() == is_shared);
            at.map(|at| free.remove(at).memory)
        };
        let new_shared = || pool.arena.get()?.take().map(Memory::Shared);
        let own = || (!only_shared).then(|| Memory::Own(map()));
        let memory = used_before.or_else(new_shared).or_else(own)?;
        Some(Block { memory: Some(memory), pool: pool.clone() })
    }

    fn is_shared(&self) -> bool {
        self.arena.get().is_some()
    }
}

fn map() -> MmapRaw {
    let Ok(memory) = MmapMut::map_anon(CHUNK_BYTES_MAX) else {
        handle_alloc_error(Layout::new::<[u8; CHUNK_BYTES_MAX]>());
    };
    // Huge pages only make it faster.
    let _ = memory.advise(Advice::HugePage);
    memory.into()
}

impl Memory {
    /// A pointer to its [`CHUNK_BYTES_MAX`] bytes, which are mapped as long as `self` exists.
    fn as_mut_ptr(&self) -> *mut u8 {
        match self {
            Self::Own(memory) => memory.as_mut_ptr(),
            Self::Shared(block) => block.as_mut_ptr(),
        }
    }

    fn is_shared(&self) -> bool {
        matches!(self, Self::Shared(_))
    }
}

impl Block {
    fn memory(&self) -> &Memory {
        self.memory.as_ref().expect("a block that is not dropped")
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let is_reusable = self.memory().is_shared() || !self.pool.is_shared();
        let mut free = self.pool.free.lock().unwrap_or_else(PoisonError::into_inner);
        if is_reusable && free.len() < FREE_BLOCKS_MAX {
            free.extend(self.memory.take().map(|memory| Spare { memory, is_idle: false }));
        }
    }
}

impl Chunk {
    /// The part that is not filled yet. It may contain data that arrived there earlier.
    pub fn unfilled(&mut self) -> &mut [u8] {
        let filled = self.filled;
        &mut self.piece.bytes_mut()[filled..]
    }

    /// Marks this many more bytes as filled. Panics if that passes the end.
    pub fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.piece.length - self.filled, "filled past the end of a chunk");
        self.filled += bytes;
    }

    /// Takes bytes from the front of the input, as many as there is room for.
    pub fn fill_from(&mut self, input: &mut impl Buf) {
        let bytes = input.remaining().min(self.piece.length - self.filled);
        input.copy_to_slice(&mut self.unfilled()[..bytes]);
        self.advance(bytes);
    }

    /// Whether all of it is filled.
    pub fn is_full(&self) -> bool {
        self.filled == self.piece.length
    }

    /// Turns the chunk into bytes that can be shared. Panics unless all of it was filled, so that nobody sees earlier
    /// data.
    pub fn freeze(self) -> Bytes {
        assert!(self.is_full(), "a chunk is shared before it is full");
        Bytes::from_owner(self.piece)
    }
}

impl Piece {
    /// A pointer to its first byte.
    fn start(&self) -> *mut u8 {
        debug_assert!(self.start + self.length <= CHUNK_BYTES_MAX);
        // SAFETY: `take` cuts pieces within the block. So the pointer stays within the mapping it was derived from, or
        // at its end.
        unsafe { self.block.memory().as_mut_ptr().add(self.start) }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: these bytes are mapped, readable, writable and initialized (such memory begins as zeros) as long as
        // the block exists, and `self` holds the block. No other piece has any of them, and `self` is borrowed as long
        // as the slice.
        unsafe { slice::from_raw_parts_mut(self.start(), self.length) }
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: as in `bytes_mut`. The bytes are changed only through a mutable borrow of the piece.
        unsafe { slice::from_raw_parts(self.start(), self.length) }
    }
}

#[cfg(test)]
impl Landing {
    /// The number of unused blocks that are kept.
    fn free_blocks(&self) -> usize {
        self.pool.free.lock().unwrap().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(landing: &Landing, length: usize, with: u8) -> Bytes {
        let mut chunk = landing.take(length);
        // In two parts, as from a socket.
        for part in [length / 3, length - length / 3] {
            assert!(part == 0 || !chunk.is_full());
            chunk.unfilled()[..part].fill(with);
            chunk.advance(part);
        }
        chunk.freeze()
    }

    #[test]
    fn chunks_begin_at_pages_and_share_nothing() {
        let landing = Landing::default();
        let lengths =
            [1, 4096, 4097, 65_536, 1 << 20, (1 << 20) - 4096, 3, CHUNK_BYTES_MAX, 0, 65_536, 1 << 20];
        let chunks: Vec<Bytes> =
            lengths.iter().zip(1..).map(|(length, with)| filled(&landing, *length, with)).collect();
        for ((chunk, length), with) in chunks.iter().zip(lengths).zip(1..) {
            assert_eq!(chunk.len(), length);
            assert!(chunk.as_ptr().addr().is_multiple_of(PAGE_BYTES));
            assert!(chunk.iter().all(|byte| *byte == with));
        }
    }

    #[test]
    fn filling_takes_what_fits_and_leaves_the_rest() {
        let mut chunk = Landing::default().take(10);
        let mut input = &b"four"[..];
        chunk.fill_from(&mut input);
        assert!(input.is_empty() && !chunk.is_full());
        input = b"and six, and more";
        chunk.fill_from(&mut input);
        assert_eq!((input, chunk.is_full()), (&b"x, and more"[..], true));
        assert_eq!(chunk.freeze(), b"fourand si"[..]);
    }

    #[test]
    fn two_chunks_can_be_filled_in_turns() {
        let landing = Landing::default();
        let (mut one, mut other) = (landing.take(8192), landing.take(8192));
        for _ in 0..2 {
            for (chunk, with) in [(&mut one, 1), (&mut other, 2)] {
                chunk.unfilled()[..4096].fill(with);
                chunk.advance(4096);
            }
        }
        let (one, other) = (one.freeze(), other.freeze());
        assert!(one.iter().all(|byte| *byte == 1) && other.iter().all(|byte| *byte == 2));
    }

    #[test]
    fn a_block_is_reused_when_its_last_slice_is_gone() {
        let landing = Landing::default();
        let whole = filled(&landing, CHUNK_BYTES_MAX, 1);
        let first = whole.as_ptr();
        let slice = whole.slice(4096..8192);
        drop(whole);
        assert_ne!(landing.take(1).unfilled().as_ptr(), first, "a slice of it is still there");
        assert!(slice.iter().all(|byte| *byte == 1));
        drop(slice);
        assert_eq!(landing.free_blocks(), 1);
        // The current block is empty, too, and is used first. Then comes the free one.
        let other = landing.take(CHUNK_BYTES_MAX);
        assert_eq!(landing.take(1).unfilled().as_ptr(), first);
        drop(other);
    }

    #[test]
    fn the_current_block_is_reused_when_all_its_chunks_are_gone() {
        let landing = Landing::default();
        let first = filled(&landing, 65_536, 1).as_ptr();
        for with in 0..100 {
            assert_eq!(filled(&landing, 65_536, with).as_ptr(), first);
        }
        assert_eq!(landing.free_blocks(), 0);
    }

    #[test]
    fn few_blocks_are_kept_and_the_last_used_comes_first() {
        let landing = Landing::default();
        let mut blocks: Vec<Bytes> = (0..30).map(|with| filled(&landing, CHUNK_BYTES_MAX, with)).collect();
        let next = landing.take(CHUNK_BYTES_MAX);
        let last = blocks.remove(3);
        let address = last.as_ptr();
        drop(last);
        assert_eq!(landing.free_blocks(), 1);
        assert_eq!(landing.take(CHUNK_BYTES_MAX).unfilled().as_ptr(), address);
        drop(blocks);
        drop(next);
        assert_eq!(landing.free_blocks(), FREE_BLOCKS_MAX);
    }

    #[test]
    fn trimming_keeps_only_the_blocks_that_were_used_since_the_last_time() {
        let landing = Landing::default();
        let burst = |blocks| drop(Vec::from_iter((0..blocks).map(|_| landing.take(CHUNK_BYTES_MAX))));
        let left = [10, 3, 3, 0].map(|blocks| {
            burst(blocks);
            landing.trim();
            landing.idle_blocks()
        });
        assert_eq!(left, [10, 3, 3, 1]);
    }

    #[test]
    fn chunks_may_be_dropped_by_another_thread() {
        let landing = Landing::default();
        let (sender, receiver) = std::sync::mpsc::channel::<(Bytes, u8)>();
        let checker = std::thread::spawn(move || {
            for (bytes, with) in receiver {
                assert!(bytes.iter().all(|byte| *byte == with));
            }
        });
        for round in 0..200 {
            let with = (round % 251) as u8;
            sender.send((filled(&landing, 4096 * (1 + round * 7 % 300), with), with)).unwrap();
        }
        drop(sender);
        checker.join().unwrap();
        assert!(landing.free_blocks() <= FREE_BLOCKS_MAX);
    }

    #[test]
    #[should_panic(expected = "before it is full")]
    fn a_chunk_cannot_be_shared_before_it_is_full() {
        let mut chunk = Landing::default().take(4096);
        chunk.advance(4095);
        let _ = chunk.freeze();
    }

    #[test]
    #[should_panic(expected = "past the end")]
    fn a_chunk_cannot_be_filled_past_its_end() {
        Landing::default().take(4096).advance(4097);
    }
}
