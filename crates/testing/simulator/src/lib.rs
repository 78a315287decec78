//! Runs a whole cluster in one thread and in virtual time, from one seed: the shipped gateways, storage nodes, disk
//! engines and cluster managers, on simulated machines, disks and networks that fail.
//!
//! [`run`] runs one seed of a [`Scenario`] and checks the result. The same seed gives the same run, bit for bit.

mod checker;
mod clock;
mod disk;
mod faults;
mod filesystem;
mod plans;
mod queue;
mod run;
mod scenario;
mod scenario_file;
mod setup;
mod trace;
mod world;

pub use checker::EXEMPTION;
pub use quoin_history::{History, write as write_history};
pub use run::{Run, run};
pub use scenario::Scenario;
pub use trace::Trace;
