//! Makes one attempt on a thread of its own, because it compresses and encrypts for long stretches.

use crate::PATIENCE;
use crate::driver::{Event, Events};
use quoin_api::v1;
use quoin_backup::{Error, Order, Outcome, Progress, Repository, Tuning};
use quoin_backup_shell::{Job, random};
use quoin_mover::{BackUp, Work};
use quoin_reader_shell::Found;
use quoin_rpc::{Managers, Refusal};
use quoin_types::Moment;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::task_tracker::TaskTrackerToken;

/// An attempt that runs. Dropping this stops it.
pub(crate) struct Running {
    pub(crate) progress: Arc<Progress>,
    /// The bytes read, the bytes uploaded and the requests that the metrics have.
    pub(crate) counted: [u64; 3],
    begun: Moment,
    wrap_up_after: Duration,
    _stop: DropGuard,
}

impl Running {
    /// Tells the job the time.
    pub(crate) fn pace(&self) {
        self.progress.pace(quoin_os::clock::now().since(self.begun), self.wrap_up_after);
    }
}

/// Begins an attempt, whose result becomes an event. The error says why it cannot begin.
pub(crate) fn begin(
    order: v1::BackupOrder,
    repository: Repository,
    managers: Managers,
    wrap_up_after: Duration,
    events: Events,
    alive: TaskTrackerToken,
) -> Result<Running, String> {
    let number = order.number;
    let work = Work::of(order, random()).ok_or("the mover does not understand its order")?;
    let (progress, stop) = (Arc::new(Progress::default()), CancellationToken::new());
    let running = Running {
        progress: progress.clone(),
        counted: [0; 3],
        begun: quoin_os::clock::now(),
        wrap_up_after,
        _stop: stop.clone().drop_guard(),
    };
    running.pace();
    let repository = progress.watch(repository);
    // It has no runtime of its own, because the connections to the managers that it opens must outlive it.
    let runtime = Handle::current();
    let thread = std::thread::Builder::new().name("job".to_owned()).spawn(move || {
        let run = work.run(&repository, &progress, async |order, what| {
            back_up(order, what, &repository, managers, &progress).await
        });
        if let Some(result) = runtime.block_on(stop.run_until_cancelled(run)) {
            // The mover may be stopping.
            let _ = events.send(Event::Ended(number, Box::new(result)));
        }
        drop(alive);
    });
    thread.map(|_| running).map_err(|error| format!("cannot start a thread: {error}"))
}

async fn back_up(
    order: Order,
    BackUp { snapshot, history, about }: BackUp,
    repository: &Repository,
    managers: Managers,
    progress: &Progress,
) -> Result<Outcome, Error> {
    let request = v1::LocateRequest::by_ids(order.series.cluster, order.series.volume, snapshot);
    let found = Found::ask(&managers, request).await;
    let snapshot = found.map_err(|status| Error::Source(Refusal::from(&status).message))?;
    let job = Job { order, snapshot, history, about, tuning: Tuning::default(), patience: PATIENCE };
    job.run(repository, managers, progress).await
}
