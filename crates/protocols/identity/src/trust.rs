//! Checks certificates against a cluster's CAs and revocations.

use crate::Error;
use crate::authority::{AuthorityId, URI_PREFIX, id_of};
use crate::file::blocks;
use quoin_api::v1;
use quoin_types::identity::Certified;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::extensions::GeneralName;

/// The most certificates that are looked at when somebody presents several.
const CERTIFICATES_MAX: usize = 8;
/// Certificates are checked as of this moment in 2033, so that a wrong clock shuts nobody out.
const FIXED_TIME: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));

/// AES-128 comes first, because it is the fastest where processors support it. Elsewhere ChaCha20 does.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let mut cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    if !quoin_os::processor::has_aes() {
        cipher_suites.rotate_right(1);
    }
    Arc::new(CryptoProvider { cipher_suites, ..default_provider() })
});

/// Why a certificate does not count.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Untrusted {
    /// No trusted CA has signed it.
    #[error("the certificate is from another CA")]
    OtherAuthority,
    /// It is not one of ours, or breaks its CA's constraints.
    #[error("the certificate is not valid ({0})")]
    Invalid(String),
    /// It was revoked.
    #[error("the certificate of {0} was revoked")]
    Revoked(String),
}

impl Untrusted {
    /// The word by which programs recognise it.
    pub fn code(&self) -> &'static str {
        match self {
            Self::OtherAuthority => "other_ca",
            Self::Invalid(_) => "invalid_certificate",
            Self::Revoked(_) => "revoked",
        }
    }
}

/// Somebody whose certificate was verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// What the certificate says.
    pub certified: Certified,
    /// The trusted CAs that have signed it; not empty.
    pub issuers: Vec<AuthorityId>,
}

/// A [`v1::Trust`] that is ready to check certificates. The default trusts nobody, and requires nothing.
#[derive(Clone, Default, Debug)]
pub struct Trust {
    message: v1::Trust,
    anchors: Vec<(AuthorityId, TrustAnchor<'static>)>,
}

impl Trust {
    /// Parses the CAs' certificates.
    pub fn new(message: v1::Trust) -> Result<Self, Error> {
        let anchor = |authority: &v1::Authority| {
            let certificate = CertificateDer::from(authority.certificate.as_slice());
            let anchor = webpki::anchor_from_trusted_cert(&certificate).map_err(Error::invalid("a CA"))?;
            Ok((id_of(&certificate)?, anchor.to_owned()))
        };
        let anchors = message.authorities.iter().map(anchor).collect::<Result<_, Error>>()?;
        Ok(Self { message, anchors })
    }

    /// The trust of somebody who only knows the certificates of some CAs.
    pub fn of(certificates: impl IntoIterator<Item = Vec<u8>>) -> Result<Self, Error> {
        let authority =
            |certificate: Vec<u8>| Ok(v1::Authority { id: id_of(&certificate)?.to_vec(), certificate });
        let authorities: Vec<_> = certificates.into_iter().map(authority).collect::<Result<_, Error>>()?;
        if authorities.is_empty() {
            return Err(Error::Invalid("it has no certificate".to_owned()));
        }
        Self::new(v1::Trust { authorities, required: true, ..v1::Trust::default() })
    }

    /// The same as [`Trust::of`], from a PEM text.
    pub fn from_pem(text: &[u8]) -> Result<Self, Error> {
        Self::of(
            blocks(text)?
                .into_iter()
                .filter(|block| block.tag() == "CERTIFICATE")
                .map(pem::Pem::into_contents),
        )
    }

    /// What it was made from.
    pub fn message(&self) -> &v1::Trust {
        &self.message
    }

    /// Verifies the first certificate, or a later one that says the same. The caller must make sure that the other
    /// side has the first one's key.
    pub fn verify<'a>(&self, certificates: &'a [CertificateDer<'a>]) -> Result<Peer, Untrusted> {
        let certified = certificates.first().and_then(|first| contents(first));
        let certified = certified.ok_or_else(|| Untrusted::Invalid("it names no role".to_owned()))?;
        let (mut issuers, mut refusal) = (Vec::new(), Untrusted::OtherAuthority);
        // The keys are also compared as webpki reads them, since that is what the handshake has checked.
        let key = |certificate| {
            EndEntityCert::try_from(certificate).ok().map(|read| read.subject_public_key_info())
        };
        let is_same = |other: &&'a CertificateDer<'a>| {
            key(*other) == key(&certificates[0]) && contents(other).as_ref() == Some(&certified)
        };
        for certificate in certificates.iter().take(CERTIFICATES_MAX).filter(is_same) {
            for (id, anchor) in &self.anchors {
                match verify(certificate, anchor) {
                    Ok(()) => issuers.push(*id),
                    Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {}
                    Err(error) => refusal = Untrusted::Invalid(error.to_string()),
                }
            }
        }
        if issuers.is_empty() {
            return Err(refusal);
        }
        let peer = Peer { certified, issuers };
        self.still_trusts(&peer).map(|()| peer)
    }

    /// Whether somebody who was verified earlier still counts. This takes no cryptography.
    pub fn still_trusts(&self, Peer { certified, issuers }: &Peer) -> Result<(), Untrusted> {
        if !self.anchors.iter().any(|(id, _)| issuers.contains(id)) {
            return Err(Untrusted::OtherAuthority);
        }
        match self.message.is_revoked(&certified.principal, certified.serial) {
            true => Err(Untrusted::Revoked(certified.principal.to_string())),
            false => Ok(()),
        }
    }
}

/// No intermediates are allowed: only the CA itself signs.
fn verify(certificate: &CertificateDer<'_>, anchor: &TrustAnchor<'_>) -> Result<(), webpki::Error> {
    let (algorithms, anchors) =
        (PROVIDER.signature_verification_algorithms.all, std::slice::from_ref(anchor));
    let certificate = EndEntityCert::try_from(certificate)?;
    certificate
        .verify_for_usage(algorithms, anchors, &[], FIXED_TIME, KeyUsage::client_auth(), None, None)
        .map(drop)
}

/// What a certificate claims, without verifying it.
pub(crate) fn contents(certificate: &[u8]) -> Option<Certified> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let principal =
        parsed.subject_alternative_name().ok()??.value.general_names.iter().find_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(URI_PREFIX)?.parse().ok(),
            _ => None,
        })?;
    let public_key = parsed.public_key().subject_public_key.data.to_vec();
    Some(Certified { principal, serial: u64::try_from(&parsed.serial).ok()?, public_key })
}
