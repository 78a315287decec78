//! Scrub: reads and verifies everything on the disk, lap after lap, in small steps at a steady pace.
//!
//! A step begins when it is due, runs on a thread of its own, and decides when the next one is due. Missed time is not
//! made up for, so there are no bursts. While clients work, scrub uses only a part of its rate.
//!
//! Between laps, a *probe* reads one extent now and then, so that a disk that stops working is noticed even if nobody
//! reads from it. After a read has failed, probes come often, and even if scrub is turned off.

use super::damage::Site;
use super::disk_watch::Lane;
use super::scrub_progress::ScrubProgress;
use super::{Fatal, Node, Output};
use quoin_store::{Damage, Scrub, ScrubJob};
use quoin_types::rate_limit::RateLimit;
use quoin_types::{BLOCK_BYTES, Moment, Seq};
use std::time::Duration;

/// The bytes that one step reads. A client's request never waits for more than this.
const STEP_BYTES: u64 = 256 << 10;
/// While clients work, scrub uses its rate divided by this.
const GIVE_WAY: u64 = 4;
/// The time between probes of a disk that works, and of one that has failed a read.
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBE_SUSPECT_EVERY: Duration = Duration::from_millis(150);
/// The budget of a probe. It ends with the first extent that has data.
const PROBE_BYTES: u64 = BLOCK_BYTES;

/// The scrub of a disk.
#[derive(Debug)]
pub(super) struct Scrubber {
    /// `None` if it is turned off.
    rate: Option<RateLimit>,
    interval: Duration,
    scrub: Scrub,
    /// When the current step began, and whether clients were working then.
    running: Option<(Moment, bool)>,
    /// Where the next probe reads, and whether one is in progress.
    probe: Scrub,
    is_probing: bool,
    /// When the last step or probe began.
    stepped: Moment,
    /// When the present lap began. After the end of a lap, when the next one begins.
    lap_begins: Moment,
    /// What the finished steps have achieved, without the damage.
    pub(super) progress: ScrubProgress,
    /// A moment and its time on the wall clock, which alone outlasts a reboot.
    wall_clock: (Moment, u64),
    ticked: Moment,
    /// The number of clients' requests when the last step began.
    requests: u64,
}

impl Scrubber {
    pub(super) fn new(bytes_per_second: Option<u64>, interval: Duration, now: Moment) -> Self {
        Self {
            rate: bytes_per_second.map(|rate| RateLimit::new(rate, 0)),
            interval,
            scrub: Scrub::default(),
            running: None,
            probe: Scrub::default(),
            is_probing: false,
            stepped: now,
            lap_begins: now,
            progress: ScrubProgress::default(),
            wall_clock: (now, 0),
            ticked: now,
            requests: 0,
        }
    }

    pub(super) fn resume(&mut self, progress: ScrubProgress, now: Moment, unix_ms: u64) {
        self.scrub = progress.scrub();
        self.progress = progress;
        self.wall_clock = (now, unix_ms);
    }

    /// The time of the last tick.
    fn unix_ms(&self) -> u64 {
        let (then, unix_ms) = self.wall_clock;
        unix_ms + self.ticked.since(then).as_millis() as u64
    }

    /// When it needs a tick.
    pub(super) fn due(&self) -> Option<Moment> {
        let rate = self.rate.as_ref().filter(|_| self.running.is_none() && !self.is_probing)?;
        Some(rate.due().max(self.lap_begins))
    }

    pub(super) fn interval(&self) -> Option<Duration> {
        self.rate.as_ref().map(|_| self.interval)
    }

    pub(super) fn laps(&self) -> u64 {
        self.scrub.laps()
    }

    /// The time since the last complete lap, or since the first began.
    pub(super) fn lap_age(&self) -> Duration {
        Duration::from_millis(self.unix_ms().saturating_sub(self.progress.since_unix_ms))
    }

