//! Answers that all viewers share. An answer is only fetched again when somebody wants it, and never twice at once.

use parking_lot::Mutex;
use quoin_rpc::Refusal;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

/// An answer is stale this long after it should have been replaced.
const STALE_AFTER: Duration = Duration::from_secs(8);
/// How long a page waits for a new answer if it has one that is good enough.
const BRIEFLY: Duration = Duration::from_millis(50);
/// The most answers of one kind that are kept, and the most that are fetched at once.
const ENTRIES_MAX: usize = 64;
const FETCHES_MAX: usize = 4;
/// How long a fetch may take.
const FETCH_MAX: Duration = Duration::from_secs(120);

/// What is known about something.
pub(crate) struct Known<V> {
    last: Option<Arc<V>>,
    /// Since it arrived.
    pub(crate) age: Duration,
    pub(crate) is_stale: bool,
    /// Why the last fetch has failed.
    pub(crate) trouble: Option<String>,
    /// Whether the managers say that it does not exist.
    pub(crate) is_gone: bool,
}

impl<V> Known<V> {
    /// The last answer, however old. Whoever shows it must say if it is stale.
    pub(crate) fn last(&self) -> Option<&V> {
        self.last.as_deref()
    }

    /// The last answer, unless it is stale.
    pub(crate) fn fresh(&self) -> Option<&V> {
        self.last().filter(|_| !self.is_stale)
    }
}

struct State<V> {
    last: Option<(Arc<V>, Instant)>,
    failure: Option<Status>,
    is_fetching: bool,
    /// When the last fetch has ended. `None` if there was none, or if something was changed since it began.
    fetched: Option<Instant>,
    changes: u64,
    wanted: Instant,
}

type Entry<V> = Arc<watch::Sender<State<V>>>;

pub(crate) struct Cache<K, V> {
    entries: Mutex<BTreeMap<K, Entry<V>>>,
    fetches: Arc<Semaphore>,
    /// How long an answer is used before it is fetched again.
    lasts: fn(&V) -> Duration,
    /// How long a page waits if it has no answer that is good enough.
    patience: Duration,
}

impl<K: Ord + Clone, V: Send + Sync + 'static> Cache<K, V> {
    pub(crate) fn new(lasts: fn(&V) -> Duration, patience: Duration) -> Self {
        Self { entries: Mutex::default(), fetches: Arc::new(Semaphore::new(FETCHES_MAX)), lasts, patience }
    }

    /// Makes the next pages wait for new answers, because something was changed.
    pub(crate) fn expire(&self) {
        for entry in self.entries.lock().values() {
            entry.send_modify(|state| (state.fetched, state.changes) = (None, state.changes + 1));
        }
    }

    pub(crate) async fn get<F>(&self, key: &K, fetch: impl FnOnce() -> F) -> Known<V>
    where
        F: Future<Output = Result<V, Status>> + Send + 'static,
    {
        self.get_within(self.patience, key, fetch).await
    }

    /// The same with another patience. The fetch continues after that, so a later page gets its answer.
    pub(crate) async fn get_within<F>(
        &self,
        mut patience: Duration,
        key: &K,
        fetch: impl FnOnce() -> F,
    ) -> Known<V>
    where
        F: Future<Output = Result<V, Status>> + Send + 'static,
    {
        let Some(entry) = self.entry(key) else {
            let trouble = Some("too many different pages are open".to_owned());
            return Known { last: None, age: Duration::ZERO, is_stale: false, trouble, is_gone: false };
        };
        let mut begins = None;
        entry.send_if_modified(|state| {
            let lasts = match (&state.last, &state.failure) {
                (Some((value, _)), None) => (self.lasts)(value),
                _ => Duration::from_secs(2),
            };
            if !state.is_fetching && state.fetched.is_none_or(|at| at.elapsed() >= lasts) {
                (state.is_fetching, begins) = (true, Some(state.changes));
            }
            // While the managers fail, waiting would only make every page slow.
            if state.fetched.is_some() && (state.failure.is_some() || self.known(state).fresh().is_some()) {
                patience = BRIEFLY.min(patience);
            }
            state.wanted = Instant::now();
            false
        });
        if let Some(changes) = begins {
            tokio::spawn(refresh(entry.clone(), self.fetches.clone(), changes, fetch()));
        }
        let _ = timeout(patience, entry.subscribe().wait_for(|state| !state.is_fetching)).await;
        self.known(&entry.borrow())
    }

    fn known(&self, state: &State<V>) -> Known<V> {
        let age = state.last.as_ref().map_or(Duration::ZERO, |(_, at)| at.elapsed());
        let last = state.last.as_ref().map(|(value, _)| value.clone());
        Known {
            is_stale: last.as_ref().is_some_and(|value| age > (self.lasts)(value) + STALE_AFTER),
            last,
            age,
            trouble: state.failure.as_ref().map(|status| Refusal::from(status).message),
            is_gone: state.failure.as_ref().is_some_and(|status| status.code() == Code::NotFound),
        }
    }

    /// `None` if all entries are being fetched, so that none can make room.
    fn entry(&self, key: &K) -> Option<Entry<V>> {
        let mut entries = self.entries.lock();
        if entries.len() == ENTRIES_MAX && !entries.contains_key(key) {
            let idle = entries.iter().filter(|(_, entry)| !entry.borrow().is_fetching);
            let oldest = idle.min_by_key(|(_, entry)| entry.borrow().wanted)?.0.clone();
            entries.remove(&oldest);
        }
        let empty = || State {
            last: None,
            failure: None,
            is_fetching: false,
            fetched: None,
            changes: 0,
            wanted: Instant::now(),
        };
        Some(entries.entry(key.clone()).or_insert_with(|| Arc::new(watch::Sender::new(empty()))).clone())
    }
}

