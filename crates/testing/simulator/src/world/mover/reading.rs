//! The snapshots that a mover's tasks read from storage nodes: those of backups, and the marks of restores in place.
//! Their readers never lose patience, so that a request which is never answered fails the run.

use super::Due;
use super::links::Links;

use crate::world::{Process, World};
use futures_channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use futures_channel::oneshot;
use futures_util::{FutureExt, StreamExt};
use quoin_api::v1;
use quoin_cluster_manager::member::{self, Reply};
use quoin_replication::reader::{Answer, Located, Location, Output, Reader, Request, SnapshotRef, convert};
use quoin_replication::writer::Failure;
use quoin_types::{ClusterId, Moment, SnapshotId, VolumeId, WrappedKey};
use std::cell::RefCell;
use std::rc::Rc;

/// How a request has ended, after its offset.
type Ended = (u64, Result<Answer, Failure>);

/// A task's side of a snapshot. Dropping it closes the snapshot.
pub(super) struct Snapshot {
    pub(super) location: Location,
    pub(super) key: Option<WrappedKey>,
    requests: UnboundedSender<Request>,
    answers: UnboundedReceiver<Ended>,
}

impl Snapshot {
    pub(super) fn submit(&self, request: Request) {
        self.requests.unbounded_send(request).expect("its reading lasts as long as it does");
    }

    pub(super) async fn next(&mut self) -> Ended {
        self.answers.next().await.expect("its reading lasts as long as it does")
    }
}

/// A snapshot that a task has asked for.
struct Wanted {
    cluster: ClusterId,
    of: SnapshotRef,
    found: oneshot::Sender<Snapshot>,
}

/// Where the tasks of one process ask for snapshots.
#[derive(Clone, Default)]
pub(super) struct Opener(Rc<RefCell<Vec<Wanted>>>);

impl Opener {
    /// The error is for people.
    pub(super) async fn open(&self, cluster: ClusterId, of: SnapshotRef) -> Result<Snapshot, String> {
        let (found, finding) = oneshot::channel();
        self.0.borrow_mut().push(Wanted { cluster, of, found });
        finding.await.map_err(|_| "it cannot be located".to_owned())
    }
}

enum Stage {
    Locating(oneshot::Sender<Snapshot>),
    Open(UnboundedReceiver<Request>, UnboundedSender<Ended>),
    Closed,
}

/// The process's side of a snapshot.
pub(super) struct Reading {
    pub(super) number: u64,
    pub(super) cluster: ClusterId,
    of: SnapshotRef,
    stage: Stage,
    pub(super) reader: Reader<u64>,
    pub(super) links: Links,
    /// When the earliest timer for the reader fires.
    tick_at: Option<Moment>,
}

impl Reading {
    /// The managers have said where its snapshot is, or have not.
    fn on_located(&mut self, located: Option<Located>, key: Option<WrappedKey>, now: Moment) {
        self.stage = match (std::mem::replace(&mut self.stage, Stage::Closed), located) {
            (Stage::Locating(found), Some(Located::At(location))) => {
                let ((requests, asked), (answered, answers)) = (mpsc::unbounded(), mpsc::unbounded());
                self.reader.open(self.of, Some(location.clone()), now);
                // The task may have ended meanwhile.
                drop(found.send(Snapshot { location, key, requests, answers }));
                Stage::Open(asked, answered)
            }
            (Stage::Locating(_) | Stage::Closed, _) => Stage::Closed,
            (open, located) => {
                located.into_iter().for_each(|located| self.reader.on_located(self.of, located, now));
                open
            }
        };
    }

    fn next_request(&mut self) -> Option<Request> {
        let Stage::Open(asked, _) = &mut self.stage else { return None };
        let request = asked.next().now_or_never()?;
        if request.is_none() {
            self.stage = Stage::Closed;
        }
        request
    }
}

impl World {
    /// Takes what the tasks have asked for, and carries out what the readers say. Returns whether they said anything.
    pub(super) fn advance_readings(&mut self, index: usize) -> bool {
        let (now, timing) = (self.mover_moment(index), self.setup.timing);
        let Some(running) = self.running_mover(index) else { return false };
        let (mut readings, wanted) = (std::mem::take(&mut running.readings), running.opener.0.take());
        let first = running.readings_begun;
        running.readings_begun += wanted.len() as u64;
        for (number, Wanted { cluster, of, found }) in (first..).zip(wanted) {
            let (stage, reader) = (Stage::Locating(found), Reader::new(timing));
            readings.push(Reading {
                number,
                cluster,
                of,
                stage,
                reader,
                links: Links::default(),
                tick_at: None,
            });
            self.locate_for(index, cluster, of);
        }
        let mut has_advanced = false;
        readings.retain_mut(|reading| {
            has_advanced |= self.drive(index, reading, now);
            !matches!(reading.stage, Stage::Closed)
        });
        self.running_mover(index).expect("no reader ends its process").readings = readings;
        has_advanced
    }

