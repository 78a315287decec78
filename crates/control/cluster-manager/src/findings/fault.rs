//! The faults of a storage node that reports.

use std::fmt;
use std::time::Duration;

/// Why a node does not work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// It has crashed this many times in a row.
    Crashes(u32),
    /// Its disk has not answered a request for this long.
    DiskHangs(Duration),
    /// Its disk answers reads with errors.
    ReadsFail,
    /// Gateways cannot connect to it.
    Unreachable { address: String, error: String },
}

/// In words that follow the node's name.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crashes(times) => write!(f, "keeps crashing ({times} times in a row): see its log"),
            Self::DiskHangs(time) => {
                write!(f, "reports, but its disk has not answered a request for {} s", time.as_secs())
            }
            Self::ReadsFail => write!(f, "reports, but its disk fails on reads: see the kernel's log"),
            Self::Unreachable { address, error } => write!(
                f,
                "reports, but gateways cannot reach it at {address} ({error}): check its `advertise` setting and the firewall"
            ),
        }
    }
}
