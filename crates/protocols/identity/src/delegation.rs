//! A person's permission for one console to act in their name, for some hours.
//!
//! The person signs it, so logging in stores nothing with the managers, and revoking the person ends it. It only counts
//! on a connection of the console that it names.

use crate::{Credentials, Error, Peer, Trust};
use prost::Message;
use quoin_api::v1;
use quoin_types::identity::Principal;
use std::time::Duration;

const CONTEXT: &[u8] = b"Quoin delegation\0";
/// How long a delegation lasts.
pub const DELEGATION_LASTS: Duration = Duration::from_secs(12 * 3600);
/// By how much the signer's clock may be ahead.
const AHEAD_MAX_MS: u64 = 300_000;

/// A delegation that was verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delegated {
    /// Who has signed it.
    pub person: Peer,
    /// What it says.
    pub terms: v1::Delegation,
}

impl Credentials {
    /// Signs a delegation, which only counts if these are a person's credentials.
    pub fn delegate(&self, terms: &v1::Delegation) -> Result<Vec<u8>, Error> {
        self.sign_for(CONTEXT, terms.encode_to_vec())
    }
}

impl Trust {
    /// Verifies a delegation that `holder` presents at this time.
    pub fn verify_delegation(
        &self,
        signed: &[u8],
        holder: &Principal,
        unix_ms: u64,
    ) -> Result<Delegated, Error> {
        let (person, terms) = self.verify_for(CONTEXT, "the login", signed)?;
        let terms = v1::Delegation::decode(terms.as_slice()).map_err(Error::invalid("the login"))?;
        let signer = &person.certified.principal;
        let trouble = if !signer.role.is_person() {
            format!("only people can log in, and {signer} is not a person")
        } else if terms.holder != holder.to_string() {
            format!("the login is for another console than {holder}")
        } else if terms.created_unix_ms > unix_ms.saturating_add(AHEAD_MAX_MS) {
            "the login was made in the future: check the clocks".to_owned()
        } else if Duration::from_millis(unix_ms.saturating_sub(terms.created_unix_ms)) > DELEGATION_LASTS {
            "the login has expired".to_owned()
        } else {
            return Ok(Delegated { person, terms });
        };
        Err(Error::Invalid(trouble))
    }
}
