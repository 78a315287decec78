//! Timers that wake the thread only once.
//!
//! tokio keeps its timers in a wheel. If a moment is more than 64 ms away, the thread is also woken at the wheel's
//! borders on the way there: twice in all, and three times beyond four seconds. For the periodic work of an idle
//! process, that is half of everything it does. So an [`Alarm`] is a timer of the kernel.

use quoin_os::clock;
use quoin_types::Moment;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use tokio::io::unix::AsyncFd;
use tokio::io::{Interest, Ready};

/// One timer, for one waiter. Uses the same clock as [`clock::now`].
#[derive(Debug)]
pub struct Alarm {
    /// `None` if the process has no file descriptor left. Then tokio's timers are used.
    timer: Option<AsyncFd<OwnedFd>>,
    set: Option<Moment>,
}

impl Alarm {
    /// A timer that is not set. Must be called within a tokio runtime.
    #[expect(clippy::new_without_default, reason = "it needs a tokio runtime")]
    pub fn new() -> Self {
        Self { timer: timer().ok(), set: None }
    }

    /// Waits until `at`, or not at all if that has passed. May be cancelled, and called again with the same or another
    /// moment.
    pub async fn until(&mut self, at: Moment) {
        if self.ring(at).await.is_err() {
            self.timer = None;
            tokio::time::sleep(at.since(clock::now())).await;
        }
    }

    async fn ring(&mut self, at: Moment) -> io::Result<()> {
        let timer = self.timer.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        if self.set != Some(at) && at > clock::now() {
            let value = Itimerspec { it_interval: Timespec::default(), it_value: timespec(at) };
            timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &value)?;
            self.set = Some(at);
        }
        while clock::now() < at {
            // Nobody reads the timer's count. Setting the timer again resets it, so that the next expiry is a new
            // event. An event left over from an earlier moment costs one more turn of this loop.
            timer.readable().await?.clear_ready_matching(Ready::READABLE);
        }
        Ok(())
    }
}

fn timer() -> io::Result<AsyncFd<OwnedFd>> {
    let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
    // Deprecated because some types' descriptors may change or be closed. That of an `OwnedFd` does neither.
    #[expect(deprecated, reason = "its replacement is unsafe, and only `disk` may use that")]
    AsyncFd::with_interest(timer, Interest::READABLE)
}

fn timespec(at: Moment) -> Timespec {
    let nanos = at.as_nanos();
    let part = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    Timespec { tv_sec: part(nanos / 1_000_000_000), tv_nsec: part(nanos % 1_000_000_000) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const SHORT: Duration = Duration::from_millis(20);
    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn an_alarm_never_rings_early() {
        let mut alarm = Alarm::new();
        for _ in 0..3 {
            let at = clock::now() + SHORT;
            alarm.until(at).await;
            assert!(clock::now() >= at);
        }
        // A moment in the past is not waited for.
        alarm.until(Moment::ZERO).await;
        alarm.until(clock::now()).await;
    }

    /// Sets the alarm, and stops waiting for it.
    async fn cancel(alarm: &mut Alarm, at: Moment) {
        tokio::select! {
            biased;
            () = alarm.until(at) => assert!(clock::now() >= at, "it rang too early"),
            () = tokio::task::yield_now() => {}
        }
    }

    async fn until_rung(alarm: &mut Alarm, at: Moment) {
        tokio::select! {
            // Otherwise the wake-up for the deadline would hide a timer that never rang.
            biased;
            () = tokio::time::sleep(PATIENCE) => panic!("it did not ring"),
            () = alarm.until(at) => assert!(clock::now() >= at, "it rang too early"),
        }
    }

    #[tokio::test]
    async fn a_cancelled_wait_can_be_repeated_or_replaced() {
        let mut alarm = Alarm::new();
        let (sooner, later, never) = (SHORT, SHORT * 4, PATIENCE * 10);
        for (cancelled, awaited) in [(never, sooner), (sooner, later), (sooner, sooner)] {
            let now = clock::now();
            cancel(&mut alarm, now + cancelled).await;
            until_rung(&mut alarm, now + awaited).await;
        }
        // The same moment again, after the timer has expired while nobody waited.
        let at = clock::now() + SHORT;
        cancel(&mut alarm, at).await;
        tokio::time::sleep(SHORT * 2).await;
        until_rung(&mut alarm, at).await;
        until_rung(&mut alarm, clock::now() + SHORT).await;
    }

    #[tokio::test]
    async fn it_also_works_without_a_timer_of_the_kernel() {
        let mut alarm = Alarm { timer: None, set: None };
        let at = clock::now() + SHORT;
        alarm.until(at).await;
        assert!(clock::now() >= at);
        alarm.until(at).await;
    }
}
