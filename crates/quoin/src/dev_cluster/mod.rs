//! What the directory of a dev cluster says about it. Commands find the cluster by that, and `quoin dev` runs it.

pub(crate) mod iscsi;
pub(crate) mod layout;
pub(crate) mod member;
pub(crate) mod ports;
pub(crate) mod state;