async fn refresh<V>(
    entry: Entry<V>,
    fetches: Arc<Semaphore>,
    changes: u64,
    fetch: impl Future<Output = Result<V, Status>>,
) {
    let _permit = fetches.acquire().await;
    let answer =
        timeout(FETCH_MAX, fetch).await.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")));
    entry.send_modify(|state| {
        let now = Instant::now();
        (state.is_fetching, state.fetched) = (false, (state.changes == changes).then_some(now));
        match answer {
            Ok(value) => (state.last, state.failure) = (Some((Arc::new(value), now)), None),
            Err(status) if status.code() == Code::NotFound => {
                (state.last, state.failure) = (None, Some(status));
            }
            Err(status) => state.failure = Some(status),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use tokio::time::advance;

    fn cache() -> Cache<u64, u64> {
        Cache::new(|_| Duration::from_secs(2), Duration::from_secs(1))
    }

    #[tokio::test(start_paused = true)]
    async fn viewers_share_an_answer_until_it_is_old_or_something_was_changed() {
        let cache = cache();
        let get = async |answer| cache.get(&0, || ready(Ok(answer))).await.fresh().copied();
        assert_eq!([get(1).await, get(2).await], [Some(1); 2]);
        advance(Duration::from_secs(2)).await;
        assert_eq!([get(3).await, get(4).await], [Some(3); 2]);
        cache.expire();
        assert_eq!(get(5).await, Some(5));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_becomes_stale_whether_the_managers_fail_or_hang() {
        let cache = cache();
        cache.get(&0, || ready(Ok(1))).await;
        advance(Duration::from_secs(11)).await;
        let known = cache.get(&0, || ready(Err(Status::unavailable("down")))).await;
        assert_eq!((known.last(), known.fresh(), known.trouble.as_deref()), (Some(&1), None, Some("down")));

        cache.get(&1, || ready(Ok(1))).await;
        advance(Duration::from_secs(11)).await;
        assert!(cache.get(&1, pending).await.is_stale);
        assert!(cache.get(&1, || ready(Ok(2))).await.is_stale, "it was fetched twice at once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_that_does_not_wait_gets_a_stale_answer_and_the_next_one_a_new_one() {
        let cache = cache();
        cache.get(&0, || ready(Ok(1))).await;
        advance(Duration::from_secs(11)).await;
        let (answer, answered) = tokio::sync::oneshot::channel();
        let asked = Instant::now();
        let known = cache.get_within(BRIEFLY, &0, || async { Ok(answered.await.unwrap()) }).await;
        assert_eq!((known.last(), known.is_stale, asked.elapsed()), (Some(&1), true, BRIEFLY));
        answer.send(2).unwrap();
        assert_eq!(cache.get(&0, pending).await.fresh(), Some(&2));
    }

    #[tokio::test(start_paused = true)]
    async fn what_no_longer_exists_is_not_shown_and_few_answers_are_kept() {
        let cache = cache();
        cache.get(&0, || ready(Ok(1))).await;
        cache.expire();
        let known = cache.get(&0, || ready(Err(Status::not_found("")))).await;
        assert!(known.is_gone && known.last().is_none());
        for key in 0..1000 {
            cache.get(&key, || ready(Ok(key))).await;
        }
        assert_eq!(cache.entries.lock().len(), ENTRIES_MAX);
    }
}
