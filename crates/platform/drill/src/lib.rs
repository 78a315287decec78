//! The decisions of `quoin drill`: which steps it takes, when a fault is safe (rule Q1), whether it was noticed (Q2), and
//! the verdict. The rules are in docs/internals/drill.md.
//!
//! A [`Drill`] reaches the clock, the managers, the load and the faults only through a [`Site`], so it also runs in
//! virtual time. It does not create or delete its volume, and sees no data.
//!
//! `plan` lists the steps and aims the faults, `drill` takes the steps, `gate` holds the maintenance, `watch` looks for
//! a fault's effect, and `disks` keeps track of each disk.

mod disks;
mod drill;
mod fault;
mod gate;
mod plan;
mod report;
mod sight;
mod site;
mod watch;

pub use drill::Drill;
pub use fault::{Fault, Kind, Member};
pub use plan::Settings;
pub use report::{Figures, Outcome, Step, Trouble, Verdict};
pub use sight::{Sight, is_host};
pub use site::{Caused, News, Request, Site};
