//! Small buffers that a device can use without a copy. Unlike a chunk of [`quoin_os::landing`], each is freed by itself,
//! so one that is kept for long holds no other memory.

use crate::DIRECT_BYTES;
use bytes::Bytes;
use std::mem::MaybeUninit;
use std::slice;

const PAGE_BYTES: usize = DIRECT_BYTES as usize;

#[repr(C, align(4096))]
struct Page([u8; PAGE_BYTES]);

const _: () = assert!(size_of::<Page>() == PAGE_BYTES && align_of::<Page>() == PAGE_BYTES);

/// Aligned memory without content. It stays in its place when this is moved.
pub(crate) struct Unfilled(Vec<MaybeUninit<Page>>);

struct Filled(Unfilled);

impl Unfilled {
    pub(crate) fn new(bytes: usize) -> Self {
        assert!(bytes.is_multiple_of(PAGE_BYTES), "an aligned buffer of {bytes} bytes");
        Self(Box::<[Page]>::new_uninit_slice(bytes / PAGE_BYTES).into_vec())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len() * PAGE_BYTES
    }

    pub(crate) fn as_mut_ptr(&mut self) -> *mut u8 {
        self.0.as_mut_ptr().cast()
    }

    /// # Safety
    /// Every byte has been written, and nothing writes to it any more.
    pub(crate) unsafe fn freeze(self) -> Bytes {
        Bytes::from_owner(Filled(self))
    }
}

impl AsRef<[u8]> for Filled {
    fn as_ref(&self) -> &[u8] {
        let Self(buffer) = self;
        // SAFETY: the vector has this many bytes, and the caller of `freeze` has initialized them.
        unsafe { slice::from_raw_parts(buffer.0.as_ptr().cast(), buffer.bytes()) }
    }
}

/// Copies data to memory from which a device can take it. Its length must be a multiple of [`DIRECT_BYTES`].
pub fn aligned_copy(data: &[u8]) -> Bytes {
    let mut copy = Unfilled::new(data.len());
    // SAFETY: the new buffer is exactly as long as the data, so this fills it.
    unsafe {
        copy.as_mut_ptr().copy_from_nonoverlapping(data.as_ptr(), data.len());
        copy.freeze()
    }
}
