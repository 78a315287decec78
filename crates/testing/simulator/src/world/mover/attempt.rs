//! One attempt of a mover.

use super::reading::Snapshot;
use crate::world::World;
use futures_util::future::{Either, join, select};
use quoin_api::v1;
use quoin_backup::{Calls, Error, Order, Progress, Source, SourceCall, Task};
use quoin_mover::{BackUp, Feed, Work, failed, subject};
use quoin_replication::reader::SnapshotRef;
use quoin_replication::writer::Failure;
use quoin_types::ClusterId;
use std::pin::pin;
use std::rc::Rc;

pub(super) struct Attempt {
    pub(super) task: Task<'static, v1::AttemptResult>,
    pub(super) progress: Rc<Progress>,
}

/// Answers the calls of a backup until it ends. If a request fails, so do all calls. Returns where it has met lost blocks.
async fn feed(mut snapshot: Snapshot, mut calls: Calls<SourceCall>) -> Option<u64> {
    let mut feed = Feed::default();
    loop {
        let event = match select(pin!(calls.next()), pin!(snapshot.next())).await {
            Either::Left((call, _)) => Either::Left(call),
            Either::Right((ended, _)) => Either::Right(ended),
        };
        match event {
            Either::Left(Some(call)) => snapshot.submit(feed.on_call(call)),
            Either::Right((offset, Ok(answer))) => feed.on_answer(offset, answer),
            Either::Right((offset, Err(Failure::Damaged | Failure::DamagedInReach))) => return Some(offset),
            Either::Left(None) | Either::Right((_, Err(_))) => return None,
        }
    }
}

impl World {
    pub(super) fn begin_attempt(&mut self, index: usize, order: v1::BackupOrder) {
        let (number, cluster) = (order.number, ClusterId::from_slice(&order.cluster_id));
        let repository_id = order.repository_id.clone();
        let Some((work, cluster)) = Work::of(order, self.id_random.bytes_16()).zip(cluster) else {
            return self.fail(format!("mover {index} does not understand its order {number}"));
        };
        let tuning = self.setup.backups.tuning;
        let Some(running) = self.running_mover(index) else { return };
        let Some(repository) = running.repositories.find(&repository_id) else {
            return self.attempt_has_ended(index, number, failed("the repository is not open", ""));
        };
        let progress = Rc::new(Progress::default());
        let (shared, opener) = (progress.clone(), running.opener.clone());
        let task = Task::new(async move {
            let back_up = async |order: Order, BackUp { snapshot, history, about }: BackUp| {
                let of = SnapshotRef { volume: order.series.volume, snapshot };
                let snapshot = opener.open(cluster, of).await.map_err(Error::Source)?;
                let subject = subject(&snapshot.location, snapshot.key.as_ref(), history, about)?;
                let (source, calls) = Source::new();
                let job = async {
                    let outcome =
                        quoin_backup::back_up(&repository, order, &subject, &source, tuning, &shared).await;
                    drop(source);
                    outcome
                };
                let (outcome, lost) = join(job, feed(snapshot, calls)).await;
                outcome.map_err(|error| lost.map_or(error, Error::LostBlocks))
            };
            work.run(&repository, &shared, back_up).await
        });
        running.attempts.insert(number, Attempt { task, progress });
    }
}
