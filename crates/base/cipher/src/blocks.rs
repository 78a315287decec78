//! Encrypts and decrypts the blocks of a volume (rule K1).

use quoin_os::xts::{Direction, KEY_BYTES, Xts};
use quoin_types::block::is_zeros;
use quoin_types::{BLOCK_BYTES, DataKeyId};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// Encrypts each block of 4 KiB with AES-256-XTS, with its number in the volume as the tweak.
///
/// A block of zeros stays one, in both directions, because that is what holes and trimmed blocks read as.
///
/// Clones of it take turns, so a thread that does much work should get its own from the [`DataKey`](crate::DataKey).
#[derive(Clone)]
pub struct Cipher(Arc<Expanded>);

struct Expanded {
    id: DataKeyId,
    encrypt: Mutex<Xts>,
    decrypt: Mutex<Xts>,
}

impl Cipher {
    pub(crate) fn new(id: DataKeyId, key: &[u8; KEY_BYTES]) -> Self {
        let expand = |direction| Mutex::new(Xts::new(key, direction));
        Self(Arc::new(Expanded {
            id,
            encrypt: expand(Direction::Encrypt),
            decrypt: expand(Direction::Decrypt),
        }))
    }

    /// The id of its data key.
    pub fn id(&self) -> DataKeyId {
        self.0.id
    }

    /// Encrypts the blocks that begin at this byte of the volume. No plain data passes through `stored`.
    ///
    /// # Panics
    /// Unless both are the same whole blocks.
    pub fn encrypt(&self, offset: u64, plain: &[u8], stored: &mut [u8]) {
        apply(&self.0.encrypt, offset, plain, stored);
    }

    /// The reverse of [`Cipher::encrypt`].
    ///
    /// # Panics
    /// Unless both are the same whole blocks.
    pub fn decrypt(&self, offset: u64, stored: &[u8], plain: &mut [u8]) {
        apply(&self.0.decrypt, offset, stored, plain);
    }
}

fn apply(xts: &Mutex<Xts>, offset: u64, input: &[u8], output: &mut [u8]) {
    assert!(
        input.len() == output.len() && (offset | input.len() as u64).is_multiple_of(BLOCK_BYTES),
        "not whole blocks"
    );
    let mut xts = xts.lock().unwrap_or_else(PoisonError::into_inner);
    let blocks = input.chunks_exact(BLOCK_BYTES as usize).zip(output.chunks_exact_mut(BLOCK_BYTES as usize));
    for (number, (input, output)) in (offset / BLOCK_BYTES..).zip(blocks) {
        if is_zeros(input) { output.fill(0) } else { xts.apply(number, input, output) }
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cipher({})", self.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::tests::data_key;
    use aws_lc_rs::digest::{SHA256, digest};
    use quoin_types::limits::VOLUME_BYTES_MAX;

    const BLOCK: usize = BLOCK_BYTES as usize;

    #[test]
    fn the_last_blocks_of_the_largest_volume_are_encrypted_as_openssl_does() {
        let (cipher, offset) = (data_key().cipher(), VOLUME_BYTES_MAX - 3 * BLOCK_BYTES);
        let mut plain: Vec<u8> = (0..3 * BLOCK).map(|at| at as u8).collect();
        plain[BLOCK..2 * BLOCK].fill(0);
        let (mut stored, mut read) = (vec![0xee; 3 * BLOCK], vec![0xee; 3 * BLOCK]);
        cipher.encrypt(offset, &plain, &mut stored);
        assert!(is_zeros(&stored[BLOCK..2 * BLOCK]));
        assert_eq!(
            hex::encode(digest(&SHA256, &stored)),
            "24b7f25bff9417065a141699acd77a3ec0847b0e24beb3dcde641ce1eaf88205"
        );
        cipher.decrypt(offset, &stored, &mut read);
        assert_eq!(read, plain);
    }

    #[test]
    fn a_block_with_a_single_bit_is_encrypted_whole() {
        for at in [0, BLOCK / 2, BLOCK - 1] {
            let (mut plain, mut stored) = ([0; BLOCK], [0; BLOCK]);
            plain[at] = 1;
            data_key().cipher().encrypt(0, &plain, &mut stored);
            assert!(!stored.chunks(16).any(is_zeros), "{at}");
        }
    }

    #[test]
    #[should_panic(expected = "not whole blocks")]
    fn part_of_a_block_is_never_left_as_it_is() {
        data_key().cipher().encrypt(0, &[1; BLOCK + 512], &mut [0; BLOCK + 512]);
    }
}
