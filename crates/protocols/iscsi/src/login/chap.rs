//! CHAP's secrets and arithmetic (RFC 1994). The order of its messages is in `security`.

use sha2::Digest;
use std::fmt;
use subtle::ConstantTimeEq;

/// Without encryption, a secret needs 96 bits (9.2.1).
const SECRET_BYTES_MIN: usize = 12;
const SECRET_BYTES_MAX: usize = 255;

/// A CHAP secret. It is never shown, and compared in constant time.
#[derive(Clone)]
pub struct Secret(Box<[u8]>);

/// A secret is too short or too long.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a CHAP secret must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes")]
pub struct SecretError;

impl Secret {
    /// Checks the length.
    pub fn new(bytes: &[u8]) -> Result<Self, SecretError> {
        let is_valid = (SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&bytes.len());
        is_valid.then(|| Self(bytes.into())).ok_or(SecretError)
    }

    /// Stands in for the secret of an unknown user, so that refusing one takes as long as refusing a wrong secret.
    pub(super) fn decoy() -> Self {
        Self([0; SECRET_BYTES_MIN].into())
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// What the target knows of a CHAP user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Credentials {
    /// What the initiator must know.
    pub secret: Secret,
    /// How the target proves itself if the initiator asks it to.
    pub target: Option<TargetCredentials>,
}

/// The target's side of mutual CHAP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetCredentials {
    /// The target's user name.
    pub name: String,
    /// It must differ from the initiator's.
    pub secret: Secret,
}

/// A hash function, with IANA's number for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Algorithm {
    Md5 = 5,
    Sha1 = 6,
    Sha256 = 7,
    Sha3_256 = 8,
}

impl Algorithm {
    /// The strongest one in the value of `CHAP_A`.
    pub(crate) fn strongest(offer: &str) -> Option<Self> {
        let is_offered =
            |own: &Self| offer.split(',').any(|value| crate::text::number(value) == Some(*own as u32));
        [Self::Sha3_256, Self::Sha256, Self::Sha1, Self::Md5].into_iter().find(is_offered)
    }

    /// The length of a hash, and so of the target's challenge.
    pub(super) fn hash_bytes(self) -> usize {
        match self {
            Self::Md5 => 16,
            Self::Sha1 => 20,
            Self::Sha256 | Self::Sha3_256 => 32,
        }
    }

    /// The response to a challenge (RFC 1994, 4.1).
    pub(crate) fn response(self, identifier: u8, secret: &Secret, challenge: &[u8]) -> Vec<u8> {
        let parts = [&[identifier], &*secret.0, challenge];
        match self {
            Self::Md5 => hash::<md5::Md5>(parts),
            Self::Sha1 => hash::<sha1::Sha1>(parts),
            Self::Sha256 => hash::<sha2::Sha256>(parts),
            Self::Sha3_256 => hash::<sha3::Sha3_256>(parts),
        }
    }
}

fn hash<D: Digest>(parts: [&[u8]; 3]) -> Vec<u8> {
    parts.into_iter().fold(D::new(), D::chain_update).finalize().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_96_bits_and_is_not_shown() {
        assert_eq!(Secret::new(b"eleven-byte"), Err(SecretError));
        assert_eq!(format!("{:?}", Secret::new(b"twelve-bytes")), "Ok(Secret(..))");
    }
}
