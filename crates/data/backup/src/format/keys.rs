//! Keys, and what is derived from them.

use aws_lc_rs::{aead, hkdf, hmac};
use quoin_types::key::parse_key_file;
use std::fmt;
use zeroize::Zeroizing;

const SALT: &[u8] = b"quoin backup 1";

/// The keyed hash of an extent or an index node. Hashes can be compared across the series of one repository.
pub type Hash = [u8; 16];

/// The key in a key file, or the repository key that it wraps. Its `Debug` output does not show it.
#[derive(Clone)]
pub struct Key(Zeroizing<[u8; 32]>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    /// Takes bytes from a secure random source.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Reads the text of a key file.
    pub fn from_file(text: &str) -> Option<Self> {
        let mut key = Self::new([0; 32]);
        parse_key_file(text.as_bytes(), &mut key.0).map(|()| key)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0[..]
    }

    /// A name for the key that reveals nothing about it. That of a repository key is the id of the repository.
    pub fn id(&self) -> [u8; 16] {
        first_half(self.derive(&[b"id"]).bytes())
    }

    pub(crate) fn hasher(&self) -> Hasher {
        Hasher(hmac::Key::new(hmac::HMAC_SHA256, self.derive(&[b"hash"]).bytes()))
    }

    pub(crate) fn cipher(&self, object: &str) -> aead::LessSafeKey {
        let key = self.derive(&[b"object ", object.as_bytes()]);
        aead::LessSafeKey::new(
            aead::UnboundKey::new(&aead::AES_256_GCM, key.bytes()).expect("it has 32 bytes"),
        )
    }

    fn derive(&self, info: &[&[u8]]) -> Self {
        let mut derived = Self::new([0; 32]);
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(self.bytes());
        let expanded = extracted.expand(info, hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut derived.0[..]));
        expanded.expect("32 bytes are one block of SHA-256");
        derived
    }
}

/// Computes [`Hash`]es.
pub(crate) struct Hasher(hmac::Key);

impl Hasher {
    pub(crate) fn hash(&self, content: &[u8]) -> Hash {
        first_half(hmac::sign(&self.0, content).as_ref())
    }
}

fn first_half(bytes: &[u8]) -> [u8; 16] {
    std::array::from_fn(|at| bytes[at])
}
