//! A storage node serves the same data with Linux AIO and without it.

use crate::PATIENCE;
use quoin_disk::{Dir, OpenMode, OsDir, Queueing};
use quoin_e2e::nbd::Command;
use quoin_e2e::pattern::{self, BLOCK};
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Setup;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::collections::BTreeMap;

const NODE: &str = "node-1";
const EXTENTS: u64 = 64;
const WARNING: &str = "Linux AIO is not available";

/// One block of each extent, so that they are no scan.
fn blocks() -> impl Iterator<Item = u64> {
    (0..EXTENTS).map(|extent| extent * 16)
}

/// Has the reads arrive together, before the node can find out that its disk is slow.
fn read_at_once(roles: &Roles, nbd: &mut Nbd, version: u64) {
    roles.signal("gateway", Signal::STOP);
    let ask = |block: u64| (nbd.send(Command::Read(BLOCK as u32), block * BLOCK as u64, &[]).unwrap(), block);
    let asked: BTreeMap<u64, u64> = blocks().map(ask).collect();
    roles.signal("gateway", Signal::CONT);
    for _ in 0..EXTENTS {
        let (cookie, data) = nbd.receive().unwrap();
        assert_eq!(pattern::version(asked[&cookie], &data.unwrap()), Ok(version));
    }
}

/// Writes small blocks to the only copy, and reads them cold, until the node has asked for AIO. Returns whether it has
/// read directly, and whether it has warned.
fn write_and_read(setup: Setup) -> (bool, bool) {
    // The usual temporary directory may be in memory.
    let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let dir = OsDir::open(disk.path()).unwrap();
    let mut roles = setup.start_managers();
    roles.until_ready();
    std::os::unix::fs::symlink(disk.path(), roles.beside("data/node-1")).unwrap();
    roles.start_node_with(1, "capacity = \"128MiB\"");
    let gateway = roles.start_gateway("gateway");
    assert_eq!(dir.queueing(), Queueing::Kernel, "this test needs a build directory on ext4 or XFS");
    roles.quoin(&["volume", "create", "v", "--size", "16MiB", "--copies", "1"]).ok();
    let mut nbd = Nbd::open(gateway, "v").unwrap();
    let mut version = 0;
    until("the node to ask for AIO", PATIENCE, || {
        version += 1;
        for block in blocks() {
            nbd.write(block * BLOCK as u64, &pattern::block(block, version)).unwrap();
        }
        nbd.flush().unwrap();
        roles.end(NODE, Signal::TERM);
        roles.start_again("storage-node", NODE);
        roles.until_ready();
        // This waits for the gateway's new session.
        nbd.read(0, BLOCK as u32).unwrap();
        let data = dir.open("data", OpenMode::Existing).unwrap();
        data.drop_cached(0, data.len().unwrap()).unwrap();
        read_at_once(&roles, &mut nbd, version);
        until("the metrics to have these reads", PATIENCE, || {
            let reads = roles.metric(NODE, "quoin_storage_node_reads_total")?;
            (reads > EXTENTS as f64).then_some(()).ok_or(reads.to_string())
        });
        let is_direct = roles.metric(NODE, "quoin_storage_node_direct_reads_total")? > 0.0;
        let has_warned = roles.log(NODE).contains(WARNING);
        (is_direct || has_warned).then_some((is_direct, has_warned)).ok_or(format!("{version} attempts"))
    })
}

#[test]
fn cold_reads_bypass_the_page_cache() {
    assert_eq!(write_and_read(Roles::setup()), (true, false));
}

#[test]
fn a_node_that_is_refused_aio_warns_and_uses_the_page_cache() {
    assert_eq!(write_and_read(Roles::setup().without_aio(NODE)), (false, true));
}
