//! Chooses a disk's pool, and notices when it may be the wrong one. It changes nothing.

use super::source::Source;
use crate::client::{Client, Cluster};
use crate::command::install::host::Host;
use crate::command::install::record::{Disk, Record};
use crate::command::install::service::Service;
use crate::failure::Failure;
use quoin_api::pools::{self, DEFAULT};
use quoin_api::v1::{GetStatusRequest, Node};
use rustix::fs::{major, minor};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) const ROTATING_HINT: &str = "`--pool hdd` keeps a disk for the volumes that ask for it; \
                                        ignore this if the disk is virtual, and only claims to rotate";

pub(super) fn read(text: &str) -> Result<String, String> {
    pools::check_name(text).map(|()| text.to_owned())
}

/// Refuses a pool in which the managers would not register the node.
pub(super) async fn check(
    host: &Host,
    client: &Client,
    pool: &str,
    node: Option<&Node>,
) -> Result<(), Failure> {
    let status = host.ask(client, Cluster::get_status, GetStatusRequest { brief: true }).await??;
    check_allowed(pool, node, status.knows_pools)
}

fn check_allowed(pool: &str, node: Option<&Node>, are_pools_known: bool) -> Result<(), Failure> {
    if pool != DEFAULT && !are_pools_known {
        return Err(Failure::failed("not all cluster managers know pools yet")
            .hint("upgrade them first; `quoin manager list` shows their versions"));
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_needs_new_managers_and_a_node_without_copies() {
        let used = Node { replicas: 1, ..Node::default() };
        assert!(check_allowed("hdd", None, false).is_err());
        assert!(check_allowed("hdd", Some(&used), true).is_err());
        assert_eq!(check_allowed(DEFAULT, Some(&used), false), Ok(()));
        assert_eq!(check_allowed("hdd", Some(&Node::default()), true), Ok(()));
    }
}
