//! Keys, and what is derived from them.

use aws_lc_rs::{aead, hkdf, hmac};
use quoin_types::hex;
use std::fmt;
use zeroize::Zeroizing;

const SALT: &[u8] = b"quoin backup 1";
/// What the line in a key file begins with, so that another file is not mistaken for one.
const PREFIX: &str = "quoin-backup-key-";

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

    /// Reads a key file: one line with the key, and any number of empty lines and comments.
    pub fn from_file(text: &str) -> Option<Self> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let digits = lines.next()?.strip_prefix(PREFIX).filter(|digits| digits.len() == 64)?;
        let (first, second) = digits.split_at_checked(32)?;
        let mut key = Self::new([0; 32]);
        key.0[..16].copy_from_slice(&hex::decode_16(first).ok()?);
        key.0[16..].copy_from_slice(&hex::decode_16(second).ok()?);
        lines.next().is_none().then_some(key)
    }

    /// The content of its key file.
    pub fn to_file(&self) -> Zeroizing<String> {
        let digits = Zeroizing::new(hex::encode(self.bytes()));
        let comment = "# Without this key, nobody can read the backups. Keep a copy outside the cluster.\n";
        Zeroizing::new([comment, PREFIX, digits.as_str(), "\n"].concat())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0[..]
    }

    /// A name for the key that reveals nothing about it. That of a repository key is the id of the repository.
    pub(crate) fn id(&self) -> [u8; 16] {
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
