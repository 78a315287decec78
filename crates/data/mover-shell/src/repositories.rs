//! Keeps the repositories open. Each is opened afresh now and then, which reads its files again and notices faults.

use crate::driver::{Event, Events};
use crate::{Config, PATIENCE};
use futures_util::future::{join_all, try_join};
use quoin_backup::Repository;
use quoin_backup_shell::{Error, Settings, UploadLimit};
use quoin_mover::upload_wait_max;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Requests to a bucket cost money, so this is not short.
const REOPEN_EVERY: Duration = Duration::from_secs(60);
/// After a failure the pause begins with this, and doubles.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(16);

/// A repository, opened twice. Each has its own turns, so that no client's read waits behind the uploads of jobs.
struct Open {
    for_jobs: Repository,
    for_restores: Repository,
}

/// The repositories that are open, by their names. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Repositories(Arc<Mutex<BTreeMap<String, Open>>>);

impl Repositories {
    pub(crate) fn find(&self, id: &[u8]) -> Option<Repository> {
        self.lock().values().map(|open| &open.for_jobs).find(|repository| repository.id() == id).cloned()
    }

    pub(crate) fn find_for_restores(&self, id: &[u8]) -> Option<Repository> {
        self.lock().values().map(|open| &open.for_restores).find(|repository| repository.id() == id).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Open>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn keep_open(&self, config: &Config, events: &Events) -> Infallible {
        let limit =
            config.upload_rate.map(|rate| UploadLimit::new(rate, upload_wait_max(config.jobs_max, rate)));
        let all = &config.repositories;
        join_all(
            all.iter().map(|(name, settings)| self.keep_one_open(name, settings, limit.as_ref(), events)),
        )
        .await;
        std::future::pending().await
    }

    async fn keep_one_open(
        &self,
        name: &str,
        settings: &Settings,
        limit: Option<&UploadLimit>,
        events: &Events,
    ) {
        let mut retry = RETRY_MIN;
        loop {
            // If both copies of the repository key are lost, it only exists in this process.
            let last = self.lock().get(name).map(|open| open.for_jobs.clone());
            let open = || try_join(settings.open_limited(PATIENCE, limit.cloned()), settings.open(PATIENCE));
            let mut opened = open().await;
            if let (Err(Error::Repository(error)), Some(last)) = (&opened, last)
                && error.is_damage()
                && last.mend_keys().await.is_ok()
            {
                opened = open().await;
            }
            let (opened, pause) = match opened {
                Ok((for_jobs, for_restores)) => {
                    let id = for_jobs.id();
                    self.lock().insert(name.to_owned(), Open { for_jobs, for_restores });
                    retry = RETRY_MIN;
                    (Ok(id), REOPEN_EVERY)
                }
                Err(error) => {
                    self.lock().remove(name);
                    let pause = retry;
                    retry = (retry * 2).min(RETRY_MAX);
                    (Err(error.to_string()), pause)
                }
            };
            if events.send(Event::Opened(name.to_owned(), opened)).is_err() {
                return;
            }
            tokio::time::sleep(pause).await;
        }
    }
}
