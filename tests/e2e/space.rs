//! What volumes and snapshots take of the disks, as the commands show it.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, until};

const MIB: u64 = 1 << 20;

/// Waits for what the volume uses, what only snapshots keep, and what deleting each would free, in MiB of one copy.
fn until_shown(dev: &Dev, expected: &[u64]) {
    until("the figures", PATIENCE, || {
        let (volume, listed) =
            (dev.try_json(&["volume", "show", "vol1"])?, dev.try_json(&["snapshot", "list"])?);
        let freed = listed["snapshots"].as_array().unwrap().iter().map(|snapshot| &snapshot["freed_bytes"]);
        let shown = [&volume["used_bytes"], &volume["snapshot_bytes"]].into_iter().chain(freed);
        let shown: Vec<Option<u64>> = shown.map(|bytes| bytes.as_u64()).collect();
        let is_so = shown.iter().copied().eq(expected.iter().map(|mib| Some(3 * mib * MIB)));
        is_so.then_some(()).ok_or_else(|| format!("{shown:?}"))
    });
}

#[test]
fn deleting_a_snapshot_frees_what_the_list_says() {
    let dev = Dev::start(&["--managers", "3", "--size", "64MiB"]);
    let mut nbd = dev.nbd();
    for (mib, snapshot) in [(8, Some("a")), (1, Some("b")), (4, None)] {
        nbd.write(0, &vec![mib as u8; (mib * MIB) as usize]).unwrap();
        snapshot.into_iter().for_each(|name| drop(dev.quoin(&["snapshot", "create", "vol1", name]).ok()));
    }
    until_shown(&dev, &[13, 5, 1, 1]);
    assert!(dev.quoin(&["snapshot", "list"]).ok().stdout.contains("several may free more"));
    dev.quoin(&["snapshot", "delete", "vol1", "a"]).ok();
    until_shown(&dev, &[12, 4, 4]);
    let leader = dev.json(&["manager", "transfer-leader"]);
    assert!(leader["leader"].is_u64(), "{leader}");
    until_shown(&dev, &[12, 4, 4]);
}
