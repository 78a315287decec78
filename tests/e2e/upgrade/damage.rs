//! Damage in a cluster that is half upgraded (rule E8).

use super::{manager, restart};
use crate::PATIENCE;
use crate::rot::Disk;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Cluster, Nbd, Roles, until};

const MIB: usize = 1 << 20;

fn until_metric_is(roles: &Roles, node: &str, name: &str, wanted: f64) {
    until(&format!("{name} of {node}"), PATIENCE, || {
        let value = roles.metric(node, &format!("quoin_storage_node_{name}"))?;
        if value == wanted { Ok(()) } else { Err(value.to_string()) }
    });
}

#[test]
fn old_and_new_nodes_repair_each_other_and_disks_keep_their_format_until_all_are_upgraded() {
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
    until_metric_is(&roles, "node-1", "disk_format", 3.0);
    let refused = roles.quoin(&["volume", "verify", "db"]).code(1);
    assert!(refused.stderr.contains("storage node node-2 is too old"), "{}", refused.stderr);

    restart(&mut roles, "storage-node", "node-2", new);
    ["node-1", "node-2"].into_iter().for_each(|node| until_metric_is(&roles, node, "disk_format", 5.0));
    roles.until_healthy();
    roles.quoin(&["volume", "verify", "db"]).ok();
    assert!(nbd.read(0, MIB as u32).unwrap() == vec![1; MIB]);
}
