//! Small reads from a fast disk, for which no other thread waits.
//!
//! Waking a thread for a read, and being woken by it, costs more than the read itself. So while the node's own thread polls
//! anyway, it starts the read, and then checks the page cache until the data is there. A read goes to another thread after
//! all if it takes long, or when polling ends.

use quoin_types::Moment;
use std::collections::VecDeque;
use std::time::Duration;

/// How long a read is checked for. Those behind it may have ended already.
const BRIEF_MAX: Duration = Duration::from_micros(500);
/// Starting a read blocks if the device's queue is full, so there must be fewer than that holds.
const READS_MAX: usize = 32;

/// The reads that the device has begun, oldest first.
pub(super) struct BriefReads<J>(VecDeque<(Moment, J)>);

impl<J> BriefReads<J> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.len() < READS_MAX
    }

    pub(super) fn push(&mut self, job: J, now: Moment) {
        self.0.push_back((now, job));
    }

    /// Takes the reads that have ended, and those that are left to another thread. Each check is a system call, and a
    /// device mostly keeps the order, so none is checked behind one that is still awaited.
    pub(super) fn take(
        &mut self,
        is_polling: bool,
        now: Moment,
        is_unfinished: impl Fn(&mut J) -> bool,
    ) -> (Vec<J>, Vec<J>) {
        let (mut ended, mut slow) = (Vec::new(), Vec::new());
        while let Some((begun, mut job)) = self.0.pop_front() {
            if !is_unfinished(&mut job) {
                ended.push(job);
            } else if is_polling && now.since(begun) < BRIEF_MAX {
                self.0.push_front((begun, job));
                break;
            } else {
                slow.push(job);
            }
        }
        (ended, slow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_read_stays_when_it_is_slow_or_when_polling_ends() {
        let (mut reads, later) = (BriefReads::new(), Moment::ZERO + BRIEF_MAX);
        (0..3).for_each(|job| reads.push(job, Moment::ZERO));
        (3..6).for_each(|job| reads.push(job, later));
        let is_odd = |job: &mut u32| *job % 2 == 1;
        assert_eq!(reads.take(true, Moment::ZERO, is_odd), (vec![0], vec![]));
        assert_eq!(reads.take(true, later, is_odd), (vec![2], vec![1]));
        assert_eq!(reads.take(false, later, is_odd), (vec![4], vec![3, 5]));
        assert_eq!(reads.len(), 0);
    }
}
