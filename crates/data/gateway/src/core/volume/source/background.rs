//! Fills a volume in the background, until it no longer needs its source (rule F4).
//!
//! The volume is swept from its first extent to its last, and again from the first one that needed anything, until a
//! sweep finds nothing to do. So nothing depends on remembering which fills have failed or were overtaken. What needs
//! nothing is passed in long runs, so a segment without anything to fill costs one question.

use super::facts::Topic;
use super::window::Window;
use super::{Cause, Content, LinkTable, Need, Source, SourceSpec, Task, Volume, run_of};
use quoin_replication::writer::{Failure, Request};
use quoin_types::limits::{ERASE_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{EXTENT_BYTES, Moment, mark};
use std::time::Duration;

/// While clients work, there is one fill at a time, and then a pause that is this many times as long.
const PAUSE_FACTOR: u32 = 3;
/// When a fill counts as stuck, in units of [`quoin_replication::Timing::unanswered_max`].
const PATIENCE: u32 = 5;
/// A fill is about as large as a link's window (rule O1). Smaller ones would never show that the link can carry more.
const PIECES_PER_FILL: u64 = 4;
/// How many runs of extents the sweep looks at in one event.
const RUNS_MAX: usize = 1024;
/// The index of a backup is lost in pages of this many extents.
pub(super) const PAGE_EXTENTS: u64 = 256;

/// How far a volume is filled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FillReport {
    /// The source that this is about.
    pub source: SourceSpec,
    /// How much of the volume was swept in this attachment, in bytes. It is less than all until it is `durable`.
    pub done_bytes: u64,
    /// The size of the volume, in bytes.
    pub total_bytes: u64,
    /// Whether everything is filled and durable on a majority, so that the source may go (rule F4).
    pub durable: bool,
    /// Why it does not advance, for people; empty if it does.
    pub detail: &'static str,
    /// Whether it needs a key that this gateway cannot get (rule K3).
    pub lacks_key: bool,
}

/// The progress of the sweeps.
#[derive(Debug)]
pub(super) struct Background {
    /// The next extent to look at, and the highest that it has been.
    cursor: u64,
    reached: u64,
    /// The first extent that needed anything in this sweep.
    again_from: Option<u64>,
    /// Once a sweep has found nothing to do: how many segments are still being flushed.
    flushing: Option<usize>,
    /// Whether to look for work. Clients' events do not cause that, because it takes time.
    is_due: bool,
    window: Window,
    resume_at: Moment,
    began_at: Moment,
    heard_at: Moment,
    is_stuck: bool,
    client_at: Option<Moment>,
    obstacle: Option<Failure>,
    /// Whether this sweep has tried each extent by itself.
    is_thorough: bool,
    /// Whether such a sweep has ended, so that all is filled but what cannot be read.
    has_only_damage_left: bool,
}

impl Background {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            cursor: 0,
            reached: 0,
            again_from: None,
            flushing: None,
            is_due: false,
            window: Window::new(now),
            resume_at: now,
            began_at: now,
            heard_at: now,
            is_stuck: false,
            client_at: None,
            obstacle: None,
            is_thorough: false,
            has_only_damage_left: false,
        }
    }

    pub(super) fn cursor(&self) -> u64 {
        self.cursor
    }

    /// An answer has arrived that the sweep may have waited for.
    pub(super) fn wake(&mut self, now: Moment) {
        (self.is_due, self.heard_at) = (true, now);
    }

    /// Whether clients have sent a request within this time.
    fn yields(&self, time: Duration, now: Moment) -> bool {
        self.client_at.is_some_and(|at| now.since(at) < time)
    }

    /// Moves on to an extent. Those before it need another look.
    fn skip_to(&mut self, extent: u64) {
        self.again_from = Some(self.again_from.unwrap_or(self.cursor).min(self.cursor));
        self.cursor = extent;
    }

    /// The fill that begins at this extent has ended. No pause is longer than `pause`.
    pub(super) fn ended(&mut self, extent: u64, failure: Option<Failure>, pause: Duration, now: Moment) {
        self.wake(now);
        if failure.is_some() || self.yields(pause, now) {
            self.window = Window::new(now);
        } else {
            self.window.on_filled(now);
        }
        let Some(failure) = failure else {
            self.has_only_damage_left = false;
            if self.obstacle.take_if(|obstacle| *obstacle == Failure::NoSpace).is_some() {
                mark!("source.fill_has_room_again");
            }
            if self.yields(pause, now) {
                let pause = pause.min(now.since(self.began_at) * PAUSE_FACTOR);
                self.resume_at = self.resume_at.max(now + pause);
            }
            return;
        };
        (self.obstacle, self.resume_at) = (Some(failure), now + pause);
        // The next extents would fail as well. After damage they would not.
        if failure == Failure::NoSpace {
            mark!("source.fill_out_of_room");
            self.cursor = self.cursor.min(extent);
            self.is_thorough = false;
        }
    }

    /// Begins the next sweep at this extent.
    fn sweep_again(&mut self, extent: u64) {
        let has_met_damage = self.obstacle.is_some_and(|obstacle| obstacle != Failure::NoSpace);
        self.has_only_damage_left = std::mem::replace(&mut self.is_thorough, has_met_damage);
        self.cursor = extent;
    }

    /// Whether to fill single extents, so that one that is damaged, or does not fit, keeps no neighbour unfilled. After
    /// damage, the first sweep goes on at full speed; later ones meet only what it has left.
    fn goes_one_by_one(&self) -> bool {
        self.obstacle.is_some_and(|obstacle| obstacle == Failure::NoSpace || self.cursor < self.reached)
    }

    fn detail(&self, is_backup: bool) -> &'static str {
        match self.obstacle {
            Some(Failure::NoSpace) => "its copies have no room",
            Some(_) if self.has_only_damage_left => "only what cannot be read is left",
            Some(_) => "parts of its source cannot be read, and the rest is still being copied",
            None if self.is_stuck && is_backup => "its copies or the movers do not answer its gateway",
            None if self.is_stuck => "its copies, or those of its source, do not answer",
            None => "",
        }
    }
}

