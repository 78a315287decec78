//! Tells a busy processor from a slow device.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

thread_local! {
    /// The second number is the time on a run queue, in nanoseconds (Linux's `Documentation/scheduler/sched-stats.rst`).
    static STATISTICS: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

/// How long this thread has waited for a processor so far; `None` if the kernel does not say.
pub(crate) fn processor_wait() -> Option<Duration> {
    let mut line = [0_u8; 64];
    let length = STATISTICS.with(|file| file.as_ref()?.read_at(&mut line, 0).ok())?;
    let nanos = std::str::from_utf8(&line[..length]).ok()?.split(' ').nth(1)?;
    nanos.parse().ok().map(Duration::from_nanos)
}
