//! Chooses a disk's pool, and notices when it may be the wrong one. It changes nothing.

use super::source::Source;
use crate::command::install::record::{Disk, Record};
use crate::command::install::service::Service;
use crate::failure::Failure;
use quoin_api::pools::DEFAULT;
use quoin_api::v1::Node;
use rustix::fs::{major, minor};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) const ROTATING_HINT: &str = "`--pool hdd` keeps a disk for the volumes that ask for it; \
                                        ignore this if the disk is virtual, and only claims to rotate";

/// Refuses a pool in which the managers would not register the node.
pub(super) fn check(pool: &str, node: Option<&Node>) -> Result<(), Failure> {
    let has_copies = |node: &&Node| node.drain.as_ref().map_or(node.replicas, |drain| drain.copies) > 0;
    node.filter(has_copies).map_or(Ok(()), |node| check_is_in(node, pool))
}

pub(super) fn check_is_in(node: &Node, pool: &str) -> Result<(), Failure> {
    if node.pool() == pool {
        return Ok(());
    }
    let name = &node.name;
    Err(Failure::failed(format!("{name} has copies, so it stays in the pool {}", node.pool())).hint(format!(
        "run `quoin node drain {name}`, repeat this command, and run `quoin node uncordon {name}`"
    )))
}

/// The pool without `--pool`. The node's file may have been edited, and after a reinstall only the cluster knows.
pub(super) fn present(disk: &Disk, node: Option<&Node>) -> Result<String, Failure> {
    let written = Service::Node(disk.name.clone()).setting("pool")?;
    let known = node.map(Node::pool).or(disk.pool.as_deref());
    Ok(written.unwrap_or_else(|| known.unwrap_or(DEFAULT).to_owned()))
}

/// A warning if a hard disk joins faster ones in a pool. Only those of this machine can be looked at.
pub(super) fn warn_of_rotation(source: &Source, pool: &str, record: &Record, own: &[Node]) -> Option<String> {
    let faster = record.disks.iter().find_map(|disk| {
        let node = own.iter().find(|node| node.name == record.node(&disk.name) && node.pool() == pool)?;
        // Unlike its directory, this file is missing while the disk is not mounted.
        (!rotates(&Service::Node(disk.name.clone()).identity())?).then_some(&node.name)
    })?;
    let path = &source.path;
    rotates(Path::new(path))?.then(|| {
        format!("{path} is on a rotating disk, unlike {faster}, so any volume of their pool may become slow")
    })
}

/// What the kernel says about a device, or about the one below a file.
fn rotates(path: &Path) -> Option<bool> {
    let metadata = path.metadata().ok()?;
    let number = if metadata.is_dir() || metadata.is_file() { metadata.dev() } else { metadata.rdev() };
    let read = |queue| {
        fs::read_to_string(format!("/sys/dev/block/{}:{}/{queue}/rotational", major(number), minor(number)))
    };
    // A partition has the queue of its disk.
    Some(read("queue").or_else(|_| read("../queue")).ok()?.trim() == "1")
}
