//! Encrypts and decrypts into the right memory. Storage nodes of this machine can map some of the gateway's memory, so
//! only ciphertext may go there (rule K1).

use bytes::Bytes;
use quoin_cipher::Cipher;
use quoin_os::landing::{CHUNK_BYTES_MAX, Landing};
use quoin_types::EXTENT_BYTES;
use quoin_types::block::is_zeros;
use std::sync::Arc;

/// Less than this is never lent, and would keep a large block of memory in use.
const LARGE_BYTES_MIN: usize = EXTENT_BYTES as usize;

/// The memory for the large data of encrypted volumes. By default, that is the heap.
#[derive(Clone, Default, Debug)]
pub struct Buffers {
    /// For ciphertext. Storage nodes may read all of it.
    pub lent: Option<Arc<Landing>>,
    /// For plain data. It must not be shared.
    pub private: Option<Arc<Landing>>,
}

impl Buffers {
    /// Encrypts whole blocks that begin at this byte of a volume.
    pub(super) fn encrypt(&self, cipher: &Cipher, offset: u64, plain: Bytes) -> Bytes {
        convert(self.lent.as_deref(), plain, |plain, stored| cipher.encrypt(offset, plain, stored))
    }

    /// Decrypts them. Never in place, because they may be in memory that a storage node shares.
    pub(super) fn decrypt(&self, cipher: &Cipher, offset: u64, stored: Bytes) -> Bytes {
        convert(self.private.as_deref(), stored, |stored, plain| cipher.decrypt(offset, stored, plain))
    }

    /// The same for blocks that come in several parts, if there is a cipher.
    pub(super) fn decrypt_all(
        &self,
        cipher: Option<&Cipher>,
        mut offset: u64,
        mut parts: Vec<Bytes>,
    ) -> Vec<Bytes> {
        let Some(cipher) = cipher else { return parts };
        for part in &mut parts {
            *part = self.decrypt(cipher, offset, std::mem::take(part));
            offset += part.len() as u64;
        }
        parts
    }
}

fn convert(memory: Option<&Landing>, input: Bytes, apply: impl FnOnce(&[u8], &mut [u8])) -> Bytes {
    // Zeros stay zeros, and those of holes and of write-zeroes take no memory so far.
    if is_zeros(&input) {
        return input;
    }
    match memory.filter(|_| (LARGE_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&input.len())) {
        Some(memory) => {
            let mut output = memory.take(input.len());
            apply(&input, output.unfilled());
            output.advance(input.len());
            output.freeze()
        }
        None => {
            let mut output = vec![0; input.len()];
            apply(&input, &mut output);
            output.into()
        }
    }
}
