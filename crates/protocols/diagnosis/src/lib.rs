//! Puts states into words, and explains why a volume is slow. This crate uses no socket or clock.
//!
//! Gateways and storage nodes keep what they measure in a [`History`]. [`diagnose`] turns their figures into a cause and
//! a few sentences, the same for the command line, the console and the simulator.

mod cause;
pub mod causes;
pub mod copies;
mod history;
pub mod members;
mod processors;
mod sentences;
pub mod space;
pub mod standbys;
pub mod states;
#[cfg(test)]
mod tests;
pub mod words;

pub use cause::{Cause, Diagnosis, diagnose};
pub use history::{History, KEPT_MAX};
