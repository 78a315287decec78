//! Keeps the repositories open. Each is probed now and then, and opened afresh if that fails or its key file has changed.

use crate::driver::{Event, Events};
use crate::{Config, PATIENCE};
use futures_util::future::{join_all, try_join};
use quoin_backup::Repository;
use quoin_backup_shell::{Error, Limit, Limits, Location, Settings};
use quoin_mover::upload_wait_max;
use quoin_types::Backoff;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Requests to a bucket cost money, so this is not short.
const REOPEN_EVERY: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));

/// A repository, opened twice. Each has its own turns, so that no client's read waits behind the uploads of jobs.
struct Open {
    for_jobs: Repository,
    for_restores: Repository,
    location: Location,
    /// If not, it is kept for its id, and for its key: once both copies of that are lost, it only exists here.
    is_usable: bool,
}

/// The repositories that have been opened, by their names. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Repositories(Arc<Mutex<BTreeMap<String, Open>>>);

impl Repositories {
    pub(crate) fn find(&self, id: &[u8]) -> Option<Repository> {
        self.usable(id, |open| &open.for_jobs)
    }

    pub(crate) fn find_for_restores(&self, id: &[u8]) -> Option<Repository> {
        self.usable(id, |open| &open.for_restores)
    }

    fn usable(&self, id: &[u8], which: fn(&Open) -> &Repository) -> Option<Repository> {
        self.lock().values().filter(|open| open.is_usable).map(which).find(|one| one.id() == id).cloned()
    }

    /// Keeps a repository, and returns its id. Orders name only that, and a copy has the same. So neither of the two is
    /// used, because a backup could end up in the wrong one.
    fn insert(&self, name: &str, open: Open, events: &Events) -> Result<[u8; 16], String> {
        let refusal = |other: &str| {
            format!("it is the same as repository {other}, or a copy; a mover can only have one")
        };
        let (id, mut all) = (open.for_jobs.id(), self.lock());
        let mut result = Ok(id);
        for (other, known) in all.iter_mut().filter(|(other, _)| *other != name) {
            if known.for_jobs.id() == id && known.location != open.location {
                if std::mem::take(&mut known.is_usable) {
                    // The mover may be stopping.
                    let _ = events.send(Event::Opened(other.clone(), Err(refusal(name))));
                }
                result = Err(refusal(other));
            }
        }
        all.insert(name.to_owned(), Open { is_usable: result.is_ok(), ..open });
        result
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Open>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn keep_open(&self, config: &Config, events: &Events) -> Infallible {
        let limits = Limits {
            uploads: config.upload_rate.map(|rate| Limit::new(rate, upload_wait_max(config.jobs_max, rate))),
            downloads: config.download_rate.map(|rate| Limit::new(rate, Duration::ZERO)),
        };
        let all = &config.repositories;
        join_all(all.iter().map(|(name, settings)| self.keep_one_open(name, settings, &limits, events)))
            .await;
        std::future::pending().await
    }

    async fn keep_one_open(&self, name: &str, settings: &Settings, limits: &Limits, events: &Events) {
        let mut retry = RETRY;
        loop {
            let last = self.lock().get(name).map(|open| open.for_jobs.clone());
            let once = || settings.open_limited(PATIENCE, limits.clone());
            let open = || try_join(once(), once());
            let mut opened = open().await;
            if let (Err(Error::Repository(error)), Some(last)) = (&opened, last)
                && error.is_damage()
                && last.mend_keys().await.is_ok()
            {
                opened = open().await;
            }
            let opened = opened.map_err(|error| error.to_string()).and_then(|(for_jobs, for_restores)| {
                let location = settings.location.clone();
                self.insert(name, Open { for_jobs, for_restores, location, is_usable: true }, events)
            });
            let (opened, pause) = match opened {
                Ok(id) => {
                    retry.reset();
                    (Ok(id), REOPEN_EVERY)
                }
                Err(error) => {
                    self.lock().entry(name.to_owned()).and_modify(|open| open.is_usable = false);
                    (Err(error), retry.next_pause())
                }
            };
            if events.send(Event::Opened(name.to_owned(), opened)).is_err() {
                return;
            }
            tokio::time::sleep(pause).await;
            let usable =
                || self.lock().get(name).filter(|open| open.is_usable).map(|open| open.for_restores.clone());
            while let Some(repository) = usable()
                && settings.still_opens(&repository).await
            {
                tokio::time::sleep(REOPEN_EVERY).await;
            }
        }
    }
}
