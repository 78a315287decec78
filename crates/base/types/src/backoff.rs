//! The pauses between attempts at something that keeps failing.

use std::time::Duration;

/// Pauses that double up to a limit. The caller does the waiting.
#[derive(Clone, Debug)]
pub struct Backoff {
    shortest: Duration,
    longest: Duration,
    last: Duration,
}

impl Backoff {
    /// Begins with the shortest pause.
    pub const fn new(shortest: Duration, longest: Duration) -> Self {
        Self { shortest, longest, last: Duration::ZERO }
    }

    /// The pause after one more failure.
    pub fn next_pause(&mut self) -> Duration {
        self.last = self.after(self.last);
        self.last
    }

    /// Begins again with the shortest pause.
    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    /// The pause that follows `pause`, for a caller that chooses some pauses itself.
    pub fn after(&self, pause: Duration) -> Duration {
        (pause * 2).clamp(self.shortest, self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_until_they_are_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(9));
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [2, 4, 8, 9, 9]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_secs(), 2);
    }
}