    /// The current step has read this many bytes.
    fn ended(&mut self, bytes: u64) {
        self.progress.reach(&self.scrub);
        if let (Some((began, clients_work)), Some(rate)) = (self.running.take(), &mut self.rate) {
            let parts = if clients_work { GIVE_WAY } else { 1 };
            rate.spend(bytes.saturating_mul(parts), began);
        }
    }
}

impl Node {
    pub(super) fn tick_scrub(&mut self, now: Moment) {
        let scrubber = &mut self.scrubber;
        scrubber.ticked = now;
        if scrubber.due().is_none_or(|due| due > now) {
            return self.probe(now);
        }
        if let Some(job) = self.engine.start_scrub(&mut scrubber.scrub, STEP_BYTES) {
            let requests = self.counters.reads + self.counters.writes;
            let clients_work = std::mem::replace(&mut scrubber.requests, requests) != requests;
            (scrubber.running, scrubber.stepped) = (Some((now, clients_work)), now);
            self.outputs.push(Output::Scrub(job));
            return;
        }
        let took = now.since(scrubber.lap_begins);
        tracing::info!(lap = scrubber.laps(), ?took, damaged = self.damages.count(), "a scrub is complete");
        scrubber.progress = ScrubProgress::after_lap(scrubber.unix_ms());
        scrubber.lap_begins = now.max(scrubber.lap_begins + scrubber.interval);
    }

    fn probe(&mut self, now: Moment) {
        let scrubber = &mut self.scrubber;
        let every = match scrubber.rate {
            _ if self.disk_watch.is_suspect() => PROBE_SUSPECT_EVERY,
            Some(_) => PROBE_EVERY,
            None => return,
        };
        if scrubber.running.is_some() || scrubber.is_probing || now.since(scrubber.stepped) < every {
            return;
        }
        scrubber.stepped = now;
        // The first call may only find that the probes have been all over the disk.
        let job = (0..2).find_map(|_| self.engine.start_scrub(&mut scrubber.probe, PROBE_BYTES));
        scrubber.is_probing = job.is_some();
        self.outputs.extend(job.map(Output::Scrub));
    }

    /// A step of the scrub, or a probe, has ended.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_scrubbed(&mut self, job: ScrubJob) -> Result<(), Fatal> {
        let report = self.engine.finish_scrub(job);
        self.disk_watch.ended(Lane::Scrub, None);
        if report.data_bytes > 0 {
            self.disk_watch.scrubbed(!report.is_mostly_unreadable);
        }
        self.list_scrubbed(report.damaged);
        self.scrubber.is_probing = false;
        self.scrubber.ended(report.bytes);
        Ok(())
    }

    pub(super) fn list_scrubbed(&mut self, damaged: Vec<Damage>) {
        self.counters.damaged += damaged.len() as u64;
        for damage in damaged {
            let site = Site { replica: damage.replica, snapshot: damage.snapshot, extent: damage.extent };
            if self.own_version(site).is_err() {
                // Its snapshot is deleted, but not folded yet.
                self.pass_on_damage(site);
                continue;
            }
            // The engine may name an unknown version as all ones.
            let version = damage.version.filter(|version| *version != Seq(u64::MAX));
            self.found_damage(site, version, damage);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_follows_the_rate_and_a_part_of_it_while_clients_work() {
        let now = Moment::ZERO + Duration::from_secs(9);
        let next = |bytes, rate, clients_work| {
            let mut scrubber = Scrubber::new(Some(rate), Duration::ZERO, now);
            scrubber.running = Some((now, clients_work));
            scrubber.ended(bytes);
            scrubber.due().unwrap()
        };
        assert_eq!(next(1 << 20, 1 << 20, false), now + Duration::from_secs(1));
        assert_eq!(next(1 << 20, 1 << 20, true), now + Duration::from_secs(4));
        assert_eq!(next(u64::MAX, 1, true), Moment::from_nanos(u64::MAX));
    }
}
