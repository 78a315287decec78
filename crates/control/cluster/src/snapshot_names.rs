//! The names of snapshots that the managers take by themselves: for policies, clones and rollbacks.

use crate::Volume;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// This name, with a number if one of the volumes has a snapshot that is called so.
pub(crate) fn unused_name(volumes: &[&Volume], wanted: &str) -> String {
    let is_taken = |name: &str| volumes.iter().any(|volume| volume.snapshot_named(name).is_some());
    let (mut name, mut number) = (wanted.to_owned(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}

/// The date and time in UTC, or the last that there is if a clock is beyond that.
pub(crate) fn utc(unix_ms: u64) -> DateTime {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(time.unwrap_or(jiff::Timestamp::MAX))
}
