//! Keeps the device's queue short while clients wait for it.
//!
//! A device serves its requests more or less in order, so a commit or a cold read waits for all that write-back and large
//! writes have given it. While there are such clients, each of the two may give it only a *budget* of work at once: what it
//! needs anyway to answer a single request, and a little more. That still keeps it busy.

use super::pace::Party;
use quoin_store::Speed;
use quoin_types::{BLOCK_BYTES, Moment};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after its last request a client is expected to make another.
const EXPECTED_FOR: Duration = Duration::from_millis(100);
/// The same while other parties write. A quiet database commits only now and then, and they would have filled the queue by
/// its next commit.
const SHIELDED_FOR: Duration = Duration::from_secs(10);
/// By how much the budget exceeds the latency of the idle device. If too little is given to the device, it answers within
/// that latency. So it seems faster than it was thought to be, and gets more.
const MARGIN: Duration = Duration::from_millis(1);

/// Who has recently done something, and when.
#[derive(Debug, Default)]
struct Recent(BTreeMap<Party, Moment>);

impl Recent {
    fn forget_old(&mut self, now: Moment, age: Duration) {
        self.0.retain(|_, at| now.since(*at) < age);
    }

    /// Whether one of these is not the same as one of those.
    fn has_other_than(&self, those: &Self) -> bool {
        self.0.keys().any(|party| those.0.keys().any(|other| other != party))
    }
}

/// Who needs the device.
#[derive(Debug, Default)]
pub(super) struct Budget {
    now: Moment,
    /// When a client last asked for a sync, if it is expected to do so again.
    sync_asked: Option<Moment>,
    /// The small writers that have asked for one.
    committers: Recent,
    cold_readers: Recent,
    /// Both of these, for longer.
    shielded: Recent,
    small_writers: Recent,
    large_writers: Recent,
    /// How many jobs are writing large data, and since when none of them has ended.
    placing: (usize, Moment),
}

impl Budget {
    /// Lets time pass.
    pub(super) fn advance(&mut self, now: Moment) {
        self.now = now;
        self.sync_asked = self.sync_asked.filter(|at| now.since(*at) < EXPECTED_FOR);
        for recent in
            [&mut self.committers, &mut self.cold_readers, &mut self.small_writers, &mut self.large_writers]
        {
            recent.forget_old(now, EXPECTED_FOR);
        }
        self.shielded.forget_old(now, SHIELDED_FOR);
    }

    pub(super) fn sync_is_asked(&mut self, party: Party, now: Moment) {
        self.sync_asked = Some(now);
        if self.small_writers.0.contains_key(&party) {
            self.committers.0.insert(party, now);
            self.shielded.0.insert(party, now);
        }
    }

    pub(super) fn has_several_committers(&self) -> bool {
        self.committers.0.len() > 1
    }

    /// A small read goes to the device.
    pub(super) fn reads_cold(&mut self, party: Party) {
        self.cold_readers.0.insert(party, self.now);
        self.shielded.0.insert(party, self.now);
    }

    /// A write has arrived, which goes to new slots or through the journal.
    pub(super) fn writes(&mut self, party: Party, is_large: bool, now: Moment) {
        let writers = if is_large { &mut self.large_writers } else { &mut self.small_writers };
        writers.0.insert(party, now);
    }

    /// A job begins to write this much large data.
    pub(super) fn place_begins(&mut self, bytes: u64) {
        if bytes > 0 {
            let (jobs, since) = self.placing;
            self.placing = (jobs + 1, if jobs == 0 { self.now } else { since });
        }
    }

    pub(super) fn place_ends(&mut self, bytes: u64, speed: &mut Speed, now: Moment) {
        if bytes > 0 {
            let (jobs, since) = self.placing;
            self.placing = (jobs - 1, now);
            speed.large_blocks.note(now.since(since), bytes / BLOCK_BYTES);
        }
    }

    fn time(speed: &Speed) -> Duration {
        speed.syncs.idle().unwrap_or_default() + MARGIN
    }

    /// The budget of write-back; `None` if no client waits for the device.
    pub(super) fn for_write_back(&self, speed: &Speed) -> Option<Duration> {
        let is_awaited = self.sync_asked.is_some()
            || !self.cold_readers.0.is_empty()
            || self.shielded.has_other_than(&self.small_writers);
        is_awaited.then(|| Self::time(speed))
    }

    /// The budget of large writes, in bytes; `None` unless another party waits for the device. A volume that is alone decides
    /// by itself how long its queue is.
    pub(super) fn for_large_writes(&self, speed: &Speed) -> Option<u64> {
        let others_wait = self.shielded.has_other_than(&self.large_writers);
        others_wait.then(|| speed.large_blocks.units_in(Self::time(speed)) * BLOCK_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::VolumeId;

    const ONE: Party = Party::Volume(VolumeId(1));
    const OTHER: Party = Party::Volume(VolumeId(2));
    const START: Moment = Moment::ZERO;

    #[test]
    fn write_back_has_a_budget_while_clients_wait() {
        let mut budget = Budget::default();
        let speed = &mut Speed::default();
        [900, 600, 5000]
            .into_iter()
            .for_each(|micros| speed.syncs.note(Duration::from_micros(micros), false));
        budget.writes(ONE, false, START);
        assert_eq!(budget.for_write_back(speed), None);
        budget.sync_is_asked(ONE, START);
        assert_eq!(budget.for_write_back(speed), Some(Duration::from_micros(1600)));
        budget.advance(START + EXPECTED_FOR);
        assert_eq!(budget.for_write_back(speed), None);
        budget.reads_cold(ONE);
        assert!(budget.for_write_back(speed).is_some());
    }

    #[test]
    fn a_volume_that_seldom_commits_is_shielded_from_others() {
        let (mut budget, speed) = (Budget::default(), &Speed::default());
        budget.writes(ONE, false, START);
        budget.sync_is_asked(ONE, START);
        for (pause, is_shielded) in [(SHIELDED_FOR / 2, true), (SHIELDED_FOR, false)] {
            budget.advance(START + pause);
            [false, true].into_iter().for_each(|is_large| budget.writes(OTHER, is_large, START + pause));
            assert_eq!(budget.for_write_back(speed).is_some(), is_shielded);
            assert_eq!(budget.for_large_writes(speed).is_some(), is_shielded);
        }
    }

    #[test]
    fn large_writes_have_a_budget_while_other_volumes_wait() {
        let mut budget = Budget::default();
        let speed = &mut Speed::default();
        budget.writes(ONE, true, START);
        budget.writes(ONE, false, START);
        budget.reads_cold(ONE);
        budget.sync_is_asked(ONE, START);
        assert_eq!(budget.for_large_writes(speed), None);
        budget.writes(OTHER, false, START);
        assert_eq!(budget.for_large_writes(speed), None, "it does not wait for the device");
        budget.sync_is_asked(OTHER, START);
        assert_eq!(budget.for_large_writes(speed), Some(0), "the device may be slow");
        // Two jobs at once, on a device that writes one block in a millisecond.
        (0..2).for_each(|_| budget.place_begins(8 * BLOCK_BYTES));
        [8, 16].into_iter().for_each(|millis| {
            budget.place_ends(8 * BLOCK_BYTES, speed, START + Duration::from_millis(millis));
        });
        assert_eq!(budget.for_large_writes(speed), Some(BLOCK_BYTES));
    }
}
