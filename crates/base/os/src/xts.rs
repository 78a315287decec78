//! AES-256-XTS (IEEE 1619) from aws-lc, whose safe binding does not offer this mode. `quoin_cipher` decides what is
//! encrypted with it.

use aws_lc_sys::{
    EVP_CIPHER_CTX, EVP_CIPHER_CTX_free, EVP_CIPHER_CTX_new, EVP_CipherInit_ex, EVP_CipherUpdate,
    EVP_aes_256_xts,
};
use std::ffi::c_int;
use std::ptr::{NonNull, null, null_mut};

/// The length of a key: one half encrypts the data, and the other the tweak.
pub const KEY_BYTES: usize = 64;
/// The shortest and the longest data unit.
const UNIT_BYTES: std::ops::RangeInclusive<usize> = 16..=16 << 20;

/// What an [`Xts`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// It encrypts.
    Encrypt,
    /// It decrypts.
    Decrypt,
}

/// A key that is expanded for one direction. The library wipes it when this is dropped.
#[derive(Debug)]
pub struct Xts(NonNull<EVP_CIPHER_CTX>);

// SAFETY: the context is plain memory that only this value points to, and the library ties it to no thread.
unsafe impl Send for Xts {}

impl Xts {
    /// Expands a key.
    ///
    /// # Panics
    /// If its halves are equal, which the standard forbids.
    pub fn new(key: &[u8; KEY_BYTES], direction: Direction) -> Self {
        // This finds out which instructions the processor has. It does nothing the second time.
        aws_lc_sys::init();
        // SAFETY: it has no preconditions, and returns a context that we own, or null.
        let xts = Self(NonNull::new(unsafe { EVP_CIPHER_CTX_new() }).expect("there is memory"));
        let encrypts = c_int::from(direction == Direction::Encrypt);
        // SAFETY: the context is valid, and the key has the 64 bytes that this cipher reads. It is not kept.
        let result = unsafe {
            EVP_CipherInit_ex(xts.0.as_ptr(), EVP_aes_256_xts(), null_mut(), key.as_ptr(), null(), encrypts)
        };
        assert_eq!(result, 1, "the halves of an XTS key must differ");
        xts
    }

    /// Encrypts or decrypts the data unit with this number. Nothing but the result is ever stored in `output`.
    ///
    /// # Panics
    /// Unless both have the same length, from 16 bytes to 16 MiB.
    pub fn apply(&mut self, unit: u64, input: &[u8], output: &mut [u8]) {
        assert!(input.len() == output.len() && UNIT_BYTES.contains(&input.len()), "not a data unit");
        let (context, tweak) = (self.0.as_ptr(), u128::from(unit).to_le_bytes());
        let (length, mut written) = (input.len() as c_int, 0);
        // SAFETY: the context is valid, and borrowed exclusively. The first call keeps its cipher, key and direction,
        // and copies the 16 bytes of the tweak. The second reads `length` bytes and, since XTS buffers nothing, writes
        // as many. Both slices have that length, and cannot overlap.
        let is_done = unsafe {
            EVP_CipherInit_ex(context, null(), null_mut(), null(), tweak.as_ptr(), -1) == 1
                && EVP_CipherUpdate(context, output.as_mut_ptr(), &raw mut written, input.as_ptr(), length)
                    == 1
        };
        assert!(is_done && written == length, "XTS has refused a valid data unit");
    }
}

impl Drop for Xts {
    fn drop(&mut self) {
        // SAFETY: the context is valid, and is not used again.
        unsafe { EVP_CIPHER_CTX_free(self.0.as_ptr()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Vectors 10 to 14 of IEEE 1619-2007, annex B, which are those for AES-256. They differ only in the data unit.
    const KEY: [u128; 4] = [
        0x27182818284590452353602874713526,
        0x62497757247093699959574966967627,
        0x31415926535897932384626433832795,
        0x02884197169399375105820974944592,
    ];
    /// The data unit, and the first and last 16 bytes of the ciphertext.
    const VECTORS: [(u64, u128, u128); 5] = [
        (0xff, 0x1c3b3a102f770386e4836c99e370cf9b, 0xc4f36ffda9fcea70b9c6e693e148c151),
        (0xffff, 0x77a31251618a15e6b92d1d66dffe7b50, 0xa4f9e27b42af8100cb9d59cef9645803),
        (0xffffff, 0xe387aaa58ba483afa7e8eb469778317e, 0x2263a1eef52dd6888c309f5a7d712826),
        (0xffffffff, 0xbf53d2dade78e822a4d949a9bc6766b0, 0x4c82f335abb152c4a93411373aaa8220),
        (0xffffffffff, 0x64497e5a831e4a932c09be3e5393376d, 0xd609d273ad5b0d59631c531f6a0a57b9),
    ];

    #[test]
    fn it_agrees_with_the_vectors_of_ieee_1619() {
        let key = KEY.map(u128::to_be_bytes).concat().try_into().unwrap();
        let (mut encrypt, mut decrypt) =
            (Xts::new(&key, Direction::Encrypt), Xts::new(&key, Direction::Decrypt));
        let plain: [u8; 512] = std::array::from_fn(|at| at as u8);
        for (unit, first, last) in VECTORS {
            let (mut encrypted, mut decrypted) = ([0; 512], [0; 512]);
            encrypt.apply(unit, &plain, &mut encrypted);
            assert_eq!(encrypted[..16], first.to_be_bytes(), "{unit:x}");
            assert_eq!(encrypted[496..], last.to_be_bytes(), "{unit:x}");
            decrypt.apply(unit, &encrypted, &mut decrypted);
            assert_eq!(decrypted, plain, "{unit:x}");
        }
    }

    #[test]
    #[should_panic(expected = "must differ")]
    fn a_key_with_equal_halves_is_refused() {
        Xts::new(&[1; KEY_BYTES], Direction::Encrypt);
    }
}
