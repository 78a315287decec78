//! The names of snapshots that the managers take by themselves: for policies, clones and rollbacks.

use crate::Volume;

pub(crate) use quoin_retention::utc;

/// This name, with a number if one of the volumes has a snapshot that is called so.
pub(crate) fn unused_name(volumes: &[&Volume], wanted: &str) -> String {
    let is_taken = |name: &str| volumes.iter().any(|volume| volume.snapshot_named(name).is_some());
    let (mut name, mut number) = (wanted.to_owned(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}
