//! Everyday commands while a machine is down.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, until};

#[test]
fn volumes_are_made_with_a_warning_and_are_completed_before_the_next_machine_stops() {
    let dev = Dev::start(&["--size", "64MiB"]);
    dev.nbd().write_fua(0, &[1; 4096]).unwrap();
    dev.quoin(&["backup", "create", "vol1", "monday"]).ok();
    dev.kill_node(3);
    for command in [
        "volume create new --size 64MiB",
        "volume create clone --from vol1",
        "backup restore vol1@monday --to restored",
        "volume resize vol1 --size 17GiB",
    ] {
        let warning = dev.quoin(&Vec::from_iter(command.split(' '))).ok().stderr;
        assert!(warning.contains("has only 2 of its 3 copies"), "{command}: {warning}");
    }
    let volumes = [("new", 0, 4096), ("clone", 1, 4096), ("restored", 1, 4096), ("vol1", 1, 16 << 30)];
    for (name, _, offset) in volumes {
        dev.try_nbd(name).unwrap().write_fua(offset, &[2; 4096]).unwrap();
    }

    dev.control("start", "storage-node-3").ok();
    // This is what a rolling update on Kubernetes waits for.
    until("the node to have its copies", PATIENCE, || {
        let shown = dev.quoin(&["node", "show", "node-3", "--in-sync"]);
        if shown.stderr.is_empty() { Ok(()) } else { Err(shown.stderr) }
    });
    dev.kill_node(1);
    for (name, first, offset) in volumes {
        let mut nbd = dev.try_nbd(name).unwrap();
        assert!(
            nbd.read(0, 4096).unwrap() == [first; 4096] && nbd.read(offset, 4096).unwrap() == [2; 4096],
            "{name}"
        );
        nbd.write_fua(offset, &[3; 4096]).unwrap();
    }
}
