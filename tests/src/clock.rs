//! The only place in the harness that reads a clock or sleeps.

use quoin_types::Backoff;
use std::time::{Duration, Instant};

/// The first pause between two checks of a condition.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// [`until`] doubles its pause up to this. Many checks start the program, and would slow down what they wait for.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The current time.
#[expect(clippy::disallowed_methods, reason = "the harness measures real processes in real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// The current time, on the clock of a load's operations.
pub fn now_ns() -> u64 {
    quoin_os::clock::now().as_nanos()
}

/// The pause between two checks of a condition.
#[expect(clippy::disallowed_methods, reason = "between two checks of a condition that has a deadline")]
pub fn pause() {
    std::thread::sleep(LOOK_AGAIN);
}

/// Lets time pass for its own sake: the length of a fault, or a client's pause between two requests.
#[expect(clippy::disallowed_methods, reason = "does not wait for anything")]
pub fn think(time: Duration) {
    std::thread::sleep(time);
}

/// Waits until `look` succeeds, and returns its result. `look` returns an error for every state that may pass, and
/// asserts only what must hold all the time.
///
/// # Panics
/// If it does not succeed within this time. The message has its last error.
#[track_caller]
pub fn until<T>(what: &str, within: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let begun = now();
    let mut backoff = Backoff::new(LOOK_AGAIN, PAUSE_MAX);
    loop {
        match look() {
            Ok(found) => return found,
            Err(reason) if begun.elapsed() >= within => panic!("waited {within:?} for {what}: {reason}"),
            Err(_) => think(backoff.next_pause()),
        }
    }
}
