//! What Linux counts about a thread's waits for a processor (`Documentation/scheduler/sched-stats.rst`).

use std::fs::File;
use std::os::unix::fs::FileExt;

thread_local! {
    /// It stays open, because write-back asks twice for each group of writes.
    static STATISTICS: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

/// A thread's counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunQueue {
    /// This includes the time for which a CPU limit has held the thread back.
    pub waited_us: u64,
    /// How often it got a processor.
    pub turns: u64,
}

impl RunQueue {
    /// Those of the calling thread; `None` if the kernel does not say.
    pub fn read() -> Option<Self> {
        let mut line = [0_u8; 64];
        let length = STATISTICS.with(|file| file.as_ref()?.read_at(&mut line, 0).ok())?;
        Self::parse(std::str::from_utf8(&line[..length]).ok()?)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut numbers = line.split_whitespace().map(|word| word.parse::<u64>().ok());
        let waited_ns = numbers.nth(1)??;
        let turns = numbers.next()??;
        // A kernel that does not count prints zeros.
        (turns > 0).then_some(Self { waited_us: waited_ns / 1000, turns })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_that_does_not_count_is_not_taken_for_an_idle_one() {
        let waiting = RunQueue { waited_us: 1_879_146, turns: 405 };
        assert_eq!(RunQueue::parse("106258976 1879146973 405\n"), Some(waiting));
        assert_eq!(["0 0 0\n", "1 2", ""].map(RunQueue::parse), [None; 3]);
        assert!(RunQueue::read().is_some());
    }
}
