//! The limit of work in the background, in bytes per second.

use crate::Moment;
use std::time::Duration;

/// Says when the next piece of work is due. Time that was missed is made up for only as far as the burst allows.
#[derive(Debug)]
pub struct RateLimit {
    bytes_per_second: u64,
    burst_bytes: u64,
    due: Moment,
}

impl RateLimit {
    /// After a pause, pieces of up to `burst_bytes` in all may begin at once; if none is that small, a single one.
    pub fn new(bytes_per_second: u64, burst_bytes: u64) -> Self {
        Self { bytes_per_second, burst_bytes, due: Moment::ZERO }
    }

    /// When the next piece may begin.
    pub fn due(&self) -> Moment {
        self.due
    }

    /// Counts a piece of this many bytes that began at `began`.
    pub fn spend(&mut self, bytes: u64, began: Moment) {
        let made_up_for = self.time_for(self.burst_bytes.saturating_sub(bytes));
        self.due = self.due.max(began - made_up_for) + self.time_for(bytes);
    }

    /// A piece that was counted turns out not to count.
    pub fn refund(&mut self, bytes: u64) {
        self.due = self.due - self.time_for(bytes);
    }

    fn time_for(&self, bytes: u64) -> Duration {
        let nanos = (u128::from(bytes) * 1_000_000_000).div_ceil(u128::from(self.bytes_per_second.max(1)));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = 1000;

    fn at(millis: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(millis)
    }

    /// Begins all pieces that are due, and returns how many they are.
    fn begin(rate: &mut RateLimit, now: Moment) -> u64 {
        let pieces = std::iter::from_fn(|| (rate.due() <= now).then(|| rate.spend(PIECE, now)));
        pieces.count() as u64
    }

    #[test]
    fn without_a_burst_missed_time_is_lost() {
        let mut rate = RateLimit::new(10 * PIECE, 0);
        assert_eq!(
            [5000, 5099, 5100, 5350, 5449, 5450].map(|now| begin(&mut rate, at(now))),
            [1, 0, 1, 1, 0, 1]
        );
    }

    #[test]
    fn a_burst_makes_up_for_a_part_of_it() {
        let mut rate = RateLimit::new(10 * PIECE, 3 * PIECE + PIECE / 2);
        assert_eq!([5000, 5049, 5050, 5250, 9000].map(|now| begin(&mut rate, at(now))), [3, 0, 1, 2, 3]);
    }

    #[test]
    fn the_limit_holds_in_every_period() {
        let (per_second, burst) = (300 * PIECE, 4 * PIECE);
        let mut rate = RateLimit::new(per_second, burst);
        // The times between two looks vary from 0 to 22 ms.
        let looks = (0..2000_u64).scan(0, |now, look| {
            *now += look * look % 23;
            Some(*now)
        });
        let begun: Vec<(u64, u64)> = looks.map(|now| (now, begin(&mut rate, at(now)) * PIECE)).collect();
        for first in 0..begun.len() {
            let mut bytes = 0;
            for (now, more) in &begun[first..] {
                bytes += more;
                assert!(bytes <= burst + per_second * (now - begun[first].0) / 1000);
            }
        }
    }

    #[test]
    fn a_piece_of_any_size_is_counted() {
        let mut rate = RateLimit::new(1, 0);
        rate.spend(u64::MAX, at(5));
        assert_eq!(rate.due(), Moment::from_nanos(u64::MAX));
    }
}
