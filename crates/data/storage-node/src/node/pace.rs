//! Steady backpressure. Clients may write faster than the disk can write everything in place, and the journal fills up. A
//! full one would stop all answers for as long as a checkpoint takes.
//!
//! So when it is rather full, there is a limit on how fast each volume may cause work for write-back: the fuller, the
//! lower. The limit is the same for all, and settles where their sum is what the disk can do. A volume that wants less never
//! waits, and the others get equal shares, however many requests they have open. Their writes wait in [`super::held`].

use super::Node;
use quoin_types::{Moment, ReplicaId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Up to this backlog ([`quoin_store::Engine::backlog`]), there is no limit.
const FREE: f64 = 0.7;
/// The time for each place ([`quoin_store::Engine::work_caused`]) when the journal is nearly full. That is enough for fifty
/// volumes on a hard disk.
const PLACE_TIME_MAX: Duration = Duration::from_millis(500);
/// By how many places a party may be ahead of the limit. It then waits until half of that is left, so that several writes
/// share a batch. A single one would take twice its size in the journal.
const BURST: f64 = 16.0;
/// The longest wait of a write: half the time after which a gateway gives up on a copy that is slower than the others.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// The backlog falls without any event, so it is checked this often while somebody waits.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// Who gets a share of the disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Party {
    Volume(VolumeId),
    /// All resyncs together.
    Pulls,
    /// The folding of all deleted snapshots.
    Folds,
}

/// Decides who may write.
#[derive(Debug, Default)]
pub(super) struct Pace {
    now: Moment,
    /// The limit, as the time for each place; zero if there is none.
    place_time: Duration,
    /// The parties that are ahead of the limit.
    ahead: BTreeMap<Party, Ahead>,
}

#[derive(Debug, Default)]
struct Ahead {
    places: f64,
    waits: bool,
}

impl Pace {
    /// Lets time pass, and sets the limit for this backlog.
    pub(super) fn advance(&mut self, backlog: f64, now: Moment) {
        let passed = now.since(std::mem::replace(&mut self.now, now));
        self.place_time = place_time(backlog);
        if self.place_time.is_zero() {
            return self.ahead.clear();
        }
        let allowed = passed.div_duration_f64(self.place_time);
        self.ahead.retain(|_, ahead| {
            ahead.places -= allowed;
            ahead.waits &= ahead.places > BURST / 2.0;
            ahead.places > 0.0
        });
    }

    /// Whether the party has to wait before it causes more work.
    pub(super) fn holds(&self, party: Party) -> bool {
        self.ahead.get(&party).is_some_and(|ahead| ahead.waits)
    }

    /// Whether the party writes as fast as it may, even if it need not wait just now.
    pub(super) fn limits(&self, party: Party) -> bool {
        self.ahead.get(&party).is_some_and(|ahead| ahead.places > BURST / 8.0)
    }

    /// The party has caused work for write-back.
    pub(super) fn charge(&mut self, party: Party, places: f64) {
        if !self.place_time.is_zero() {
            let ahead = self.ahead.entry(party).or_default();
            // Writes that could not wait any longer must not run up a debt that outlasts the overload.
            ahead.places = ahead.places.min(BURST) + places;
            ahead.waits |= ahead.places > BURST;
        }
    }

    /// When to look again.
    pub(super) fn due(&self) -> Option<Moment> {
        let waiting = self.ahead.values().filter(|ahead| ahead.waits);
        let least = waiting.map(|ahead| ahead.places).reduce(f64::min)?;
        Some(self.now + self.place_time.mul_f64(least - BURST / 2.0).min(CHECK_EVERY))
    }
}

/// It rises slowly at first, because disks differ by a factor of a thousand.
fn place_time(backlog: f64) -> Duration {
    let over = ((backlog - FREE) / (1.0 - FREE)).clamp(0.0, 1.0);
    PLACE_TIME_MAX.mul_f64(over.powi(5))
}

impl Node {
    /// The party of a replica's clients.
    pub(super) fn party_of(&self, id: ReplicaId) -> Option<Party> {
        self.replicas.get(&id).map(|replica| Party::Volume(replica.meta().segment.volume))
    }

    /// Makes changes, and charges the party for the work that they cause.
    pub(super) fn charging<T>(&mut self, party: Option<Party>, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.engine.work_caused();
        let outcome = change(self);
        if let Some(party) = party {
            self.pace.charge(party, self.engine.work_caused() - before);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Party = Party::Volume(VolumeId(1));
    const OTHER: Party = Party::Volume(VolumeId(2));

    fn at(millis: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn the_fuller_the_journal_the_lower_the_limit() {
        let times = [0.0, 0.7, 0.8, 0.85, 0.9, 1.0, 3.0].map(|backlog| place_time(backlog).as_millis());
        assert_eq!(times, [0, 0, 2, 15, 65, 500, 500]);
    }

    #[test]
    fn only_who_is_ahead_waits_and_only_while_the_backlog_lasts() {
        let mut pace = Pace::default();
        pace.charge(ONE, 1000.0);
        pace.advance(0.85, at(0));
        assert!(!pace.holds(ONE) && pace.due().is_none(), "there was no limit then");
        pace.charge(ONE, BURST + 2.0);
        pace.charge(OTHER, BURST);
        assert!(pace.holds(ONE) && !pace.holds(OTHER));
        assert_eq!(pace.due(), Some(at(0) + CHECK_EVERY));
        pace.advance(0.85, at(155));
        assert!(pace.holds(ONE));
        pace.advance(0.85, at(157));
        assert!(!pace.holds(ONE));
        pace.charge(ONE, 1000.0);
        pace.advance(FREE, at(157));
        assert!(!pace.holds(ONE));
    }

    #[test]
    fn writes_that_could_not_wait_are_forgiven() {
        let mut pace = Pace::default();
        pace.advance(1.0, at(0));
        (0..1000).for_each(|_| pace.charge(ONE, 1.0));
        pace.advance(1.0, at(0) + PLACE_TIME_MAX * BURST as u32);
        assert!(!pace.holds(ONE));
    }
}