impl Source {
    /// The question that tells which extents may need a fill. Without a mark, the replicas have nothing in inherited
    /// extents. With one, they have what the source has, except where that was changed before the rollback.
    fn topic_of_fill(&self) -> Topic {
        if self.spec.mark.is_some() { Topic::Stale } else { Topic::Data }
    }

    /// Whether this fact tells the sweep where to go on.
    pub(super) fn sweep_awaits(&self, topic: Topic, extent: u64) -> bool {
        self.spec.fill && topic == self.topic_of_fill() && extent == self.background.cursor
    }

    /// Whether the sweep would fill this extent next, unless it is the volume's own.
    pub(super) fn sweep_needs(&self, extent: u64) -> bool {
        self.spec.fill
            && extent == self.background.cursor
            && self.fact(self.topic_of_fill(), extent) == Ok(true)
    }

    /// How far the extents are known to lack nothing, from one that lacks nothing.
    fn end_of_complete(&self, extent: u64) -> u64 {
        let topic = self.topic_of_fill();
        if topic == Topic::Data && extent * EXTENT_BYTES >= self.spec.size_bytes {
            return u64::MAX;
        }
        self.facts.end_of_run(topic, extent, false).max(self.facts.end_of_run(Topic::Own, extent, true))
    }

    /// What an extent must be filled with, if the volume would read differently there without this source.
    fn lacks(&self, extent: u64) -> Result<Option<Content>, Need> {
        if !self.fact(self.topic_of_fill(), extent)? {
            return Ok(None);
        }
        self.content(extent).map(|content| Some(content).filter(|content| *content != Content::Own))
    }

    fn fills_in_flight(&self) -> usize {
        let is_background = |task: &&Task| matches!(task, Task::Fetch { cause, .. } | Task::Claim { cause, .. } if *cause == Cause::Background);
        self.tasks.values().filter(is_background).count()
    }
}

impl Volume {
    /// The source, if the volume is still to be filled from it.
    fn being_filled(&self) -> Option<&Source> {
        self.source.as_deref().filter(|source| source.spec.fill && self.filled.is_none())
    }

    pub(in crate::core::volume) fn is_filling(&self) -> bool {
        self.being_filled().is_some()
    }

    pub(in crate::core::volume) fn note_client(&mut self, now: Moment) {
        if let Some(source) = &mut self.source {
            source.background.client_at = Some(now);
        }
    }

    pub(super) fn tick_background(&mut self, now: Moment, links: &mut LinkTable) {
        let Some(source) = &mut self.source else { return };
        let background = &mut source.background;
        if !source.spec.fill {
            background.heard_at = now;
        }
        background.is_due = true;
        background.is_stuck = now.since(background.heard_at) > self.timing.unanswered_max * PATIENCE;
        self.continue_filling(now, links);
    }

    /// Sweeps on, until it has to wait or has taken long enough.
    pub(super) fn continue_filling(&mut self, now: Moment, links: &mut LinkTable) {
        let (is_wanted, pause) =
            (self.is_filling() && !self.is_fenced() && !self.awaits_keys(), self.timing.unanswered_max);
        let Some(source) = self.source.as_mut().filter(|_| is_wanted) else { return };
        let background = &mut source.background;
        if !std::mem::take(&mut background.is_due)
            || now < background.resume_at
            || background.flushing.is_some()
        {
            return;
        }
        let window = if background.yields(pause, now) { 1 } else { background.window.fills() };
        let end = self.spec.size_bytes.div_ceil(EXTENT_BYTES);
        for _ in 0..RUNS_MAX {
            let has_room = self.source.as_ref().is_some_and(|source| source.fills_in_flight() < window);
            if !has_room || !self.sweep_to(end, now, links) {
                break;
            }
        }
        let Some(source) = &mut self.source else { return };
        let is_idle = source.fills_in_flight() == 0;
        let background = &mut source.background;
        background.reached = background.reached.max(background.cursor);
        if background.cursor < end || !is_idle {
            return;
        }
        match background.again_from.take() {
            Some(extent) => background.sweep_again(extent),
            None => self.flush_fills(now, links),
        }
    }

