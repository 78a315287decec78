//! A process's own key, and its certificates.

use crate::trust::contents;
use crate::{Authority, Error};
use quoin_types::identity::{Certified, Principal};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, SigningKey};
use rustls::crypto::aws_lc_rs::sign::any_ecdsa_type;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::sync::Arc;

/// The serial number of certificates that a CA's owner signs for itself. No revocation reaches it.
const OWN_SERIAL: u64 = u64::MAX;

/// A private key. Cheap to clone.
#[derive(Clone)]
pub struct Key(Arc<KeyPair>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    /// A new key.
    pub fn generate() -> Result<Self, Error> {
        let pair =
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Error::invalid("cannot make a key"))?;
        Ok(Self(Arc::new(pair)))
    }

    pub(crate) fn from_der(der: &[u8]) -> Result<Self, Error> {
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &PKCS_ECDSA_P256_SHA256);
        Ok(Self(Arc::new(pair.map_err(Error::invalid("its key"))?)))
    }

    pub(crate) fn der(&self) -> &[u8] {
        self.0.serialized_der()
    }

    /// Its public key.
    pub fn public(&self) -> &[u8] {
        self.0.public_key_raw()
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.0.sign(message).map_err(Error::invalid("cannot sign"))
    }
}

/// A key with its certificate.
///
/// The owner of several CAs has a certificate from each, and presents them all. So while one CA replaces another, it
/// need not know which of them the other side trusts.
#[derive(Clone)]
pub struct Credentials {
    pub(crate) key: Key,
    principal: Principal,
    pub(crate) for_tls: Arc<CertifiedKey>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.principal)
    }
}

impl Credentials {
    /// Combines a key with its certificates.
    pub fn new(key: Key, certificates: Vec<Vec<u8>>) -> Result<Self, Error> {
        let certified = certificates.first().and_then(|first| contents(first));
        let certified = certified.filter(|certified| certified.public_key == key.public());
        let Certified { principal, .. } = certified
            .ok_or_else(|| Error::Invalid("it has no certificate of Quoin for its key".to_owned()))?;
        let signer =
            any_ecdsa_type(&PrivatePkcs8KeyDer::from(key.der()).into()).map_err(Error::invalid("its key"))?;
        let for_tls = Arc::new(CertifiedKey::new(certificates.into_iter().map(Into::into).collect(), signer));
        Ok(Self { key, principal, for_tls })
    }

    /// The credentials that the owner of some CAs gives to itself.
    pub fn self_signed<'a>(
        key: Key,
        principal: Principal,
        authorities: impl IntoIterator<Item = &'a Authority>,
    ) -> Result<Self, Error> {
        let own = Certified { principal, serial: OWN_SERIAL, public_key: key.public().to_vec() };
        Self::new(
            key,
            authorities.into_iter().map(|authority| authority.sign(&own)).collect::<Result<_, _>>()?,
        )
    }

    /// Whose they are.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The certificates.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.for_tls.cert
    }
}
