//! Decides which data comes back from a repository, for the commands, the CSI driver and both simulators.
//!
//! A plan is made from listings, the volumes that exist, and what the operator wishes. Where those leave no safe choice,
//! the result is a [`Question`]. [`one`] and [`all`] plan restores, [`follow`] and [`promote`] standbys, [`exact`]
//! finds the backup of a CSI handle, and [`returning`] the data of a claim that comes back. `groups` finds the instant that
//! volumes share, and `fallback` plans again when a backup turns out to lack objects.
//!
//! It calls nobody and prints nothing by itself: the [`Caller`] passes in the functions that do.

pub mod all;
mod caller;
mod claim_record;
pub mod claims;
pub mod exact;
mod fallback;
pub mod follow;
mod groups;
pub mod listing;
pub mod one;
pub mod promote;
pub mod returning;

pub use caller::{Caller, Obstacle, Question};
pub use claim_record::ClaimRecord;
pub use quoin_cluster::claims::{CLAIM_LABEL, NAMESPACE_LABEL};
