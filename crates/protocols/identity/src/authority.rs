//! A certificate authority (CA) with its key, and the certificates that it signs.

use crate::credentials::{Credentials, Key};
use crate::file::{blocks, read_file, to_pem};
use crate::{Error, Trust};
use aws_lc_rs::digest::{SHA256, digest};
use quoin_api::v1;
use quoin_types::identity::{Certified, Principal, Role};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SignatureAlgorithm,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::path::Path;
use zeroize::Zeroizing;

/// What a certificate's URI has before its principal.
pub(crate) const URI_PREFIX: &str = "quoin:";

/// The line before the second CA of a file. Without it, a further key may be that of a root, which must not be trusted.
const NEXT: &str = "# The next CA, from `quoin identity rotate-ca`:";

/// Follows from a CA's public key, so it stays the same if only the certificate is renewed.
pub type AuthorityId = [u8; 16];

/// The id of the CA with this certificate.
pub(crate) fn id_of(certificate: &[u8]) -> Result<AuthorityId, Error> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(Error::invalid("a CA's certificate"))?;
    if !parsed.is_ca() {
        return Err(Error::Invalid("the certificate is not that of a CA".to_owned()));
    }
    let mut id = [0; 16];
    id.copy_from_slice(&digest(&SHA256, parsed.public_key().raw).as_ref()[..16]);
    Ok(id)
}

/// The DNS name in the certificates of a role that accepts connections. It is fixed, so that addresses can change.
pub(crate) fn server_name(role: Role) -> Option<&'static str> {
    match role {
        Role::Manager => Some("manager.quoin.internal"),
        Role::StorageNode => Some("storage-node.quoin.internal"),
        Role::Mover => Some("mover.quoin.internal"),
        Role::Gateway | Role::Controller | Role::Admin | Role::ReadOnly => None,
    }
}

/// A CA that can sign.
pub struct Authority {
    id: AuthorityId,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority({})", quoin_types::hex::encode(&self.id))
    }
}

impl Authority {
    /// A new CA, as the text of its file.
    pub fn generate() -> Result<Zeroizing<String>, Error> {
        let key = KeyPair::generate().map_err(Error::invalid("cannot make a key"))?;
        let mut params = CertificateParams::default();
        // Verifiers find a CA by its name, so two that are trusted together should not have the same.
        let name = quoin_types::hex::encode(&digest(&SHA256, &key.subject_public_key_info()).as_ref()[..4]);
        params.distinguished_name = named(format!("Quoin CA {name}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(Error::invalid("cannot make a certificate"))?;
        Ok(Zeroizing::new(certificate.pem() + &Zeroizing::new(key.serialize_pem())))
    }

    /// Reads a key and its certificate. Other certificates, such as those of a root above it, are ignored.
    pub fn from_pem(text: &[u8]) -> Result<Self, Error> {
        let blocks = blocks(text)?;
        let key = blocks.iter().find(|block| block.tag().ends_with("PRIVATE KEY"));
        let key = key.ok_or_else(|| Error::Invalid("it has no private key in PEM".to_owned()))?;
        let unusable = || Error::Invalid("its key is encrypted, or is not ECDSA, Ed25519 or RSA".to_owned());
        let key = PrivateKeyDer::from_pem_slice(Zeroizing::new(pem::encode(key)).as_bytes())
            .map_err(|_| unusable())?;
        let key = KeyPair::try_from(&key).map_err(|_| unusable())?;
        let is_own = |der: &&[u8]| {
            x509_parser::parse_x509_certificate(der)
                .is_ok_and(|(_, parsed)| parsed.public_key().subject_public_key.data == key.public_key_raw())
        };
        let certificate = blocks.iter().map(pem::Pem::contents).find(is_own);
        let certificate =
            certificate.ok_or_else(|| Error::Invalid("it has no certificate for its key".to_owned()))?;
        let certificate = CertificateDer::from(certificate.to_vec());
        let id = id_of(&certificate)?;
        let issuer =
            Issuer::from_ca_cert_der(&certificate, key).map_err(Error::invalid("its certificate"))?;
        let authority = Self { id, certificate, issuer };
        authority.try_out()?;
        Ok(authority)
    }

    /// Reads a CA's file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        Self::from_pem(read_file(path)?.as_bytes()).map_err(Error::in_file(path))
    }

    /// Reads a CA's file, with the next CA if a manager has stored one in it.
    pub fn load_all(path: &Path) -> Result<Vec<Self>, Error> {
        let text = read_file(path)?;
        let all = text.splitn(2, NEXT).map(|part| Self::from_pem(part.as_bytes()));
        all.collect::<Result<_, _>>().map_err(Error::in_file(path))
    }

    /// The text from which [`Authority::load_all`] reads one or two CAs.
    pub fn file_of<'a>(all: impl Iterator<Item = &'a Self>) -> Zeroizing<String> {
        let texts: Vec<Zeroizing<String>> = all.map(Self::to_pem).collect();
        Zeroizing::new(Vec::from_iter(texts.iter().map(|text| text.as_str())).join(&format!("{NEXT}\n")))
    }

    /// Somebody else's CA may have constraints that our certificates do not meet.
    fn try_out(&self) -> Result<(), Error> {
        let trust = Trust::new(v1::Trust { authorities: vec![self.to_message()], ..v1::Trust::default() })?;
        let own = Credentials::self_signed(Key::generate()?, Principal::new(Role::Manager, 1), [self])?;
        trust.verify(own.certificates()).map(drop).map_err(Error::invalid("what it signs would be refused"))
    }

    /// Its id.
    pub fn id(&self) -> AuthorityId {
        self.id
    }

    /// Its certificate, without the key.
    pub fn certificate_pem(&self) -> String {
        to_pem("CERTIFICATE", &self.certificate)
    }

    /// Its certificate and its key, as the text of a file.
    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.certificate_pem() + &Zeroizing::new(self.issuer.key().serialize_pem()))
    }

    /// Its id and certificate.
    pub fn to_message(&self) -> v1::Authority {
        v1::Authority { id: self.id.to_vec(), certificate: self.certificate.to_vec() }
    }

    /// Signs a certificate. It is valid from 1975 to 4096, so no clock matters.
    pub fn sign(&self, Certified { principal, serial, public_key }: &Certified) -> Result<Vec<u8>, Error> {
        let text = |text: &str| text.try_into().map_err(Error::invalid("a name"));
        let mut params = CertificateParams::default();
        params.distinguished_name = named(principal.to_string());
        params.serial_number = Some((*serial).into());
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(text(&format!("{URI_PREFIX}{principal}"))?)];
        if let Some(name) = server_name(principal.role) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names.push(SanType::DnsName(text(name)?));
        }
        let signed = params.signed_by(&PublicKey(public_key), &self.issuer);
        Ok(signed.map_err(Error::invalid("cannot sign a certificate"))?.der().to_vec())
    }
}

fn named(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}
