//! Work that any thread may do. If its owner cannot wait any longer, it does the work itself, or waits for the thread
//! that is doing it.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// Work without access to the engine.
pub(crate) trait Work {
    /// Its result.
    type Outcome;

    /// Does the work. May wait for the device.
    fn run(self) -> Self::Outcome;
}

/// Work that is done once, by whoever runs it first. Clones refer to the same work.
pub(crate) struct Task<W: Work>(Arc<Mutex<Progress<W>>>);

enum Progress<W: Work> {
    Ready(W),
    Done(W::Outcome),
    Taken,
}

impl<W: Work> Clone for Task<W> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<W: Work> Task<W> {
    pub(crate) fn new(work: W) -> Self {
        Self(Arc::new(Mutex::new(Progress::Ready(work))))
    }

    /// Does the work, or waits for the thread that is doing it.
    pub(crate) fn run(&self) {
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *progress = match std::mem::replace(&mut *progress, Progress::Taken) {
            Progress::Ready(work) => Progress::Done(work.run()),
            other => other,
        };
    }

    /// Does a part of the work; `None` if all of it is done already.
    pub(crate) fn advance<T>(&self, step: impl FnOnce(&mut W) -> T) -> Option<T> {
        match &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Progress::Ready(work) => Some(step(work)),
            Progress::Done(_) | Progress::Taken => None,
        }
    }

    /// As [`Task::run`], and passes the result to `look`; `None` if it was already taken.
    fn run_and<T>(&self, look: impl FnOnce(Option<&W::Outcome>) -> T) -> T {
        self.run();
        match &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Progress::Done(outcome) => look(Some(outcome)),
            Progress::Ready(_) | Progress::Taken => look(None),
        }
    }

    /// Takes the result, after doing the work if nobody has; `None` if it was already taken.
    pub(crate) fn take_outcome(&self) -> Option<W::Outcome> {
        self.run();
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match std::mem::replace(&mut *progress, Progress::Taken) {
            Progress::Done(outcome) => Some(outcome),
            _ => None,
        }
    }
}

impl<W: Work<Outcome = io::Result<()>>> Task<W> {
    /// As [`Task::run`], and returns whether the work failed. [`Task::take_outcome`] gives the error.
    pub(crate) fn fails(&self) -> bool {
        self.run_and(|outcome| outcome.is_some_and(Result::is_err))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Count(Arc<Mutex<u32>>);

    impl Work for Count {
        type Outcome = u32;

        fn run(self) -> u32 {
            *self.0.lock().unwrap() += 1;
            *self.0.lock().unwrap()
        }
    }

    #[test]
    fn work_is_done_once() {
        let count = Arc::new(Mutex::new(0));
        let task = Task::new(Count(count.clone()));
        task.run();
        task.run();
        assert_eq!(task.run_and(|outcome| outcome.copied()), Some(1));
        assert_eq!((task.take_outcome(), task.take_outcome(), *count.lock().unwrap()), (Some(1), None, 1));
        assert_eq!(task.run_and(|outcome| outcome.copied()), None);
    }
}
