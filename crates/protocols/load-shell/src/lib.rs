//! Runs the checked load of `quoin-load` against real servers: connections, threads, the clock and files.
//!
//! A [`Load`] starts [`Clients`] on a [`Target`], usually an NBD [`Export`]. [`power_cut`] keeps the record of a power
//! cut in a file. All calls block, and each client is a thread, so a busy caller does not distort the times of requests.
//! Imports use the same exports, through [`Bulk`].

mod bulk;
mod clients;
mod connection;
mod disk;
mod error;
mod export;
mod load;
pub mod power_cut;
mod stream;

pub use bulk::{Bulk, Change};
pub use clients::Clients;
pub use connection::Connection;
pub use disk::{Disk, Target, read};
pub use error::Error;
pub use export::Export;
pub use load::Load;
