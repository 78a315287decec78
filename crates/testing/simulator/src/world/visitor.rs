//! Somebody with the repository's key who is no mover, such as a second cluster. The visitor pins backups and reads them
//! (rule B4). It also collects from accepted heads beside later jobs, as a mover does that has paused in a collection.

use super::{Process, World};
use crate::checker::backups_are_whole;
use bytes::Bytes;
use quoin_backup::{
    Accepted, Backup, BucketCall, Calls, Collected, Error, Image, JobId, Pin, PinId, Repository, Series, Task,
};
use quoin_cluster::backups::RepositoryId;
use quoin_types::{EXTENT_BYTES, mark};
use std::ops::Range;

/// The most operations at once, and the most pins.
const TASKS_MAX: usize = 6;
const PINS_MAX: usize = 3;

/// A pin that has succeeded.
struct Held {
    series: Series,
    id: PinId,
    size_bytes: u64,
}

/// How an operation has ended.
enum Done {
    Pinned(Series, Box<Backup>, Result<PinId, Error>),
    Read(Held, Range<u64>, Result<Vec<Bytes>, Error>),
    Unpinned,
    Collected(Result<Collected, Error>),
}

pub(super) struct Visitor {
    repository: Repository,
    calls: Calls<BucketCall>,
    tasks: Vec<Task<'static, Done>>,
    /// The pins whose backups are not being read.
    held: Vec<Held>,
}

impl Visitor {
    pub(super) fn new((repository, calls): (Repository, Calls<BucketCall>)) -> Self {
        Self { repository, calls, tasks: Vec::new(), held: Vec::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }
}

impl World {
    fn visit(&mut self, operation: impl AsyncFnOnce(&Repository) -> Done + 'static) {
        let Some(visitor) = &mut self.visitor else { return };
        let repository = visitor.repository.clone();
        visitor.tasks.push(Task::new(async move { operation(&repository).await }));
        self.advance_visitor();
    }

    /// Lets everything go on that the bucket has answered.
    pub(super) fn advance_visitor(&mut self) {
        let Some(visitor) = &mut self.visitor else { return };
        let mut ended = Vec::new();
        visitor.tasks.retain_mut(|task| task.poll().map(|done| ended.push(done)).is_none());
        for call in std::iter::from_fn(|| visitor.calls.take()).collect::<Vec<_>>() {
            self.call_bucket(Process::Operator, call);
        }
        for done in ended {
            let result = self.visit_has_ended(done);
            self.fail_if(result);
        }
    }

    fn visit_has_ended(&mut self, done: Done) -> Result<(), String> {
        match done {
            Done::Pinned(series, backup, Ok(id)) => {
                self.hold(Held { series, id, size_bytes: backup.size_bytes });
                self.observer.backups.pinned(series, id, *backup);
                return backups_are_whole::check(self, series);
            }
            Done::Pinned(.., Err(Error::NotListed)) => mark!("visitor.pin_too_late"),
            Done::Read(held, range, read) => {
                let (series, backup) = (held.series, held.id.backup);
                self.hold(held);
                match read {
                    Ok(data) => return self.observer.backups.was_read(series, backup, range, &data.concat()),
                    Err(Error::Bucket { .. }) => {}
                    Err(error) => return Err(format!("the pinned backup {backup} is not whole: {error}")),
                }
            }
            Done::Collected(Ok(collected)) if collected.left > 0 => mark!("visitor.deletions_refused"),
            Done::Unpinned | Done::Collected(Ok(_)) => {}
            // A later collection may have deleted the head that it was about to read.
            Done::Pinned(.., Err(error)) | Done::Collected(Err(error)) => {
                if !matches!(error, Error::Bucket { .. } | Error::Missing { .. }) {
                    return Err(format!("a pin or a collection fails without a reason: {error}"));
                }
            }
        }
        Ok(())
    }

    fn hold(&mut self, held: Held) {
        if let Some(visitor) = &mut self.visitor {
            visitor.held.push(held);
        }
    }

    /// Does one thing in a series, or with one of the pins.
    pub(super) fn visitor_acts(&mut self, series: Series) {
        let Some(visitor) = self.visitor.as_mut().filter(|one| one.tasks.len() < TASKS_MAX) else { return };
        let (random, pins) = (&mut self.fault_random, visitor.held.len());
        match random.below(8) {
            0..=2 if pins < PINS_MAX => self.visitor_pins(series),
            0..=4 if pins > 0 => {
                let held = visitor.held.swap_remove(random.index(pins));
                if random.one_in(4) { self.visitor_unpins(&held) } else { self.visitor_reads(held) }
            }
            _ => self.visitor_collects(series),
        }
    }

    /// It may have listed the backups long ago, so this one may be deleted by now.
    fn visitor_pins(&mut self, series: Series) {
        let mut known = self.observer.backups.ever_listed(series);
        if known.is_empty() {
            return;
        }
        let (backup, random) =
            (known.swap_remove(self.fault_random.index(known.len())), self.id_random.bytes_16());
        self.visit(async move |repository| {
            let pin = Pin { owner: "a visitor".to_owned(), created_unix_ms: 1, backup };
            let pinned = quoin_backup::pin(repository, series, &pin, random).await;
            Done::Pinned(series, Box::new(pin.backup), pinned)
        });
    }

    fn visitor_reads(&mut self, held: Held) {
        let start = self.fault_random.below(held.size_bytes);
        let range = start..held.size_bytes.min(start + self.fault_random.between(1, 3 * EXTENT_BYTES));
        self.visit(async move |repository| {
            let read = match Image::open(repository, held.series, held.id.backup, 0).await {
                Ok(image) => image.read(range.clone()).await,
                Err(error) => Err(error),
            };
            Done::Read(held, range, read)
        });
    }

    fn visitor_unpins(&mut self, &Held { series, id, .. }: &Held) {
        self.observer.backups.unpinned(series, id);
        self.visit(async move |repository| {
            // If this fails, the pin is forgotten, which only costs space.
            let _ = quoin_backup::unpin(repository, series, id).await;
            Done::Unpinned
        });
    }

    /// Removes all pins of a series, also the forgotten ones, as `quoin backup unpin` does.
    pub(crate) fn remove_pins(&mut self, series: Series) {
        let folder = format!("pins/{series}/");
        let names = self.bucket.objects.objects.keys().filter_map(|name| name.strip_prefix(&folder));
        for id in names.filter_map(|id| id.parse().ok()).collect::<Vec<PinId>>() {
            self.visitor_unpins(&Held { series, id, size_bytes: 0 });
        }
    }

    /// Collects from the last head that the managers have accepted, if they know one.
    pub(super) fn visitor_collects(&mut self, series: Series) {
        let Some(visitor) = &self.visitor else { return };
        let id = RepositoryId(visitor.repository.id());
        let Some(head) = self.managers.backups.accepted((id, series.volume)) else { return };
        let head = Accepted(JobId { number: head.number, random: head.random });
        self.visit(async move |repository| {
            Done::Collected(quoin_backup::collect(repository, series, head).await)
        });
    }
}
