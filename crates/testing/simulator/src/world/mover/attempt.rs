//! One attempt of a mover, with the reader of its snapshot. That reader never loses patience, so that a request which is
//! never answered fails the run.

use super::Due;
use super::links::Links;
use crate::faults::Kind;
use crate::world::{Process, World};
use futures_channel::oneshot;
use quoin_api::v1;
use quoin_backup::{Calls, Error, Order, Progress, Source, SourceCall, Task};
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_gateway::convert;
use quoin_mover::{BackUp, Feed, Work, failed, subject};
use quoin_replication::reader::{Located, Location, Output, Reader, SnapshotRef};
use quoin_replication::writer::Failure;
use quoin_types::{ClusterId, Moment, SnapshotId, VolumeId, WrappedKey};
use std::cell::Cell;
use std::rc::Rc;

/// What a backup waits for before it begins.
type Found = (Location, Option<WrappedKey>, Source);

pub(super) struct Attempt {
    pub(super) number: u64,
    pub(super) cluster: ClusterId,
    task: Task<'static, v1::AttemptResult>,
    progress: Rc<Progress>,
    /// The task asks for its snapshot here.
    wanted: Rc<Cell<Option<SnapshotRef>>>,
    of: Option<SnapshotRef>,
    found: Option<oneshot::Sender<Found>>,
    /// Dropping these fails the task's calls.
    feed: Option<(Calls<SourceCall>, Feed)>,
    pub(super) reader: Reader<u64>,
    pub(super) links: Links,
    /// When the earliest timer for the reader fires.
    tick_at: Option<Moment>,
}

impl Attempt {
    pub(super) fn offset(&self) -> u64 {
        self.progress.offset()
    }

    pub(super) fn wrap_up(&self) {
        self.progress.wrap_up();
    }

    /// The managers have said where its snapshot is, or have not.
    fn on_located(
        &mut self,
        of: SnapshotRef,
        located: Option<Located>,
        key: Option<WrappedKey>,
        now: Moment,
    ) {
        match (self.found.take(), located) {
            (Some(found), Some(Located::At(location))) => {
                let (source, calls) = Source::new();
                self.feed = Some((calls, Feed::default()));
                self.reader.open(of, Some(location.clone()), now);
                assert!(found.send((location, key, source)).is_ok(), "the task waits for it");
            }
            (None, Some(located)) => self.reader.on_located(of, located, now),
            _ => {}
        }
    }
}

impl World {
    pub(super) fn begin_attempt(&mut self, index: usize, order: v1::BackupOrder) {
        let (number, cluster) = (order.number, ClusterId::from_slice(&order.cluster_id));
        let Some((work, cluster)) = Work::of(order, self.id_random.bytes_16()).zip(cluster) else {
            return self.fail(format!("mover {index} does not understand its order {number}"));
        };
        let (tuning, reader) = (self.setup.backups.tuning, Reader::new(self.setup.timing));
        let Some(running) = self.running_mover(index) else { return };
        let Some(repository) = running.repository.clone() else {
            return self.attempt_has_ended(index, number, failed("the repository is not open", ""));
        };
        let (progress, wanted) = (Rc::new(Progress::default()), Rc::new(Cell::new(None)));
        let (found, finding) = oneshot::channel::<Found>();
        let (shared, asks) = (progress.clone(), wanted.clone());
        let task = Task::new(async move {
            let back_up = async |order: Order, BackUp { snapshot, history, about }: BackUp| {
                asks.set(Some(SnapshotRef { volume: order.series.volume, snapshot }));
                let (location, key, source) =
                    finding.await.map_err(|_| Error::Source("it cannot be located".to_owned()))?;
                let subject = subject(&location, key.as_ref(), history, about)?;
                quoin_backup::back_up(&repository, order, &subject, &source, tuning, &shared).await
            };
            work.run(&repository, &shared, back_up).await
        });
        let attempt = Attempt {
            number,
            cluster,
            task,
            progress,
            wanted,
            of: None,
            found: Some(found),
            feed: None,
            reader,
            links: Links::default(),
            tick_at: None,
        };
        running.attempts.insert(number, attempt);
        self.attempt_event(index, number, |_, _, _| {});
    }

    /// Passes an event to an attempt, and lets it go on as far as it can.
    pub(super) fn attempt_event(
        &mut self,
        index: usize,
        number: u64,
        event: impl FnOnce(&mut World, &mut Attempt, Moment),
    ) {
        let now = self.mover_moment(index);
        let Some(mut attempt) = self.running_mover(index).and_then(|one| one.attempts.remove(&number)) else {
            return;
        };
        event(self, &mut attempt, now);
        if let Some(result) = self.drive(index, &mut attempt, now) {
            self.close_links(&attempt.links);
            self.attempt_has_ended(index, number, result);
        } else if let Some(running) = self.running_mover(index) {
            running.attempts.insert(number, attempt);
        }
        self.send_movers_calls(index);
    }

