//! The cryptography of encrypted volumes. It reads no file and draws no random numbers: `quoin_keys` does that.
//!
//! Each volume has a random [`DataKey`], whose [`Cipher`] encrypts its blocks. The data key is only ever stored as a
//! [`WrappedKey`](quoin_types::WrappedKey), encrypted with a named [`WrappingKey`] that the operator keeps. No type
//! here prints a key, and all of them wipe theirs when they are dropped.

mod blocks;
mod keys;

pub use blocks::Cipher;
pub use keys::{DATA_KEY_BYTES, DataKey, UnwrapError, WrappingKey};
