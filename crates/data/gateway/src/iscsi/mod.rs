//! The decisions of the iSCSI front end. It uses no socket or clock, so that the simulator runs what ships.
//!
//! A [`Target`] joins the sessions of one volume (`quoin_iscsi`), its logical unit (`quoin_scsi`) and the core's
//! operations. Before that, [`login`] decides who gets a session, and [`locate`] at which gateway.

mod action;
mod link;
mod listing;
pub mod locate;
pub mod login;
mod member;
mod redirect;
mod target;
mod tasks;
mod translate;
mod usage;
mod window;

pub use action::{Action, Commit, Ending, Probe, SessionId, TaskId};
pub use link::{Kept, Link, Room, SessionMemory};
pub use member::Entry;
pub use redirect::{Owner, Redirects, Verdict, nearest};
pub use target::Target;
pub(crate) use usage::ARRIVAL;
pub use window::FIRST_WINDOW;
