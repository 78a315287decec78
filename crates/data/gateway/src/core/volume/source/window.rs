//! How many fills are in flight while no client works.
//!
//! More of them let reading the source overlap with writing the copies. But they take memory, and a client that comes
//! back waits behind them. So the window only grows while a *round*, as many fills as it holds, is over quickly. With slow
//! disks, or many volumes that share them, it stays small.

use quoin_types::Moment;
use std::time::Duration;

const FILLS_MIN: usize = 4;
const FILLS_MAX: usize = 12;
const ROUND_MAX: Duration = Duration::from_millis(40);

#[derive(Debug)]
pub(super) struct Window {
    fills: usize,
    /// How many fills have ended in this round, and when it began.
    ended: usize,
    since: Moment,
}

impl Window {
    pub(super) fn new(now: Moment) -> Self {
        Self { fills: FILLS_MIN, ended: 0, since: now }
    }

    pub(super) fn fills(&self) -> usize {
        self.fills
    }

    pub(super) fn on_filled(&mut self, now: Moment) {
        self.ended += 1;
        let is_slow = now.since(self.since) > ROUND_MAX;
        if is_slow || self.ended == self.fills {
            let fills = if is_slow { self.fills / 2 } else { self.fills + 1 };
            *self = Self { fills: fills.clamp(FILLS_MIN, FILLS_MAX), ended: 0, since: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_large_only_while_fills_are_quick() {
        let mut window = Window::new(Moment::ZERO);
        let mut elapsed = Duration::ZERO;
        for (gap, fills) in
            [(ROUND_MAX / 3, FILLS_MIN), (ROUND_MAX / 100, FILLS_MAX), (ROUND_MAX / 3, FILLS_MIN)]
        {
            for _ in 0..1000 {
                elapsed += gap;
                window.on_filled(Moment::ZERO + elapsed);
            }
            assert_eq!(window.fills(), fills);
        }
    }
}
