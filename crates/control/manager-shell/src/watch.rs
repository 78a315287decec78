//! Runs watch streams. Every member serves them from the state that it has applied, so the leader does not have to
//! serve all watchers.

use crate::route::Api;
use quoin_cluster::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// A stream of projections.
pub(crate) type WatchStream<T> = ReceiverStream<Result<T, Status>>;

/// A member that has had no leader for this long may be cut off and out of date: its watchers should ask another one.
const WITHOUT_LEADER_MAX: Duration = Duration::from_secs(1);
/// The same for a watch that begins without a leader. Probably no member has one, and each new watch costs a whole view.
const FIRST_LEADER_MAX: Duration = Duration::from_secs(5);
/// How many projections may wait for the socket. A slow watcher gets the newest one, not all.
const BUFFER: usize = 1;

/// Starts a stream. `next` returns a message if there is news.
pub(crate) fn watch<T: Send + 'static>(
    api: &Arc<Api>,
    next: impl FnMut(&State) -> Option<T> + Send + 'static,
) -> WatchStream<T> {
    let (sender, receiver) = mpsc::channel(BUFFER);
    let api = api.clone();
    tokio::spawn(async move {
        let ended = tokio::select! {
            () = api.ended.cancelled() => "this member is stopping",
            () = without_leader(&api) => "this member has lost its leader",
            () = follow(&api, &sender, next) => return,
        };
        // If the watcher is slow, the stream just ends, which means the same to it.
        let _ = sender.try_send(Err(Status::unavailable(ended)));
    });
    ReceiverStream::new(receiver)
}

/// Sends projections until nobody listens.
async fn follow<T>(
    api: &Api,
    sender: &mpsc::Sender<Result<T, Status>>,
    mut next: impl FnMut(&State) -> Option<T>,
) {
    let mut applied = api.shared.applied.subscribe();
    loop {
        // Wait for room before looking, so that what is sent is current.
        let Ok(room) = sender.reserve().await else { return };
        applied.borrow_and_update();
        // Rule C7: the watcher must find the present managers.
        if api.shared.is_abandoned() {
            return;
        }
        let news = next(&api.shared.state());
        if let Some(projection) = news {
            room.send(Ok(projection));
        } else {
            drop(room);
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = sender.closed() => return,
        }
    }
}

async fn without_leader(api: &Api) {
    let mut leadership = api.shared.leadership.subscribe();
    let mut patience = FIRST_LEADER_MAX;
    loop {
        let found = leadership.wait_for(|now| now.leader.is_some());
        if !tokio::time::timeout(patience, found).await.is_ok_and(|found| found.is_ok()) {
            return;
        }
        patience = WITHOUT_LEADER_MAX;
        if leadership.wait_for(|now| now.leader.is_none()).await.is_err() {
            return;
        }
    }
}