    fn drive(&mut self, index: usize, attempt: &mut Attempt, now: Moment) -> Option<v1::AttemptResult> {
        loop {
            if let Some(result) = attempt.task.poll() {
                return Some(result);
            }
            if let Some(of) = attempt.wanted.take() {
                attempt.of = Some(of);
                self.locate_for(index, attempt.cluster, of);
            }
            let (of, (calls, feed)) = attempt.of.zip(attempt.feed.as_mut())?;
            while let Some(call) = calls.take() {
                let request = feed.on_call(call);
                self.trace.line(self.now, || format!("mover {index} asks {of:?} for {request:?}"));
                attempt.reader.submit(of, request.range().start, request, now);
            }
            let outputs = attempt.reader.outputs();
            if outputs.is_empty() {
                break;
            }
            outputs.into_iter().for_each(|output| self.carry_out_reader(index, attempt, output, now));
        }
        let next = attempt.reader.next_tick().filter(|next| attempt.tick_at.is_none_or(|at| *next < at))?;
        attempt.tick_at = Some(next);
        self.arm_mover(index, next.since(now), Due::Tick(attempt.number));
        None
    }

    fn carry_out_reader(&mut self, index: usize, attempt: &mut Attempt, output: Output<u64>, now: Moment) {
        match output {
            Output::Connect(node, address) => self.keep_link(index, attempt, node, &address, now),
            Output::Send(node, message) => self.send_to_node(&attempt.links, node, &message),
            Output::Disconnect(node, _) => self.end_link(index, attempt, node, now),
            Output::Locate(of) => self.locate_for(index, attempt.cluster, of),
            Output::Done(offset, Ok(answer)) => {
                if let Some((_, feed)) = &mut attempt.feed {
                    feed.on_answer(offset, answer);
                }
            }
            Output::Done(offset, Err(failure)) => {
                attempt.feed = None;
                let exists = |of: SnapshotRef| {
                    self.managers
                        .volume(of.volume)
                        .is_some_and(|volume| volume.snapshot(of.snapshot).is_some())
                };
                match failure {
                    Failure::SnapshotDeleted if !attempt.of.is_some_and(exists) => {}
                    Failure::DamagedInReach if self.setup.faults.contains(&Kind::Rot) => {}
                    _ => self.fail(format!("a mover cannot read {:?} at {offset}: {failure:?}", attempt.of)),
                }
            }
        }
    }

    pub(super) fn tick_attempt(&mut self, index: usize, number: u64) {
        self.attempt_event(index, number, |_, attempt, now| {
            if attempt.tick_at.take_if(|at| *at <= now).is_some() {
                attempt.reader.tick(now);
            }
        });
    }

    fn locate_for(&mut self, index: usize, cluster: ClusterId, of: SnapshotRef) {
        let request = v1::LocateRequest::by_ids(cluster, of.volume, of.snapshot);
        self.call_manager(Process::Mover(index), Request::Locate(request));
    }

    pub(super) fn on_attempt_located(
        &mut self,
        index: usize,
        request: &v1::LocateRequest,
        answer: Option<&Answer>,
    ) {
        let volume = VolumeId(request.volume_ref.as_ref().map_or(0, |volume| volume.id));
        let of = SnapshotRef { volume, snapshot: SnapshotId(request.snapshot_id) };
        let (located, key) = match answer {
            Some(Answer::Reply(Reply::Locate(reply))) => {
                (convert::location(reply).map(Located::At), WrappedKey::parse(&reply.wrapped_key).ok())
            }
            Some(Answer::Refused(refused)) if convert::means_deleted(refused.code) => {
                (Some(Located::Deleted), None)
            }
            _ => (None, None),
        };
        for number in self.attempts_that(index, |attempt| attempt.of == Some(of)) {
            self.attempt_event(index, number, |_, attempt, now| {
                attempt.on_located(of, located.clone(), key.clone(), now);
            });
        }
    }

    pub(super) fn attempts_that(&self, index: usize, is_meant: impl Fn(&Attempt) -> bool) -> Vec<u64> {
        let all = self.movers[index].running.iter().flat_map(|running| running.attempts.values());
        all.filter(|attempt| is_meant(attempt)).map(|attempt| attempt.number).collect()
    }
}
