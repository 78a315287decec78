//! Decides when people are told about a cluster's problems, and in which words. This crate uses no socket, file or
//! clock, and sends nothing.
//!
//! A [`Watch`] compares the present [`Problem`]s with the [`Ledger`] of what was sent, and returns an [`Alert`] when a
//! difference has lasted. A [`Turn`] says which machine does that. A [`Check`] is the answer to a monitoring system,
//! which decides these things by itself.

mod alert;
mod check;
mod problem;
#[cfg(test)]
mod tests;
mod turn;
mod watch;

pub use alert::{Alert, Message};
pub use check::{Check, Level};
pub use problem::{Problem, Rank};
pub use turn::Turn;
pub use watch::{Ledger, Watch};
