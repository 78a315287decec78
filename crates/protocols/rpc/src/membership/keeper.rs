//! Keeps a member's identity file up to date.

use super::{Invitation, JoinError, Membership, Past};
use crate::{Managers, is_distrust};
use quoin_api::v1;
use quoin_identity::{IdentityFile, Key};
use quoin_types::identity::Principal;
use std::path::PathBuf;
use std::time::Duration;
use tonic::Status;

/// The pause after the managers did not answer.
const ASK_AGAIN: Duration = Duration::from_millis(300);
/// The pause after they refused.
const JOIN_AGAIN: Duration = Duration::from_secs(2);

pub(super) struct Keeper {
    settings: Membership,
    path: PathBuf,
    /// What the process uses. It may be newer than the file.
    file: IdentityFile,
    is_saved: bool,
    /// The key with which it joins. One that has been refused may be stolen, so joining again takes a new one.
    next_key: Option<Key>,
    managers: Managers,
    who: v1::JoinRequest,
    /// The last trouble that was logged.
    trouble: String,
}

impl Keeper {
    pub(super) fn new(
        settings: Membership,
        path: PathBuf,
        file: IdentityFile,
        managers: Managers,
        own: Principal,
        past: Past,
    ) -> Self {
        let who = v1::JoinRequest {
            role: own.role.to_string(),
            name: own.name,
            has_data: past == Past::HasData,
            ..Default::default()
        };
        let next_key = file.certificate.is_none().then(|| file.key.clone());
        Self { settings, path, file, is_saved: true, next_key, managers, who, trouble: String::new() }
    }

    /// Joins, unless it has. One that may use plain text meanwhile tries only once.
    pub(super) async fn join_first(&mut self) -> Result<(), JoinError> {
        while self.file.certificate.is_none() {
            let Err(error) = self.join().await else { break };
            if !(error.is_unanswered || self.settings.may_join_later(self.file.notes.was_in_use)) {
                return Err(error);
            }
            let pause = self.note(&error);
            if self.file.notes.was_in_use {
                break;
            }
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    pub(super) async fn run(mut self) {
        loop {
            let must_join = self.file.certificate.is_none()
                || self.follow().await.is_err_and(|status| is_distrust(&status));
            let pause = match must_join {
                true if self.settings.join.is_none() => JOIN_AGAIN,
                true => self.join().await.map_or_else(|error| self.note(&error), |()| ASK_AGAIN),
                false => ASK_AGAIN,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Logs a trouble if it is new, and returns how long to wait.
    fn note(&mut self, JoinError { message, hint, is_unanswered }: &JoinError) -> Duration {
        if std::mem::replace(&mut self.trouble, message.clone()) != *message {
            tracing::warn!(
                error = message,
                hint,
                "cannot get or store this process's identity; trying again"
            );
        }
        if *is_unanswered { ASK_AGAIN } else { JOIN_AGAIN }
    }

    async fn join(&mut self) -> Result<(), JoinError> {
        let Some(token) = &self.settings.join else { return Ok(()) };
        let invitation = Invitation::read(token, self.settings.join_ca.as_deref())?;
        // Otherwise whoever has stolen a former CA could pose as the managers, with the help of a forgotten token.
        let known = self.managers.security().trust();
        if invitation.trust.message().authorities.iter().all(|one| known.message().has_retired(&one.id)) {
            return Err(JoinError::new(
                "the token is from before the CA was replaced",
                "create a new one, with this member's --name",
            ));
        }
        let key = self.next_key.clone().map_or_else(Key::generate, Ok)?;
        self.next_key = Some(key.clone());
        let file = invitation.join(self.managers.addresses(), key, self.who.clone()).await?;
        save(file.clone(), self.path.clone()).await?;
        self.managers.security().set(file.open()?);
        (self.file, self.is_saved, self.next_key) = (file, true, None);
        self.trouble.clear();
        tracing::info!(identity = %self.path.display(), "joined the cluster");
        Ok(())
    }

    /// Follows the cluster's trust until the stream ends.
    async fn follow(&mut self) -> Result<(), Status> {
        let mut stream = self.managers.watch_trust().await?;
        let mut confirmed = None;
        loop {
            let Some(trust) = stream.message().await? else { return Ok(()) };
            self.take(trust, None).await?;
            let trust = self.managers.security().trust();
            let authorities = Some((trust.message().newest().to_vec(), trust.message().signer.clone()));
            if confirmed != authorities {
                self.renew().await?;
                confirmed = authorities;
            }
        }
    }

    /// Tells the managers which CAs the file has, and takes the certificate that they may answer with.
    async fn renew(&mut self) -> Result<(), Status> {
        let (own, trust) = (self.managers.security().credentials(), self.managers.security().trust());
        let verified = own.and_then(|own| trust.verify(own.certificates()).ok());
        let request = v1::RenewRequest {
            issuer: verified.map(|own| own.issuers[0].to_vec()).unwrap_or_default(),
            newest: trust.message().newest().to_vec(),
            transient: self.settings.join_ca.is_some(),
        };
        let issued = self
            .managers
            .identity(request, |mut client, request| async move { client.renew(request).await })
            .await?;
        let Some(trust) = issued.trust.filter(|_| !issued.certificate.is_empty()) else { return Ok(()) };
        // This ends the connection, and so the stream. The next one confirms the certificate.
        self.take(trust, Some(issued.certificate)).await?;
        tracing::info!("the certificate was renewed, because the cluster has a new CA");
        Ok(())
    }

    /// Uses news at once, and stores it. A manager that lags must not take anything back.
    async fn take(&mut self, trust: v1::Trust, certificate: Option<Vec<u8>>) -> Result<(), Status> {
        let unusable = |error: quoin_identity::Error| Status::internal(error.to_string());
        let (mut file, known) = (self.file.clone(), self.file.notes.trust.clone().unwrap_or_default());
        if trust.cluster_id != known.cluster_id || trust.revision > known.revision {
            self.is_saved &= v1::Trust { revision: trust.revision, ..known } == trust;
            file.notes.trust = Some(trust);
        }
        if certificate.is_some() {
            (file.certificate, self.is_saved) = (certificate, false);
        }
        self.managers.security().set(file.open().map_err(unusable)?);
        self.file = file;
        if !self.is_saved {
            let saved = save(self.file.clone(), self.path.clone()).await;
            saved.inspect_err(|error| _ = self.note(&JoinError::new(error, ""))).map_err(unusable)?;
            self.is_saved = true;
        }
        Ok(())
    }
}

/// The disk may be slow, and the caller's thread may be serving I/O.
async fn save(file: IdentityFile, path: PathBuf) -> Result<(), quoin_identity::Error> {
    let saved = tokio::task::spawn_blocking(move || file.save(&path)).await;
    saved.unwrap_or_else(|ended| Err(quoin_identity::Error::Invalid(ended.to_string())))
}
