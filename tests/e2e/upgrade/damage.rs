//! Damage in a cluster that is half upgraded.

use super::{manager, restart, until_metric_is};
use crate::rot::Disk;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Cluster, Nbd, Roles};

const MIB: usize = 1 << 20;

#[test]
fn old_and_new_nodes_repair_each_other() {
    let (old, new) = (Version::Released, Version::Current);
    let mut roles = Roles::setup().version(old).start();
    manager(&mut roles, 1, new);
    let gateway = roles.start_gateway("gateway-1");
    roles.quoin(&["node", "cordon", "node-3"]).ok();
    roles.quoin(&["volume", "create", "db", "--size", "16MiB", "--copies", "2"]).ok();
    let mut nbd = Nbd::open(gateway, "db").unwrap();
    nbd.write_fua(0, &vec![1; MIB]).unwrap();
    restart(&mut roles, "storage-node", "node-3", new);

    for (node, version) in [("node-1", new), ("node-2", old)] {
        roles.end(node, Signal::TERM);
        Disk::at(roles.beside("data").join(node)).rot_block(1, 3);
        roles.set(node, "scrub_interval", "\"1s\"");
        roles.version = version;
        roles.start_again("storage-node", node);
        until_metric_is(&roles, node, "repaired_extents_total", 1.0);
    }
    roles.until_healthy();
    roles.quoin(&["volume", "verify", "db"]).ok();
    assert!(nbd.read(0, MIB as u32).unwrap() == vec![1; MIB]);
}
