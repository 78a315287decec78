//! The client's side of the protocol, as far as drills, imports and the relay for the kernel's client need it.
//!
//! [`ClientHandshake`] opens an export. [`Relay`] remembers the unanswered requests of one connection, so that they can
//! be sent again if that breaks. [`Reads`] tries reads without a kernel. All are pure: bytes in, bytes out. Sockets,
//! time, reconnecting and the kernel's configuration are not here.

mod carried_out;
mod handshake;
mod reads;
mod relay;
mod simple;
mod structured;

pub use carried_out::CarriedOut;
pub use handshake::{ClientHandshake, ClientStep, OpenError, OpenedExport};
pub use reads::{ReadEnd, Reads};
pub use relay::{Passed, REPLY_BEGINNING, Relay, RelayError, Replies};
pub use simple::{Command, SimpleReply};
pub use structured::{Content, Malformed, ReplyPart};
