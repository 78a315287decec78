//! The machine's clock and boot id. The only code that reads `CLOCK_BOOTTIME`.

use quoin_types::{BootId, Moment};
use rustix::time::{ClockId, clock_gettime};
use std::io;

/// The current moment of `CLOCK_BOOTTIME`, which continues during suspend and never jumps.
pub fn now() -> Moment {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Moment::from_nanos(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// The wall clock, in milliseconds since 1970. It may jump, so it is only good for showing it to people.
pub fn unix_ms() -> u64 {
    let time = clock_gettime(ClockId::Realtime);
    let (seconds, nanos) =
        (u64::try_from(time.tv_sec).unwrap_or(0), u64::try_from(time.tv_nsec).unwrap_or(0));
    seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)
}

/// The id of the running kernel's boot. If it has changed, the machine has lost its memory since.
pub fn boot_id() -> io::Result<BootId> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    text.trim().parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The name by which the cluster managers know this machine: the configured one, or else the running kernel's boot id.
/// All processes of a machine see the same boot id, even in containers. A copy of the machine has another one, because
/// it boots by itself. Empty if the kernel does not report the boot id.
pub fn machine(configured: Option<&str>) -> String {
    let boot = || boot_id().map(|boot| boot.to_string()).unwrap_or_default();
    configured.map_or_else(boot, str::to_owned)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_clock_moves_forward_and_the_boot_id_stays() {
        let first = super::now();
        assert!(super::now() >= first);
        assert_eq!(super::boot_id().unwrap(), super::boot_id().unwrap());
    }
}
