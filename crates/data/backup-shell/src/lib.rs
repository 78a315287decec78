//! Connects `quoin_backup` to the world: to S3 or a directory ([`Store`]), to a snapshot on the storage nodes
//! ([`Job`]), and to NBD clients ([`serve`]). It also reads the [`Settings`] of repositories, and their secrets.
//!
//! It decides nothing about backups. Everything here must be called within a tokio runtime.

mod job;
mod key_files;
mod nbd;
mod profiles;
mod secrets;
mod settings;
mod store;

pub use job::Job;
pub use key_files::add_key_file;
pub use nbd::serve;
pub use secrets::random;
pub use settings::{Access, Location, ReadBack, S3, Settings};
pub use store::{Limit, Limits, Store};

use quoin_backup::{Action, Key, Repository, Trouble};
use std::path::Path;
use std::time::Duration;
use store::Lane;

/// Reading the system's certificates takes a while on a busy machine.
const PREPARATION_MIN: Duration = Duration::from_secs(10);

/// Why a repository cannot be used. No variant contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// Its settings are wrong, or a file that they name.
    #[error("{message}")]
    Settings {
        /// What is wrong.
        message: String,
        /// What to do about it.
        hint: &'static str,
    },
    /// It cannot be reached, or not be understood.
    #[error(transparent)]
    Repository(#[from] quoin_backup::Error),
}

impl Error {
    fn settings(message: impl Into<String>, hint: &'static str) -> Self {
        Self::Settings { message: message.into(), hint }
    }

    fn unusable(place: impl std::fmt::Display, trouble: Trouble) -> Self {
        quoin_backup::Error::Bucket { action: Action::List, object: place.to_string(), trouble }.into()
    }
}

impl Settings {
    /// Opens the repository. A request that gets no answer is repeated for `patience`.
    ///
    /// # Errors
    /// A secret cannot be read, or the repository cannot be opened with it.
    pub async fn open(&self, patience: Duration) -> Result<Repository, Error> {
        self.open_limited(patience, Limits::default()).await
    }

    /// The same with limits on its transfers.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub async fn open_limited(&self, patience: Duration, limits: Limits) -> Result<Repository, Error> {
        let (key, mut store) = self.prepare(patience).await?;
        store.limits = limits;
        Ok(Repository::open(store.start(), &key).await?)
    }

    /// Creates the repository unless it exists, and tries every permission. Also returns whether it is new. Its bucket or
    /// directory must exist, so that a mistyped name or a disk that is not mounted is noticed.
    ///
    /// # Errors
    /// A secret cannot be read, a request fails, or another repository is there.
    pub async fn init(&self, patience: Duration) -> Result<(Repository, bool), Error> {
        let (key, store) = self.prepare(patience).await?;
        Ok(Repository::init(store.start(), &key, Key::new(random()), random()).await?)
    }

    /// Does what opening the repository does before its first request.
    ///
    /// # Errors
    /// A secret cannot be read, or the directory is missing.
    pub async fn check_files(&self) -> Result<(), Error> {
        self.prepare(PREPARATION_MIN).await.map(drop)
    }

    /// Reads the files that the settings name. Any of them may be on a share that hangs.
    async fn prepare(&self, patience: Duration) -> Result<(Key, Store), Error> {
        let lane = match &self.location {
            Location::Directory(root) => Lane::of(root),
            Location::S3(_) => Lane::of(Path::new(&self.url)),
        };
        let own = self.clone();
        let read = move || -> Result<(Key, Store), Error> {
            Ok((secrets::read_key(&own.key_file)?, Store::new(&own.location, patience)?))
        };
        lane.probe(patience.max(PREPARATION_MIN), read)
            .await
            .map_err(|trouble| Error::unusable(&self.url, trouble))?
    }
}
