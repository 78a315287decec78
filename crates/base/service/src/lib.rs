//! What all roles share when they run as a process: admin port, limits on connections, logs, signals, readiness, timers,
//! busy polling, and what the machine's other users may reach.
//!
//! Options are not here: the binary hands each role a finished `Config`.

pub mod accounts;
pub mod admin;
pub mod admission;
pub mod alarm;
pub mod build;
pub mod busy_poll;
mod busy_time;
mod exposition;
pub mod flusher;
pub mod host;
pub mod listener;
pub mod log_limit;
pub mod logging;
pub mod loopback;
pub mod notify;
pub mod output;
pub mod poll;
pub mod processor;
pub mod refusals;
pub mod runtime;
pub mod secrets;
pub mod shutdown;
pub mod spare_memory;
pub mod support;
