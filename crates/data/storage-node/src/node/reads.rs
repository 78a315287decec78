//! Reads: served at once if the page cache has the data, otherwise by a queue or an I/O thread. All data is verified.

use super::bypass::{DirectReads, Way};
use super::damage::{Site, extents};
use super::disk_watch::Lane;
use super::pull::PullId;
use super::snapshots::view;
use super::stopwatch::{Stopwatch, Wait};
use super::uncached::Then;
use super::windows::Span;
use super::{Fatal, Node, Output, refusal_or_fatal};
use bytes::Bytes;
use quoin_disk::Queue;
use quoin_store::{
    Error, ExtentContent, ExtentOutcome, ExtentPlan, MapRead, ReadAhead, ReadOutcome, ReadPlan, ScrubJob,
    View,
};
use quoin_types::extent::ExtentInfo;
use quoin_types::limits::READ_BYTES_MAX;
use quoin_types::{EXTENT_BYTES, Epoch, Moment, ReplicaId, Seq, SessionId, mark};
use quoin_wire::{
    Compare, Compared, Fetch, FetchReply, FetchedExtent, Message, Read, ReadReply, ReadResult, ReadSnapshot,
    Refusal,
};
use std::ops::Range;

/// How many reads of the current batch are counted at most as being ahead of another.
const UNSENT_READS_MAX: usize = 32;
/// The time of a larger read says more about its size than about the disk.
const TIMED_BYTES_MAX: u64 = 128 << 10;

/// A read that needs the disk. Call [`ReadJob::run`] on any thread, then [`Node::on_read_done`].
pub struct ReadJob {
    pub(super) session: SessionId,
    pub(super) plan: PendingPlan,
    /// Its number in [`super::disk_watch`], once it goes to an I/O thread.
    pub(super) number: u64,
    /// That of the request which needs it.
    pub(super) stopwatch: Stopwatch,
    pub(super) is_for_queue: bool,
    /// How many other reads were in flight when it began, if its time says anything about the disk's speed.
    pub(super) reads_ahead: Option<usize>,
}

/// What to read, and for whom.
pub(super) enum PendingPlan {
    /// Blocks, for a gateway.
    Blocks(Read, ReadPlan),
    /// Blocks of a snapshot, for a reader.
    Snapshot(ReadSnapshot, ReadPlan),
    /// An extent, for a peer.
    Extent(Fetch, ExtentPlan),
    /// An extent that may be damaged, for the node itself.
    Inspect(Site, ExtentPlan),
    /// The replica's own part of an extent, to complete what a peer has sent for a repair.
    Merge(PullId, Box<ExtentContent>, ExtentPlan),
    /// The data of extents whose digests are ready.
    Verify(Compare, Compared, Box<ScrubJob>),
    /// Map entries, which something else needs first.
    Entries(MapRead, Then),
    /// Blocks that nobody has asked for yet.
    Ahead(ReadAhead),
    /// The same, for the node's own memory.
    Window(Span, ReadPlan),
}

impl ReadJob {
    /// For the node's own reads. No session has this id.
    pub(super) const NO_SESSION: SessionId = SessionId(0);

    pub(super) fn new(session: SessionId, plan: PendingPlan) -> Self {
        Self {
            session,
            plan,
            number: 0,
            stopwatch: Stopwatch::default(),
            is_for_queue: false,
            reads_ahead: None,
        }
    }

    /// Reads from the disk; may block.
    pub fn run(&mut self) {
        match &mut self.plan {
            PendingPlan::Blocks(_, plan) | PendingPlan::Snapshot(_, plan) => plan.run(),
            PendingPlan::Extent(_, plan) | PendingPlan::Inspect(_, plan) | PendingPlan::Merge(.., plan) => {
                plan.run();
            }
            PendingPlan::Verify(.., job) => job.run(),
            PendingPlan::Entries(entries, _) => entries.run(),
            PendingPlan::Ahead(ahead) => ahead.run(),
            PendingPlan::Window(_, plan) => plan.run_ahead(),
        }
    }

