//! The target's side of iSCSI as a pure state machine: bytes in, commands out; answers in, bytes out.
//!
//! It follows RFC 7143, and a bare number in a comment is a section of it. A connection is a [`Login`] followed by a
//! [`Session`]; each documents the order of calls on its type. A session has one connection, and error recovery level
//! 0. `docs/reference/iscsi-protocol.md` lists the answer to each key and PDU.
//!
//! This crate uses no socket, thread, clock or random source. It knows no volumes and no SCSI commands. Its caller
//! moves bytes, decides who may log in where, looks up secrets, carries out commands, grants memory for their data, and
//! ends connections that take too long.
//!
//! ```
//! use bytes::BytesMut;
//! use quoin_iscsi::initiator::{Request, Stage};
//! use quoin_iscsi::{Authentication, Isid, Login, RANDOM_BYTES, Step};
//! use std::num::NonZeroU16;
//!
//! let keys = ["InitiatorName=iqn.2026-12.org.example:host", "SessionType=Discovery"];
//! let request = Request::login(Isid([0; 6]), Stage::Operational, Some(Stage::FullFeature), &keys);
//! let mut input = BytesMut::from(request.encode());
//! # let random = [0; RANDOM_BYTES];
//! let mut login = Login::new(random, 32);
//! let Step::Introduced(_caller) = login.advance(&mut input)? else { panic!() };
//! login.require(Authentication::None);
//! let Step::Open(_caller) = login.advance(&mut input)? else { panic!() };
//! login.accept(NonZeroU16::MIN);
//! let Step::Send(_response) = login.advance(&mut input)? else { panic!() };
//! let Step::FullFeature(_session) = login.advance(&mut input)? else { panic!() };
//! # Ok::<(), quoin_iscsi::ProtocolError>(())
//! ```

mod error;
#[cfg(feature = "testing")]
pub mod initiator;
mod keys;
mod limits;
mod login;
mod names;
mod numbering;
pub mod pdu;
mod session;
mod text;

pub use error::ProtocolError;
pub use keys::Parameters;
pub use limits::{FIRST_BURST_BYTES_MAX, IMMEDIATE_TASKS_MAX, SEGMENT_BYTES_MAX};
pub use login::chap::{Credentials, Secret, SecretError, TargetCredentials};
pub use login::{Authentication, Caller, CloseReason, Login, RANDOM_BYTES, Refusal, Stage, Step};
pub use names::{
    Isid, Lun, NameError, PORT_DEFAULT, PORTAL_GROUP_TAG, check_prefix, target_name, target_number,
};
pub use pdu::Sink;
pub use session::{
    Attribute, Buffer, Command, Event, Function, Managed, Management, Notice, Session, Target, TaskId, Wanted,
};
