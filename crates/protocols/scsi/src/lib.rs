//! The commands of a thinly provisioned SCSI disk: a CDB in; an answer, or what to do before it, out.
//!
//! It follows SAM-5, SPC-4 and SBC-3, and comments name the section that a rule comes from. [`LogicalUnit`] documents
//! the order of calls, and `docs/reference/scsi.md` lists the answer to each command.
//!
//! This crate uses no socket, thread, clock or random source, and knows no PDUs. The gateway moves data, carries out
//! operations, aborts commands, and has the cluster managers store the [`Reservations`].
//!
//! ```
//! use quoin_scsi::*;
//!
//! let identity = Identity { cluster: [7; 16], volume: 1, company: None, target_name: "iqn.a:1.vol".into() };
//! let mut unit = LogicalUnit::new(identity, 1 << 30, Reservations::default());
//! let port = InitiatorPort { name: "iqn.b:host".into(), isid: [0; 6] };
//! let nexus = unit.login(port, Access::ReadWrite, WriteCache::Disabled);
//!
//! let cdb = [0x28, 0, 0, 0, 0, 8, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
//! let read = Request { lun: 0, cdb: &cdb, data_out_bytes: 0 };
//! let Step::Answer(attention) = unit.begin(nexus, read) else { panic!() };
//! assert!(matches!(attention.status, Status::CheckCondition(_)));
//!
//! let Step::Run { operation, then } = unit.begin(nexus, read) else { panic!() };
//! assert_eq!(operation, Operation::Read { offset: 4096, length: 512 });
//! let Step::Answer(answer) = then.advance(Ok(Outcome::Read(vec![vec![0; 512].into()]))) else { panic!() };
//! assert_eq!((answer.status, answer.transfer), (Status::Good, Transfer::In(512)));
//! ```

mod answer;
mod attention;
mod block;
mod cdb;
mod commands;
mod identity;
mod limits;
mod primary;
mod reservations;
mod sense;
mod step;
mod unit;

pub use answer::{Answer, Status, Transfer};
pub use block::Task;
pub use identity::{Identity, InitiatorPort};
pub use limits::{BLOCK_BYTES, REGISTRATIONS_MAX, STEP_BYTES_MAX, TRANSFER_BYTES_MAX};
pub use reservations::{Change, Registration, Reservation, ReservationKind, Reservations, ReserveOut};
pub use sense::{SENSE_BYTES, Sense};
pub use step::{Awaited, Extent, Failure, Operation, Outcome, Request, Step};
pub use unit::{Access, Committed, LogicalUnit, Nexus, Reset, WriteCache};