    /// Whether it should be [added to a queue](Self::add_to) instead of being run.
    pub fn is_for_queue(&self) -> bool {
        self.is_for_queue
    }

    /// Adds a job that [is for a queue](Self::is_for_queue). E2: the queue keeps it until the device is done.
    pub fn add_to(self, queue: &mut Queue<Self>) {
        let PendingPlan::Blocks(_, plan) = &self.plan else { panic!("this read is not for a queue") };
        mark!("read.queued");
        let (file, offset, length) = plan.request();
        queue.read(file, offset, length, self);
    }

    /// Verifies the jobs that [`Queue::reap`] returns. They are then ready for [`Node::on_read_done`].
    pub fn reap(queue: &mut Queue<Self>, wanted: usize) -> Vec<Self> {
        let jobs = queue.reap(wanted).map(|(mut job, outcome)| {
            if let PendingPlan::Blocks(_, plan) = &mut job.plan {
                plan.complete(outcome);
            }
            job
        });
        jobs.collect()
    }

    /// Reads from the page cache. Returns whether the device is needed, too; if not, the job need not be run.
    fn misses_cache(&mut self) -> bool {
        let is_complete = match &mut self.plan {
            PendingPlan::Blocks(_, plan) | PendingPlan::Snapshot(_, plan) => plan.try_cached(),
            PendingPlan::Extent(_, plan) | PendingPlan::Inspect(_, plan) | PendingPlan::Merge(.., plan) => {
                Ok(plan.try_cached())
            }
            PendingPlan::Verify(..)
            | PendingPlan::Entries(..)
            | PendingPlan::Ahead(_)
            | PendingPlan::Window(..) => Ok(false),
        };
        // After an error, finishing the read returns it again, and handles it.
        matches!(is_complete, Ok(false))
    }
}

impl Node {
    /// Sets which reads bypass the page cache. At first, only large ones do.
    pub fn set_direct_reads(&mut self, mode: DirectReads) {
        self.bypass.mode = mode;
    }

    pub(super) fn on_read(&mut self, session: SessionId, read: Read) -> Result<(), Fatal> {
        let length = u64::from(read.length).min(READ_BYTES_MAX);
        if let Some(entries) = self.engine.uncached(read.replica, View::Live, read.offset, length)
            && self.may_read(&read).is_ok()
        {
            self.read_entries(session, entries, Then::Read(read));
            return Ok(());
        }
        self.plan_read(session, read)
    }

    pub(super) fn plan_read(&mut self, session: SessionId, read: Read) -> Result<(), Fatal> {
        match self.may_read(&read) {
            Ok(()) => {}
            Err(refusal) => return self.read_refused(session, &read, refusal),
        }
        if self.read_from_windows(session, &read) {
            self.read_ahead(&read, true);
            return Ok(());
        }
        match self.engine.read(read.replica, View::Live, read.offset, u64::from(read.length)) {
            Ok(plan) => self.start_blocks(session, read, plan),
            Err(error) => {
                let result = self.read_failed(&read, error)?;
                self.reply_to_read(session, &read, result);
                Ok(())
            }
        }
    }

    fn start_blocks(&mut self, session: SessionId, read: Read, plan: ReadPlan) -> Result<(), Fatal> {
        let length = u64::from(read.length);
        let scan = self.scans.get(&read.replica).and_then(|scans| scans.is_ahead_at(read.offset));
        let reads_ahead = self.reads_in_flight();
        let has_choice = self.bypass.is_open(reads_ahead, || self.engine.speed())
            && scan.is_none()
            && length <= EXTENT_BYTES
            && plan.suits_queue();
        let way = if has_choice { self.bypass.choose(read.replica, read.offset) } else { Way::Cache };
        let mut job = ReadJob::new(session, PendingPlan::Blocks(read, plan));
        job.is_for_queue = way == Way::Direct;
        // The device may have begun long ago with what is read ahead.
        job.reads_ahead = (scan != Some(true) && length <= TIMED_BYTES_MAX).then_some(reads_ahead);
        let missed = job.is_for_queue || job.misses_cache();
        if way == Way::Sample {
            self.bypass.sampled(read.replica, missed);
        }
        let is_direct = matches!(&job.plan, PendingPlan::Blocks(_, plan) if plan.is_direct());
        self.continue_read(job, missed)?;
        // Reading ahead would take the following large reads through the page cache.
        self.read_ahead(&read, missed && !is_direct);
        Ok(())
    }

