//! Runs work on several threads.

use std::iter;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ScopedJoinHandle};

/// How many threads can run at once.
pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Waits for a thread, and passes its panic on.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// Runs `work` on `at_once` items at a time. Items start in order, and results keep that order.
pub(crate) fn map<T: Sync, R: Send>(items: &[T], at_once: usize, work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let take_turns = || {
        let own = iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        own.map_while(|index| Some((index, work(items.get(index)?)))).collect::<Vec<_>>()
    };
    let mut done: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = (0..at_once).map(|_| scope.spawn(take_turns)).collect();
        threads.into_iter().flat_map(join).collect()
    });
    done.sort_by_key(|(index, _)| *index);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    #[test]
    fn items_are_worked_on_together_and_keep_their_order() {
        let (started, changed) = (Mutex::new(0), Condvar::new());
        let doubled = map(&[1, 2, 3, 4], 2, |item| {
            let mut started = started.lock().unwrap();
            *started += 1;
            changed.notify_all();
            let is_alone = |started: &mut i32| *started < (item + 1) / 2 * 2;
            assert!(
                !changed
                    .wait_timeout_while(started, Duration::from_secs(60), is_alone)
                    .unwrap()
                    .1
                    .timed_out()
            );
            item * 2
        });
        assert_eq!(doubled, [2, 4, 6, 8]);
    }
}