    fn drive(&mut self, index: usize, reading: &mut Reading, now: Moment) -> bool {
        let of = reading.of;
        while let Some(request) = reading.next_request() {
            self.trace.line(self.now, || format!("mover {index} asks {of:?} for {request:?}"));
            reading.reader.submit(of, request.range().start, request, now);
        }
        if matches!(reading.stage, Stage::Closed) {
            self.close_links(&reading.links);
            return false;
        }
        let outputs = reading.reader.outputs();
        let has_outputs = !outputs.is_empty();
        outputs.into_iter().for_each(|output| self.carry_out_reader(index, reading, output, now));
        if let Some(next) =
            reading.reader.next_tick().filter(|next| reading.tick_at.is_none_or(|at| *next < at))
        {
            reading.tick_at = Some(next);
            self.arm_mover(index, next.since(now), Due::Tick(reading.number));
        }
        has_outputs
    }

    fn carry_out_reader(&mut self, index: usize, reading: &mut Reading, output: Output<u64>, now: Moment) {
        match output {
            Output::Connect(node, address) => self.keep_link(index, reading, node, &address, now),
            Output::Send(node, message) => self.send_to_node(&reading.links, node, &message),
            Output::Disconnect(node, _) => self.end_link(index, reading, node, now),
            Output::Locate(of) => self.locate_for(index, reading.cluster, of),
            Output::Done(offset, result) => {
                let of = reading.of;
                let exists =
                    self.managers.volume(of.volume).and_then(|one| one.snapshot(of.snapshot)).is_some();
                match &result {
                    Ok(_) => {}
                    Err(Failure::SnapshotDeleted) if !exists => {}
                    Err(Failure::Damaged | Failure::DamagedInReach) if self.observer.harm.is_any() => {}
                    Err(failure) => self.fail(format!("a mover cannot read {of:?} at {offset}: {failure:?}")),
                }
                if let Stage::Open(_, answered) = &reading.stage {
                    drop(answered.unbounded_send((offset, result)));
                }
            }
        }
    }

    /// Passes an event to the readings that it is meant for, and lets the process go on as far as it can.
    pub(super) fn reading_event(
        &mut self,
        index: usize,
        is_meant: impl Fn(&Reading) -> bool,
        mut event: impl FnMut(&mut World, &mut Reading, Moment),
    ) {
        let now = self.mover_moment(index);
        let Some(running) = self.running_mover(index) else { return };
        let mut readings = std::mem::take(&mut running.readings);
        readings.iter_mut().filter(|one| is_meant(one)).for_each(|reading| event(self, reading, now));
        self.running_mover(index).expect("no reader ends its process").readings = readings;
        self.advance_mover(index);
    }

    pub(super) fn tick_reading(&mut self, index: usize, number: u64) {
        let tick = |_: &mut World, reading: &mut Reading, now| {
            if reading.tick_at.take_if(|at| *at <= now).is_some() {
                reading.reader.tick(now);
            }
        };
        self.reading_event(index, |one| one.number == number, tick);
    }

    fn locate_for(&mut self, index: usize, cluster: ClusterId, of: SnapshotRef) {
        let request = v1::LocateRequest::by_ids(cluster, of.volume, of.snapshot);
        self.call_manager(Process::Mover(index), member::Request::Locate(request));
    }

    pub(super) fn on_reading_located(
        &mut self,
        index: usize,
        request: &v1::LocateRequest,
        answer: Option<&member::Answer>,
    ) {
        let volume = VolumeId(request.volume_ref.as_ref().map_or(0, |volume| volume.id));
        let of = SnapshotRef { volume, snapshot: SnapshotId(request.snapshot_id) };
        let (located, key) = match answer {
            Some(member::Answer::Reply(Reply::Locate(reply))) => {
                (convert::location(reply).map(Located::At), WrappedKey::parse(&reply.wrapped_key).ok())
            }
            Some(member::Answer::Refused(refused)) if convert::means_deleted(refused.code) => {
                (Some(Located::Deleted), None)
            }
            _ => (None, None),
        };
        self.reading_event(
            index,
            |one| one.of == of,
            |_, reading, now| reading.on_located(located.clone(), key.clone(), now),
        );
    }
}