    fn reads_in_flight(&self) -> usize {
        let unsent = self
            .outputs
            .iter()
            .rev()
            .take(UNSENT_READS_MAX)
            .take_while(|output| matches!(output, Output::Read(_)));
        self.disk_watch.in_flight(Lane::Read) + unsent.count()
    }

    pub(super) fn on_fetch(&mut self, session: SessionId, fetch: &Fetch) -> Result<(), Fatal> {
        let offset = fetch.extent.byte_offset();
        if let Some(entries) =
            self.engine.uncached(fetch.header.replica, view(fetch.view), offset, EXTENT_BYTES)
            && self.may_pull(fetch.header).is_ok()
        {
            self.read_entries(session, entries, Then::Fetch(*fetch));
            return Ok(());
        }
        self.plan_fetch(session, fetch)
    }

    pub(super) fn plan_fetch(&mut self, session: SessionId, fetch: &Fetch) -> Result<(), Fatal> {
        if let Err(refusal) = self.may_pull(fetch.header) {
            return self.fetch_refused(session, fetch, refusal);
        }
        match self.engine.read_extent(fetch.header.replica, view(fetch.view), fetch.extent) {
            Ok(plan) => self.start_read(ReadJob::new(session, PendingPlan::Extent(*fetch, plan))),
            Err(error) => self.answer_fetch(session, fetch, Err(error)),
        }
    }

