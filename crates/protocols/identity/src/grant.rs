//! Signs and verifies grants. A storage node verifies one without asking anybody, so no failover waits for it.

use crate::{Credentials, Error, Peer, Trust};
use prost::Message;
use quoin_api::v1;
use quoin_types::identity::Role;
use rustls::pki_types::CertificateDer;

/// Comes before what is signed, so that the signature is of no use for anything else.
const CONTEXT: &[u8] = b"Quoin grant\0";
/// The longest signed grant. One with a single certificate has about 600 bytes.
const SIGNED_BYTES_MAX: usize = 32 << 10;

impl Credentials {
    /// Signs a grant, which only counts if these are a manager's credentials.
    pub fn sign(&self, grant: &v1::Grant) -> Result<Vec<u8>, Error> {
        self.sign_for(CONTEXT, grant.encode_to_vec())
    }

    pub(crate) fn sign_for(&self, context: &[u8], grant: Vec<u8>) -> Result<Vec<u8>, Error> {
        let signature = self.key.sign(&[context, &grant].concat())?;
        let certificates = self.certificates().iter().map(|certificate| certificate.to_vec()).collect();
        Ok(v1::SignedGrant { grant, signature, certificates }.encode_to_vec())
    }
}

impl Trust {
    /// A grant that a manager has signed. The caller checks its cluster and its holder.
    pub fn verify_grant(&self, signed: &[u8]) -> Result<v1::Grant, Error> {
        let (signer, grant) = self.verify_for(CONTEXT, "a grant", signed)?;
        if signer.certified.principal.role != Role::Manager {
            return Err(Error::Invalid(format!("a grant is signed by {}", signer.certified.principal)));
        }
        v1::Grant::decode(grant.as_slice()).map_err(Error::invalid("a grant"))
    }

    /// Who has signed something, and what. `what` names it in errors.
    pub(crate) fn verify_for(
        &self,
        context: &[u8],
        what: &str,
        signed: &[u8],
    ) -> Result<(Peer, Vec<u8>), Error> {
        let v1::SignedGrant { grant, signature, certificates } = decode(what, signed)?;
        let certificates: Vec<CertificateDer<'_>> = certificates.into_iter().map(Into::into).collect();
        let signer = self.verify(&certificates).map_err(Error::invalid(&format!("{what}'s signer")))?;
        let algorithm = &aws_lc_rs::signature::ECDSA_P256_SHA256_ASN1;
        aws_lc_rs::signature::UnparsedPublicKey::new(algorithm, &signer.certified.public_key)
            .verify(&[context, &grant].concat(), &signature)
            .map_err(|_| Error::Invalid(format!("{what}'s signature is wrong")))?;
        Ok((signer, grant))
    }
}

/// What a signed grant claims. Only for passing it on to somebody who verifies it.
pub fn read_unchecked(signed: &[u8]) -> Result<v1::Grant, Error> {
    v1::Grant::decode(decode("a grant", signed)?.grant.as_slice()).map_err(Error::invalid("a grant"))
}

fn decode(what: &str, signed: &[u8]) -> Result<v1::SignedGrant, Error> {
    if signed.len() > SIGNED_BYTES_MAX {
        return Err(Error::Invalid(format!("{what} is too long")));
    }
    v1::SignedGrant::decode(signed).map_err(Error::invalid(what))
}
