//! Data keys, and how they are wrapped.

use crate::Cipher;
use aws_lc_rs::hmac;
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrap};
use quoin_types::key::{KEY_BYTES, parse_key_file};
use quoin_types::{DataKeyId, KeyId, KeyName, WrappedKey};
use std::fmt;
use zeroize::Zeroizing;

/// The length of a data key.
pub const DATA_KEY_BYTES: usize = quoin_os::xts::KEY_BYTES;
/// AES key wrap (RFC 3394) adds this much, by which it recognises a wrong key.
const CHECK_BYTES: usize = 8;
/// The data key is wrapped with AES-256 key wrap, and encrypts blocks as [`Cipher`] does.
const SCHEME: u8 = 1;

/// The key that encrypts a volume's blocks.
pub struct DataKey(Box<Zeroizing<[u8; DATA_KEY_BYTES]>>);

/// A key that encrypts data keys.
pub struct WrappingKey(Box<Zeroizing<[u8; KEY_BYTES]>>);

/// Why a data key could not be unwrapped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnwrapError {
    /// It was wrapped with another key, or has been changed since.
    #[error("it is not the key that the volume was encrypted with")]
    WrongKey,
    /// A later version has wrapped it.
    #[error("the volume was encrypted by a later version of quoin (scheme {0})")]
    UnknownScheme(u8),
}

impl DataKey {
    /// Makes a key of the bytes that `fill` stores, which must be random.
    ///
    /// # Errors
    /// Those of `fill`.
    pub fn generate<E>(fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let mut key = Self(Box::new(Zeroizing::new([0; DATA_KEY_BYTES])));
        fill(key.0.as_mut_slice())?;
        Ok(key)
    }

    /// Its public id.
    pub fn id(&self) -> DataKeyId {
        DataKeyId(id_of(self.0.as_slice(), b"quoin data key id"))
    }

    /// Expands it for use.
    pub fn cipher(&self) -> Cipher {
        Cipher::new(self.id(), &self.0)
    }
}

impl WrappingKey {
    /// Reads the text of a key file.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut key = Self(Box::new(Zeroizing::new([0; KEY_BYTES])));
        parse_key_file(text, &mut key.0)?;
        Some(key)
    }

    fn id(&self) -> KeyId {
        KeyId(id_of(self.0.as_slice(), b"quoin key id"))
    }

    /// Wraps a data key. `name` is the one under which this key is found again.
    pub fn wrap(&self, name: KeyName, key: &DataKey) -> WrappedKey {
        let mut sealed = vec![0; DATA_KEY_BYTES + CHECK_BYTES];
        self.expand().wrap(key.0.as_slice(), &mut sealed).expect("the lengths are right");
        WrappedKey::new(SCHEME, key.id(), self.id(), name, sealed)
    }

    /// Unwraps a data key.
    ///
    /// # Errors
    /// [`UnwrapError`].
    pub fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, UnwrapError> {
        if wrapped.scheme() != SCHEME {
            return Err(UnwrapError::UnknownScheme(wrapped.scheme()));
        }
        if wrapped.key_id() != self.id() || wrapped.sealed().len() != DATA_KEY_BYTES + CHECK_BYTES {
            return Err(UnwrapError::WrongKey);
        }
        let key = DataKey::generate(|bytes| self.expand().unwrap(wrapped.sealed(), bytes).map(drop)).ok();
        // The managers go by the id alone, so it must be true. XTS refuses a key whose halves are equal.
        let (half, id) = (DATA_KEY_BYTES / 2, wrapped.id());
        key.filter(|key| key.id() == id && key.0[..half] != key.0[half..]).ok_or(UnwrapError::WrongKey)
    }

    fn expand(&self) -> AesKek {
        AesKek::new(&AES_256, self.0.as_slice()).expect("the length is right")
    }
}

fn id_of(key: &[u8], kind: &[u8]) -> [u8; 16] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), kind);
    *tag.as_ref().first_chunk().expect("a tag has 32 bytes")
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id())
    }
}

impl fmt::Debug for WrappingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrappingKey")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Made with OpenSSL, from the byte table in the manual.
    const WRAPPED: &str = "514b455901a88876898553332d3051ba9b813b9ee1\
                           8a19dcea5aad2b6bb6ce4098176cc36b0874656e616e742d61\
                           b5bb2296501cf760c0dbc00c4a05c06b503263fea87b852e4965f7807ed4e486ecf2c419\
                           b58d5fb32604d3b2b87c1468111d0db8da31eb2477f5f93c8348106eeb55308a919139dc";

    pub(crate) fn data_key() -> DataKey {
        DataKey(Box::new(Zeroizing::new(std::array::from_fn(|at| at as u8))))
    }

    fn wrapping_key(digits: &str) -> WrappingKey {
        WrappingKey::parse(digits.repeat(32).as_bytes()).unwrap()
    }

    #[test]
    fn a_wrapped_key_has_the_documented_bytes() {
        let wrapped = wrapping_key("5a").wrap("tenant-a".parse().unwrap(), &data_key());
        assert_eq!(hex::encode(wrapped.to_bytes()), WRAPPED);
        assert_eq!(wrapping_key("5A").unwrap(&wrapped).unwrap().0, data_key().0);
    }

    #[test]
    fn neither_a_wrong_key_nor_any_damage_gives_a_wrong_data_key() {
        let bytes = hex::decode(WRAPPED).unwrap();
        let unwrap = |digits, bytes: &[u8]| {
            Some(wrapping_key(digits).unwrap(&WrappedKey::parse(bytes).ok()?).map(drop))
        };
        assert_eq!(unwrap("5b", &bytes), Some(Err(UnwrapError::WrongKey)));
        assert_eq!(unwrap("5a", &bytes[..bytes.len() - 8]), Some(Err(UnwrapError::WrongKey)));
        // The name only says where to look for the key.
        for at in (0..bytes.len()).filter(|at| !(38..46).contains(at)) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 2;
            assert_ne!(unwrap("5a", &damaged), Some(Ok(())), "{at}");
        }
        let later = [b"QKEY\x02", &bytes[5..]].concat();
        assert_eq!(unwrap("5a", &later), Some(Err(UnwrapError::UnknownScheme(2))));
    }

    #[test]
    fn debug_output_has_no_key() {
        let (key, id) = (data_key(), "a88876898553332d3051ba9b813b9ee1");
        let printed = format!("{:?} {key:?} {:?}", wrapping_key("5a"), key.cipher());
        assert_eq!(printed, format!("WrappingKey DataKey({id}) Cipher({id})"));
    }
}
