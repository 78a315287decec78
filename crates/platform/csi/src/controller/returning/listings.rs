//! Listings of whole repositories. All claims that ask while one is running share the next, so each gets one that has
//! begun after its request. A listing goes on when its claims' calls have ended, and their next calls come back to it.

use crate::controller::repository::Repository;
use parking_lot::Mutex;
use quoin_mover::Listed;
use quoin_restore::returning::Search;
use quoin_rpc::Managers;
use quoin_types::in_use::InUse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Result, Status};

/// A call may need two listings, and the provisioner waits for a minute.
const CALL_WAITS: Duration = Duration::from_secs(20);
/// A mover that hangs must not hold up all later listings.
const LISTING_MAX: Duration = Duration::from_secs(30 * 60);
/// By then, a claim that has not asked again is gone, or its listing is too old.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10 * 60);

/// All series, or why they cannot be listed.
pub(super) type Listing = Arc<Result<Vec<Listed>, String>>;
type Promised = watch::Receiver<Option<Listing>>;

/// The listings of one repository.
#[derive(Default)]
struct Queue {
    running: tokio::sync::Mutex<()>,
    next: Mutex<Option<Promised>>,
}

struct Waiting {
    search: Search,
    listing: Promised,
    since: Instant,
}

#[derive(Default)]
pub(super) struct Listings {
    queues: Mutex<InUse<Queue>>,
    /// By the names of their volumes.
    waiting: Mutex<BTreeMap<String, Waiting>>,
}

impl Listings {
    /// The listing that this volume waits for, or else a new one, and what the earlier ones have shown.
    pub(super) async fn next(
        &self,
        managers: &Managers,
        repository: &str,
        volume: &str,
    ) -> Result<(Search, Listing)> {
        let (search, mut listing) = self
            .resume(volume)
            .unwrap_or_else(|| (Search::default(), self.request(repository, list(managers, repository))));
        let done = timeout(CALL_WAITS, listing.wait_for(Option::is_some)).await;
        match done.map(|done| done.ok().and_then(|listing| listing.clone())) {
            Ok(Some(done)) => Ok((search, done)),
            Ok(None) => Err(Status::unavailable("the plugin is stopping")),
            Err(_) => {
                self.suspend(volume, search, listing);
                Err(Status::unavailable(format!(
                    "the claim waits for its data: repository {repository} is still being listed, or does not answer\n\
                     hint: if this lasts, see `quoin status`"
                )))
            }
        }
    }

    /// Asks for a further listing for this volume.
    pub(super) fn go_on(&self, managers: &Managers, repository: &str, volume: &str, search: Search) {
        self.suspend(volume, search, self.request(repository, list(managers, repository)));
    }

    fn suspend(&self, volume: &str, search: Search, listing: Promised) {
        self.waiting.lock().insert(volume.to_owned(), Waiting { search, listing, since: Instant::now() });
    }

    fn resume(&self, volume: &str) -> Option<(Search, Promised)> {
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, one| one.since.elapsed() < FORGOTTEN_AFTER);
        waiting.remove(volume).map(|one| (one.search, one.listing))
    }

    /// The next listing to begin. `list` makes it, unless somebody else has asked for it already.
    fn request(
        &self,
        repository: &str,
        list: impl Future<Output = Result<Vec<Listed>, String>> + Send + 'static,
    ) -> Promised {
        let queue = self.queues.lock().share(repository, Queue::default);
        let start = || {
            let ((sender, promised), queue) = (watch::channel(None), queue.clone());
            tokio::spawn(async move {
                let _running = queue.running.lock().await;
                queue.next.lock().take();
                sender.send_replace(Some(Arc::new(list.await)));
            });
            promised
        };
        queue.next.lock().get_or_insert_with(start).clone()
    }
}

fn list(managers: &Managers, name: &str) -> impl Future<Output = Result<Vec<Listed>, String>> + use<> {
    let (managers, name) = (managers.clone(), name.to_owned());
    async move {
        let repository =
            Repository::named(&managers, &name).await.map_err(|status| status.message().to_owned())?;
        repository.list(String::new(), LISTING_MAX).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn requests_share_the_next_listing_and_never_get_one_that_has_begun() {
        let listings = Listings::default();
        let ((begin, begun), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let first = listings.request("a", async {
            begin.send(()).unwrap();
            Err(finished.await.unwrap())
        });
        begun.await.unwrap();
        let later =
            Vec::from_iter((0..100).map(|n| listings.request("a", async move { Err(n.to_string()) })));
        let result = async |mut promised: Promised| {
            let listing = promised.wait_for(Option::is_some).await.unwrap().clone().unwrap();
            listing.as_ref().clone().unwrap_err()
        };
        assert_eq!(result(listings.request("b", async { Err("other".into()) })).await, "other");
        finish.send("first".to_owned()).unwrap();
        assert_eq!(result(first).await, "first");
        for promised in later {
            assert_eq!(result(promised).await, "0");
        }
    }
}