    /// An I/O thread has run a read, or a queue has ended it. One that no queue took comes back as an ordinary job.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_read_done(&mut self, job: ReadJob, now: Moment) -> Result<(), Fatal> {
        self.disk_watch.ended(Lane::Read, Some(job.number));
        self.stopwatch = job.stopwatch.after(Wait::Disk, now);
        if let PendingPlan::Blocks(read, plan) = &job.plan {
            if job.is_for_queue && plan.is_unread() {
                mark!("read.queue_refuses");
                // This counts as a hit, so that a filesystem which refuses everything is asked less often.
                self.bypass.sampled(read.replica, false);
                self.outputs.push(Output::Read(ReadJob { is_for_queue: false, reads_ahead: None, ..job }));
                return Ok(());
            }
            self.counters.direct_reads += u64::from(job.is_for_queue || plan.is_direct());
        }
        if let Some(ahead) = job.reads_ahead {
            let took = now.since(job.stopwatch.at);
            self.engine.measure(|speed| {
                speed.reads.note(took, ahead == 0 && self.disk_watch.is_idle());
                speed.read_shares.note(took, ahead as u64 + 1);
            });
        }
        if let PendingPlan::Blocks(Read { replica, length, .. }, _)
        | PendingPlan::Snapshot(ReadSnapshot { replica, length, .. }, _) = job.plan
        {
            self.work.read_cold(replica, length.into());
            self.work.disk.note(self.stopwatch.times.disk_us.into());
        }
        self.finish_read(job)
    }

    fn finish_read(&mut self, job: ReadJob) -> Result<(), Fatal> {
        let session = job.session;
        match job.plan {
            PendingPlan::Blocks(read, plan) => self.finish_blocks(session, read, plan),
            PendingPlan::Snapshot(read, plan) => self.finish_snapshot_read(session, read, plan),
            PendingPlan::Extent(fetch, plan) => {
                let outcome = self.engine.finish_extent(plan);
                self.answer_fetch(session, &fetch, outcome)
            }
            PendingPlan::Merge(id, theirs, plan) => self.finish_merge(id, theirs, plan),
            PendingPlan::Verify(asked, compared, job) => self.finish_verify(session, &asked, compared, *job),
            PendingPlan::Inspect(site, plan) => {
                let outcome = self.engine.finish_extent(plan);
                self.inspected(site, outcome)
            }
            PendingPlan::Entries(_, then) => self.entries_read(session, then),
            PendingPlan::Ahead(_) => Ok(()),
            PendingPlan::Window(span, plan) => self.finish_window(span, plan),
        }
    }

    pub(super) fn start_read(&mut self, mut job: ReadJob) -> Result<(), Fatal> {
        let missed = job.misses_cache();
        self.continue_read(job, missed)
    }

    fn continue_read(&mut self, job: ReadJob, missed_cache: bool) -> Result<(), Fatal> {
        if !missed_cache {
            return self.finish_read(job);
        }
        // A large read waits mostly for itself.
        if let PendingPlan::Blocks(Read { replica, length, .. }, _)
        | PendingPlan::Snapshot(ReadSnapshot { replica, length, .. }, _) = &job.plan
            && u64::from(*length) <= EXTENT_BYTES
            && let Some(party) = self.party_of(*replica)
        {
            self.budget.reads_cold(party);
        }
        self.outputs.push(Output::Read(ReadJob { stopwatch: self.stopwatch, ..job }));
        Ok(())
    }

    fn finish_blocks(&mut self, session: SessionId, read: Read, plan: ReadPlan) -> Result<(), Fatal> {
        // R0: checked again, because the replica may have changed while the disk was read.
        if let Err(refusal) = self.may_read(&read) {
            return self.read_refused(session, &read, refusal);
        }
        let result = match self.engine.finish_read(plan) {
            Ok(ReadOutcome::Data { data, checksums }) => self.served(checksums, data),
            Ok(ReadOutcome::Retry(plan)) => {
                return self.start_read(ReadJob::new(session, PendingPlan::Blocks(read, plan)));
            }
            Ok(ReadOutcome::Mismatch { block, version }) => {
                self.counters.damaged += 1;
                let (id, extent) = (read.replica, block.extent());
                let what = format!("block {block} (extent {extent}) of copy {id} is damaged");
                self.found_damage(Site::live(id, extent), version, what);
                ReadResult::Mismatch { extent, version }
            }
            Err(error) => self.read_failed(&read, error)?,
        };
        self.reply_to_read(session, &read, result);
        Ok(())
    }

    /// Counts a read of the present state or of a snapshot, and returns its result.
    pub(super) fn served(&mut self, checksums: Vec<u32>, data: Bytes) -> ReadResult {
        self.counters.reads += 1;
        self.counters.read_bytes += data.len() as u64;
        ReadResult::Data { checksums, data }
    }

    /// Answers a read that the engine could not serve. If it is damage, the gateway reads elsewhere at once.
    fn read_failed(&mut self, read: &Read, error: Error) -> Result<ReadResult, Fatal> {
        let (id, offset, length) = (read.replica, read.offset, u64::from(read.length));
        let damaged = match &error {
            Error::Corrupt { .. } => self.find_damaged_entries(id, offset, length),
            Error::Io { .. } => {
                tracing::error!(replica = %id, offset, length, %error, "the device cannot read data");
                self.device_failed_read(extents(offset, length).map(|extent| Site::live(id, extent)));
                // Inspecting each extent will show which ones are damaged.
                extents(offset, length).for_each(|extent| self.suspect(Site::live(id, extent)));
                extents(offset, length).next()
            }
            _ => None,
        };
        let Some(extent) = damaged else { return Ok(ReadResult::Refused(refusal_or_fatal(error)?)) };
        self.counters.damaged += 1;
        let version = self.own_version(Site::live(id, extent)).ok().flatten();
        Ok(ReadResult::Mismatch { extent, version })
    }

    pub(super) fn reply_to_read(&mut self, session: SessionId, read: &Read, result: ReadResult) {
        let reply =
            ReadReply { id: read.id, replica: read.replica, result, times: Some(self.stopwatch.times) };
        self.send(session, Message::ReadReply(reply));
    }

    fn answer_fetch(
        &mut self,
        session: SessionId,
        fetch: &Fetch,
        outcome: Result<ExtentOutcome, Error>,
    ) -> Result<(), Fatal> {
        let position = match self.may_pull(fetch.header) {
            Ok(position) => position,
            Err(refusal) => return self.fetch_refused(session, fetch, refusal),
        };
        let site = Site { replica: fetch.header.replica, snapshot: fetch.view, extent: fetch.extent };
        let content = match outcome {
            Ok(ExtentOutcome::Data(content)) => content,
            Ok(ExtentOutcome::Retry(plan)) => {
                return self.start_read(ReadJob::new(session, PendingPlan::Extent(*fetch, plan)));
            }
            Ok(ExtentOutcome::Damaged { rest, has_bad_sector }) => {
                if has_bad_sector {
                    self.device_failed_read([site]);
                }
                rest
            }
            Err(Error::Corrupt { .. }) if self.engine.ensure_healthy().is_ok() => {
                let bound = self.engine.unchanged_after(site.replica, view(fetch.view), site.extent);
                ExtentContent::new(site.extent, ExtentInfo::unknown(bound.unwrap_or(position)), Bytes::new())
            }
            Err(error @ Error::Io { .. }) => {
                self.counters.damaged += 1;
                tracing::error!(replica = %site.replica, extent = %site.extent, %error, "the device cannot read data");
                self.device_failed_read([site]);
                self.suspect(site);
                return self.fetch_refused(session, fetch, Refusal::Disk);
            }
            Err(error) => return self.fetch_refused(session, fetch, refusal_or_fatal(error)?),
        };
        if content.loss.is_some() {
            self.peer_met_damage(site);
            // A disk that fails as a whole may work again, so its blocks are not lost.
            if self.disk_fault().is_some() {
                return self.fetch_refused(session, fetch, Refusal::Disk);
            }
        }
        self.counters.served_bytes += content.data.len() as u64;
        let ExtentContent { version, zero_mask, checksums, loss, data, .. } = content;
        let result = Ok(FetchedExtent { position, version, zero_mask, checksums, loss, data });
        self.send(
            session,
            Message::FetchReply(FetchReply { replica: site.replica, extent: site.extent, result }),
        );
        Ok(())
    }

    pub(super) fn may_read(&self, read: &Read) -> Result<(), Refusal> {
        let range = read.offset..read.offset + u64::from(read.length);
        self.may_read_range(read.replica, read.epoch, read.after, &range)
    }

    /// R0: whether the replica may answer a read that must see everything up to `after`.
    pub(super) fn may_read_range(
        &self,
        id: ReplicaId,
        epoch: Epoch,
        after: Seq,
        range: &Range<u64>,
    ) -> Result<(), Refusal> {
        let replica = self.replicas.get(&id).ok_or(Refusal::UnknownReplica)?;
        let after = self.held.read_after(id, replica.position(), after, range).unwrap_or(after);
        replica.may_read(epoch, after)
    }

    fn read_refused(&mut self, session: SessionId, read: &Read, refusal: Refusal) -> Result<(), Fatal> {
        self.counters.refused += 1;
        self.reply_to_read(session, read, ReadResult::Refused(refusal));
        Ok(())
    }

    fn fetch_refused(&mut self, session: SessionId, fetch: &Fetch, refusal: Refusal) -> Result<(), Fatal> {
        let reply = FetchReply { replica: fetch.header.replica, extent: fetch.extent, result: Err(refusal) };
        self.send(session, Message::FetchReply(reply));
        Ok(())
    }
}
