//! One attempt to join.

use crate::{Managers, Refusal, is_unreachable};
use quoin_api::v1;
use quoin_identity::{IdentityFile, Key, Token, TokenError, Trust, read_file};
use std::fmt;
use std::path::Path;
use tonic::{Code, Status};

/// Why a process cannot join, or cannot use its identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinError {
    /// What is wrong.
    pub message: String,
    /// What to do about it. May be empty.
    pub hint: String,
    /// Whether no manager has answered, so that nothing is known about the token.
    pub is_unanswered: bool,
}

impl JoinError {
    pub(super) fn new(message: impl fmt::Display, hint: &str) -> Self {
        Self { message: message.to_string(), hint: hint.to_owned(), is_unanswered: false }
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if self.hint.is_empty() { Ok(()) } else { write!(f, "\n  hint: {}", self.hint) }
    }
}

impl std::error::Error for JoinError {}

impl From<quoin_identity::Error> for JoinError {
    fn from(error: quoin_identity::Error) -> Self {
        Self::new(error, "")
    }
}

impl From<Status> for JoinError {
    fn from(status: Status) -> Self {
        let Refusal { message, hint, .. } = Refusal::from(&status);
        let is_unanswered = is_unreachable(&status) || status.code() == Code::Aborted;
        Self { message: format!("cannot join the cluster: {message}"), hint, is_unanswered }
    }
}

/// What lets somebody join.
#[derive(Debug)]
pub struct Invitation {
    request: v1::JoinRequest,
    /// Whom it may be shown to.
    pub(super) trust: Trust,
    /// The managers' addresses, if it has them.
    pub managers: Vec<String>,
}

impl Invitation {
    /// Reads a join token or, with `ca`, a Kubernetes service account token.
    pub fn read(token: &Path, ca: Option<&Path>) -> Result<Self, JoinError> {
        let hint = "an admin creates a token with `quoin token create`; save it in that file, for the user that reads it";
        let text =
            read_file(token).map_err(|error| JoinError::new(error, if ca.is_none() { hint } else { "" }))?;
        if let Some(ca) = ca {
            let trust = Trust::from_pem(read_file(ca)?.as_bytes())
                .map_err(|error| JoinError::new(format!("{}: {error}", ca.display()), ""))?;
            let service_account = text.trim().to_owned();
            return Ok(Self {
                request: v1::JoinRequest { service_account, ..Default::default() },
                trust,
                managers: Vec::new(),
            });
        }
        Token::parse(text.as_bytes()).and_then(Self::of).map_err(|error| {
            JoinError::new(format!("{}: {error}", token.display()), "copy the whole token again")
        })
    }

    /// What a join token offers.
    pub fn of(token: Token) -> Result<Self, TokenError> {
        let trust = token.trust()?;
        let v1::TokenContent { secret, managers, .. } = token.0;
        Ok(Self { request: v1::JoinRequest { secret, ..Default::default() }, trust, managers })
    }

    /// Gets a certificate for somebody who will not keep it up to date: a person, or a pod that runs one command.
    pub async fn log_in(self, addresses: &[String]) -> Result<IdentityFile, JoinError> {
        self.join(addresses, Key::generate()?, v1::JoinRequest::default()).await
    }

    /// Asks the managers at these addresses for a certificate. `who` has the role and the name, unless the token decides
    /// them.
    pub async fn join(
        self,
        addresses: &[String],
        key: Key,
        who: v1::JoinRequest,
    ) -> Result<IdentityFile, JoinError> {
        let managers = Managers::new(addresses).map_err(|error| JoinError::new(error, ""))?.quiet();
        managers.security().set((None, self.trust));
        let v1::JoinRequest { secret, service_account, .. } = self.request;
        let request = v1::JoinRequest { secret, service_account, public_key: key.public().to_vec(), ..who };
        let issued = managers
            .identity(request, |mut client, request| async move { client.join(request).await })
            .await?;
        let notes = v1::IdentityNotes { trust: issued.trust, ..Default::default() };
        let file = IdentityFile { key, certificate: Some(issued.certificate), notes };
        file.open()?;
        Ok(file)
    }
}
