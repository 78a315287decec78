//! The logical unit as an initiator sees it: CDBs in, statuses and bytes out.

mod blocks;
mod blocks_model;
mod describing;
mod reservations;
mod reservations_model;
mod rig;
mod sessions;
