//! Which repositories a mover may use (rule B11). Each is probed now and then, and opened afresh if that fails.

use quoin_api::v1;
use quoin_backup::Repository;
use quoin_types::Backoff;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Requests to a bucket cost money, so this is not short.
const PROBE_EVERY: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));

/// How a process reaches one of its repositories.
pub trait Access {
    /// Reads its key file and credentials afresh, and opens it.
    fn open(&self) -> impl Future<Output = Result<Opened, NotOpened>>;

    /// Whether it still works, and its key file is unchanged.
    fn still_opens(&self, repository: &Repository) -> impl Future<Output = bool>;
}

/// A repository, opened once for each of its uses.
#[derive(Clone, Debug)]
pub struct Opened {
    /// For jobs and listings.
    pub for_jobs: Repository,
    /// This has its own turns, so that no client's read waits behind the uploads of jobs.
    pub for_restores: Repository,
    /// This keeps to the rate at which backups are read back.
    pub for_read_back: Repository,
    /// A number that two names share only if they stand for the same location.
    pub location: usize,
}

/// Why a repository cannot be opened.
#[derive(Debug)]
pub struct NotOpened {
    /// For people.
    pub why: String,
    /// See [`quoin_backup::Error::is_damage`].
    pub is_damage: bool,
}

/// The result of [`Repositories::tend`].
#[derive(Debug)]
pub struct Tended {
    /// Pass each to [`Mover::on_opened`](crate::Mover::on_opened). They may be about other repositories too.
    pub news: Vec<(String, Result<[u8; 16], String>)>,
    /// When to tend this one again.
    pub pause: Duration,
}

#[derive(Clone, Default)]
struct Entry {
    /// It is kept even if it is not usable: for its id, and for its key, which may be lost everywhere else.
    last: Option<Opened>,
    is_usable: bool,
    /// The pause after the last failure; zero after a success.
    retry: Duration,
}

/// A mover's repositories, by their names. Clones share them, so that any thread can look one up.
#[derive(Clone, Default)]
pub struct Repositories(Arc<Mutex<BTreeMap<String, Entry>>>);

impl Repositories {
    /// The repository with this id, if it may be used.
    pub fn find(&self, id: &[u8]) -> Option<Repository> {
        self.usable(id).map(|open| open.for_jobs)
    }

    /// The same, for those who must not wait behind jobs.
    pub fn find_for_restores(&self, id: &[u8]) -> Option<Repository> {
        self.usable(id).map(|open| open.for_restores)
    }

    /// The same, for an attempt with this order.
    pub fn find_for(&self, order: &v1::BackupOrder) -> Option<Repository> {
        let kind = order.task.as_ref().and_then(|task| task.kind.as_ref());
        let reads_back = matches!(kind, Some(v1::backup_task::Kind::ReadBack(_)));
        self.usable(&order.repository_id)
            .map(|open| if reads_back { open.for_read_back } else { open.for_jobs })
    }

    /// Whether the repository with this name may be used.
    pub fn is_open(&self, name: &str) -> bool {
        self.lock().get(name).is_some_and(|entry| entry.is_usable)
    }

    /// Carries out an order of the [`Lookout`](crate::Lookout). It will look again, so it believes a single listing.
    pub async fn look(&self, order: v1::LookOrder) -> v1::Sighting {
        let Some(repository) = self.find_for_restores(&order.repository_id) else {
            let trouble = "the mover cannot open the repository".to_owned();
            return v1::Sighting { order: Some(order), trouble, ..Default::default() };
        };
        crate::look(&repository.listing_once(), order).await
    }

    fn usable(&self, id: &[u8]) -> Option<Opened> {
        let all = self.lock();
        let usable = all.values().filter(|entry| entry.is_usable);
        usable.filter_map(|entry| entry.last.as_ref()).find(|open| open.for_jobs.id() == id).cloned()
    }

    /// Probes or opens a repository. Call it at the start, and again after each pause that it returns.
    pub async fn tend(&self, name: &str, access: &impl Access) -> Tended {
        let Entry { last, is_usable, .. } = self.lock().get(name).cloned().unwrap_or_default();
        if let Some(last) = &last
            && is_usable
            && access.still_opens(&last.for_restores).await
        {
            return Tended { news: Vec::new(), pause: PROBE_EVERY };
        }
        let mut opened = access.open().await;
        if let Some(last) = &last
            && opened.as_ref().is_err_and(|error| error.is_damage)
            && last.for_jobs.mend_keys().await.is_ok()
        {
            opened = access.open().await;
        }
        self.record(name, opened)
    }

    fn record(&self, name: &str, opened: Result<Opened, NotOpened>) -> Tended {
        let mut all = self.lock();
        let mut own = all.remove(name).unwrap_or_default();
        let mut news = Vec::new();
        let mut result = opened.as_ref().map(|open| open.for_jobs.id()).map_err(|error| error.why.clone());
        if let Ok(open) = opened {
            // Orders name only the id, which a copy shares. So a backup could end up in the wrong one.
            let id = open.for_jobs.id();
            let is_copy = |known: &Opened| known.for_jobs.id() == id && known.location != open.location;
            for (other, entry) in all.iter_mut().filter(|(_, entry)| entry.last.as_ref().is_some_and(is_copy))
            {
                if std::mem::take(&mut entry.is_usable) {
                    news.push((other.clone(), Err(same_as(name))));
                }
                result = Err(same_as(other));
            }
            own.last = Some(open);
        }
        own.is_usable = result.is_ok();
        own.retry = if own.is_usable { Duration::ZERO } else { RETRY.after(own.retry) };
        let pause = if own.is_usable { PROBE_EVERY } else { own.retry };
        all.insert(name.to_owned(), own);
        news.push((name.to_owned(), result));
        Tended { news, pause }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn same_as(other: &str) -> String {
    format!("it is the same as repository {other}, or a copy; a mover can only have one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_after_failures_doubles_up_to_a_limit() {
        let repositories = Repositories::default();
        let fail = |()| repositories.record("main", Err(NotOpened { why: String::new(), is_damage: false }));
        assert_eq!([(); 6].map(fail).map(|tended| tended.pause.as_secs()), [1, 2, 4, 8, 16, 16]);
    }
}
