//! How a process gets its identity, and keeps it up to date.
//!
//! A member joins once, with a token. From then on its identity file is all that it needs, also while the managers are
//! down. In the background it follows the cluster's trust, and renews its certificate when the CA is replaced.

mod join;
mod keeper;

pub use join::{Invitation, JoinError};

use crate::Managers;
use keeper::Keeper;
use quoin_identity::{IdentityFile, Security};
use quoin_types::identity::{Principal, Role};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often a file is read that another process keeps up to date.
const READ_EVERY: Duration = Duration::from_secs(1);

/// A member's settings. By default it has no identity, and uses plain text.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Membership {
    /// Its identity file, which need not exist.
    pub identity: Option<PathBuf>,
    /// The file with its token.
    pub join: Option<PathBuf>,
    /// The cluster's CAs, if that is a Kubernetes service account token.
    pub join_ca: Option<PathBuf>,
}

/// What a member's directory was used for before this start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Past {
    /// Nothing, or it has none.
    Unused,
    /// A gateway has run in it.
    Used,
    /// It is a disk of some cluster.
    HasData,
}

impl Membership {
    /// Gives `managers` this member's identity, and returns when it may call them. That is when it has joined, unless its
    /// directory was in use before it had a token: an upgrade must not stall its volumes.
    ///
    /// # Errors
    /// A file is unusable, or the managers refuse the token.
    pub async fn begin(&self, managers: &Managers, own: Principal, past: Past) -> Result<(), JoinError> {
        let Some(path) = self.identity.clone() else { return Ok(()) };
        let file = match IdentityFile::load(&path) {
            Err(error) if error.is_missing() && self.join.is_none() => return Ok(()),
            Err(error) if error.is_missing() => {
                // The key is saved first, so that asking again after a crash does not use the token again.
                let mut file = IdentityFile::generate()?;
                file.notes.was_in_use = past != Past::Unused;
                file.save(&path)?;
                file
            }
            loaded => loaded?,
        };
        let (credentials, trust) = file.open()?;
        if let Some(held) = credentials.as_ref().map(|credentials| credentials.principal()) {
            check_holder(&path, held, &own)?;
            managers.security().set((credentials, trust));
        } else if self.join.is_none() {
            return Ok(());
        } else if !file.notes.was_in_use {
            managers.security().forbid_plain_text();
        }
        let mut keeper = Keeper::new(self.clone(), path, file, managers.clone(), own, past);
        keeper.join_first().await?;
        tokio::spawn(keeper.run());
        Ok(())
    }

    /// Reads the files that [`Self::begin`] would read, but writes nothing and calls nobody. Returns a fault of the token
    /// that would only delay joining.
    ///
    /// # Errors
    /// `begin` would fail.
    pub fn check(&self, own: &Principal, past: Past) -> Result<Option<JoinError>, JoinError> {
        let Some(path) = &self.identity else { return Ok(None) };
        let was_in_use = match IdentityFile::load(path) {
            Err(error) if error.is_missing() => past != Past::Unused,
            loaded => {
                let file = loaded?;
                if let (Some(credentials), _) = file.open()? {
                    return check_holder(path, credentials.principal(), own).map(|()| None);
                }
                file.notes.was_in_use
            }
        };
        let Some(token) = &self.join else { return Ok(None) };
        match Invitation::read(token, self.join_ca.as_deref()) {
            Err(error) if !self.may_join_later(was_in_use) => Err(error),
            read => Ok(read.err()),
        }
    }

    /// Whether the process goes on without a good token. In a pod, the files and the managers' CA appear by themselves.
    fn may_join_later(&self, was_in_use: bool) -> bool {
        was_in_use || self.join_ca.is_some()
    }
}

fn check_holder(path: &Path, held: &Principal, own: &Principal) -> Result<(), JoinError> {
    // A controller has no name of its own.
    if held.role == own.role && (held.name == own.name || own.role == Role::Controller) {
        return Ok(());
    }
    let message = format!("{} is the identity of {held}, and this is {own}", path.display());
    Err(JoinError::new(message, "restore the name, or delete that file and give it a new token as `join`"))
}

/// Uses the identity that another process keeps in a file, whenever it appears or changes. Must be called within a tokio
/// runtime.
pub fn share(path: PathBuf, security: Security) {
    let mut last = Vec::new();
    let mut look = move || {
        let read = quoin_identity::read_file(&path);
        let text = match &read {
            Ok(text) => text.as_bytes().to_vec(),
            Err(error) if error.is_missing() => Vec::new(),
            Err(error) => error.to_string().into_bytes(),
        };
        if std::mem::replace(&mut last, text) == last {
            return;
        }
        match read.and_then(|text| IdentityFile::parse(text.as_bytes())?.open()) {
            Ok((None, _)) => {}
            Ok(opened) => security.set(opened),
            Err(error) => tracing::warn!(file = %path.display(), %error, "the identity cannot be used"),
        }
    };
    look();
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(READ_EVERY);
        loop {
            ticks.tick().await;
            look();
        }
    });
}
