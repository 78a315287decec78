//! The JSON of `--output json`: a contract, described in docs/reference/json.md. Fields are added, never changed.

mod cluster;
mod node;
pub(crate) mod performance;
#[cfg(test)]
mod tests;
mod volume;

pub(crate) use cluster::{Gateway, Manager, Pool, Space, Status};
pub(crate) use node::{Node, NodeDetail, placements};
pub(crate) use volume::{Encryption, Snapshot, Volume};
