//! Formatting, opening and recovering a disk, and shutting it down.

pub(crate) mod failing;
pub(crate) mod journal_end;
pub(crate) mod lost_records;
pub(crate) mod open;
pub(crate) mod read_maps;
pub(crate) mod recovery;
pub(crate) mod resize;
pub(crate) mod start_log;
pub(crate) mod unopened;
pub(crate) mod upgrade;
