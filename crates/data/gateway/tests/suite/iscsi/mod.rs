//! The pure iSCSI target, with real PDUs. The tests play the initiators, the core and the cluster managers.

mod clients;
mod commands;
mod locate;
mod logins;
mod memory;
mod reservations;
mod rig;
mod sessions;