    /// Deals with the next run of extents before `stop`. Returns whether the sweep can go on at once.
    fn sweep_to(&mut self, stop: u64, now: Moment, links: &mut LinkTable) -> bool {
        let Some(first) = self.source.as_ref().map(|source| source.background.cursor) else { return false };
        let (segment, _, end) = self.place_of(first);
        let stop = stop.min(end);
        let Some(source) = self.source.as_mut().filter(|_| first < stop) else { return false };
        let extents_max = match source.lacks(first) {
            Ok(Some(Content::Hole)) => ERASE_BYTES_MAX / EXTENT_BYTES,
            Ok(Some(_)) if !source.background.goes_one_by_one() => {
                (PIECES_PER_FILL * self.segments[segment].write_piece_bytes(links)).min(WRITE_BYTES_MAX)
                    / EXTENT_BYTES
            }
            Ok(_) | Err(_) => 1,
        };
        let (run, lack) = run_of(first..stop.min(first + extents_max), |extent| source.lacks(extent));
        match lack {
            Ok(None) => {
                source.background.cursor = stop.min(source.end_of_complete(first));
                source.background.heard_at = now;
            }
            Ok(Some(content)) => {
                source.background.skip_to(run.end);
                source.background.began_at = now;
                self.fill(run, content, Cause::Background, now, links);
            }
            Err(Need::Wait) => source.background.skip_to(run.end),
            Err(need) => {
                if let (Err(failure), Some(source)) = (self.obtain(need, now, links), &mut self.source) {
                    // Each question takes seconds to fail, so asking about every extent would hold up the rest for days.
                    let is_index =
                        source.spec.is_backup && matches!(need, Need::Fact(Topic::Data | Topic::Stale, _));
                    let end =
                        if is_index { stop.min((first + 1).next_multiple_of(PAGE_EXTENTS)) } else { run.end };
                    source.background.skip_to(end);
                    source.background.ended(first, Some(failure), self.timing.unanswered_max, now);
                }
                return false;
            }
        }
        true
    }

    /// F4: all segments, because clients' writes count as fills, too.
    fn flush_fills(&mut self, now: Moment, links: &mut LinkTable) {
        let Some(source) = &mut self.source else { return };
        (source.background.flushing, source.background.obstacle) = (Some(self.segments.len()), None);
        for segment in 0..self.segments.len() {
            let token = self.send(segment, Request::Flush, now, links);
            self.add_task(token, Task::Flush);
        }
    }

    pub(super) fn fills_were_flushed(&mut self, now: Moment, links: &mut LinkTable) {
        let Some(source) = &mut self.source else { return };
        source.background.flushing = source.background.flushing.map(|segments| segments - 1);
        if source.background.flushing != Some(0) {
            return;
        }
        mark!("source.filled");
        self.filled = Some(source.spec);
        // A clone or a restored volume is now complete by itself, and must not stall if it misses the news that its
        // source is deleted.
        if source.spec.mark.is_none() || source.spec.is_backup {
            self.replace_source(None, now, links);
        }
    }

    pub(in crate::core::volume) fn fill_report(&self) -> Option<FillReport> {
        let total_bytes = self.spec.size_bytes;
        if let Some(source) = self.filled {
            return Some(FillReport {
                source,
                done_bytes: total_bytes,
                total_bytes,
                durable: true,
                detail: "",
                lacks_key: false,
            });
        }
        let Source { spec, background, .. } = self.being_filled()?;
        let lacks_key = self.lacks_keys();
        // The sweep may have to come back, and the flush is still to come.
        let done_bytes = total_bytes.saturating_sub(EXTENT_BYTES).min(background.reached * EXTENT_BYTES);
        Some(FillReport {
            source: *spec,
            done_bytes,
            total_bytes,
            durable: false,
            detail: if lacks_key {
                "its gateway lacks a key: see that gateway's log"
            } else {
                background.detail(spec.is_backup)
            },
            lacks_key,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_or_a_failure_takes_the_window_back() {
        let now = Moment::ZERO;
        let pause = Duration::from_secs(1);
        for (client_at, failure) in [(Some(now), None), (None, Some(Failure::NoSpace))] {
            let mut background = Background::new(now);
            let first = background.window.fills();
            (0..100).for_each(|extent| background.ended(extent, None, pause, now));
            assert!(background.window.fills() > first);
            background.client_at = client_at;
            background.ended(100, failure, pause, now);
            assert_eq!(background.window.fills(), first);
        }
    }

    #[test]
    fn damage_slows_down_only_the_sweeps_that_come_back_for_it() {
        let mut background = Background { cursor: 64, reached: 64, ..Background::new(Moment::ZERO) };
        background.ended(16, Some(Failure::Damaged), Duration::ZERO, Moment::ZERO);
        assert!(!background.goes_one_by_one());
        background.cursor = 16;
        assert!(background.goes_one_by_one());
    }
}
