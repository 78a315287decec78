//! What a gateway keeps in flight on one link, with a sender that always has more.

use crate::support::at;
use quoin_replication::flow::{Flow, Traffic};
use std::collections::VecDeque;

const MBIT: u64 = 1_000_000 / 8;

/// A link with a queue. Time passes in steps of a millisecond.
struct Link {
    flow: Flow,
    now_ms: u64,
    round_trip_ms: u64,
    /// The bytes that are left of each write, or 0 for a probe.
    queue: VecDeque<u64>,
    answers_at_ms: VecDeque<u64>,
}

impl Link {
    fn new(round_trip_ms: u64) -> Self {
        let (queue, answers_at_ms) = Default::default();
        let mut link = Self { flow: Flow::new(at(0)), now_ms: 0, round_trip_ms, queue, answers_at_ms };
        link.probe();
        link
    }

    fn probe(&mut self) {
        self.flow.on_probe_sent(at(self.now_ms));
        self.queue.push_back(0);
    }

    /// Returns how many percent of the rate were used, and the longest queue in milliseconds.
    fn run(&mut self, milliseconds: u64, bytes_per_second: u64) -> (u64, u64) {
        let (mut carried, mut longest_ms) = (0, 0);
        for _ in 0..milliseconds {
            while self.flow.has_room(Traffic::Writes) {
                let bytes = self.flow.piece_bytes(Traffic::Writes);
                self.flow.begin(Traffic::Writes, bytes);
                self.queue.push_back(bytes);
                if self.flow.wants_probe(Traffic::Writes) {
                    self.probe();
                }
            }
            let mut room = bytes_per_second / 1000;
            while let Some(left) = self.queue.pop_front() {
                let part = left.min(room);
                (room, carried) = (room - part, carried + part);
                if left == 0 {
                    self.answers_at_ms.push_back(self.now_ms + self.round_trip_ms);
                } else if part < left {
                    self.queue.push_front(left - part);
                    break;
                }
            }
            longest_ms = longest_ms.max(self.queue.iter().sum::<u64>() * 1000 / bytes_per_second);
            self.now_ms += 1;
            while self.answers_at_ms.pop_front_if(|at_ms| *at_ms <= self.now_ms).is_some() {
                self.flow.on_probe_answered(at(self.now_ms));
            }
        }
        (carried * 100_000 / (milliseconds * bytes_per_second), longest_ms)
    }
}

#[test]
fn a_link_is_filled_and_its_queue_stays_short() {
    for (mbit, round_trip_ms) in [(5, 1), (20, 1), (100, 1), (100, 80), (1000, 1), (1000, 20), (25_000, 1)] {
        let mut link = Link::new(round_trip_ms);
        link.run(2000, mbit * MBIT);
        let (percent, longest_ms) = link.run(5000, mbit * MBIT);
        let longest_max_ms = 60 + 2 * (64 << 10) * 1000 / (mbit * MBIT) + 25;
        assert!(percent >= 95 && longest_ms <= longest_max_ms, "{mbit} Mbit/s: {percent} %, {longest_ms} ms");
        assert!(link.flow.is_full(at(link.now_ms)), "{mbit} Mbit/s");
    }
}

#[test]
fn a_fast_link_is_filled_within_a_few_round_trips() {
    let mut link = Link::new(1);
    link.run(20, 10_000 * MBIT);
    assert!(link.run(20, 10_000 * MBIT).0 >= 95);
}

#[test]
fn the_window_follows_the_rate_down_and_up() {
    let mut link = Link::new(1);
    link.run(2000, 1000 * MBIT);
    link.run(2000, 100 * MBIT);
    assert!(link.run(2000, 100 * MBIT).1 <= 100);
    link.run(500, 1000 * MBIT);
    assert!(link.run(2000, 1000 * MBIT).0 >= 95);
}

#[test]
fn a_link_that_hangs_is_not_waited_for() {
    let mut link = Link::new(1);
    link.run(2000, 100 * MBIT);
    assert!(link.flow.is_moving(at(link.now_ms)));
    assert!(!link.flow.is_moving(at(link.now_ms + 200)));
    assert!(link.flow.queue_time(at(link.now_ms + 200)).is_zero());
}
