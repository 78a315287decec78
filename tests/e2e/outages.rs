//! Everyday commands while a machine is down.

use crate::PATIENCE;
use crate::csi_controller::block;
use quoin_csi::v1::GetCapacityRequest;
use quoin_e2e::csi::{Controller, call};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, Roles, until};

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

#[test]
fn kubernetes_finds_room_and_gets_its_volumes() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    let plugin = Controller::start(&roles, &[]);
    roles.kill("node-3");
    // The managers have not noticed yet.
    let first = plugin.create("pvc-1", 64 << 20, &block()).unwrap();
    until("node-3 to be missed", PATIENCE, || match roles.try_json(&["node", "show", "node-3"])? {
        node if node["health"] == "unreachable" => Ok(()),
        node => Err(node.to_string()),
    });
    assert!(
        call(plugin.client().get_capacity(GetCapacityRequest::default())).unwrap().available_capacity > 0
    );
    let snapshot = plugin.snapshot(&first, "monday").unwrap();
    let second = plugin.create_from("pvc-2", 64 << 20, &block(), &snapshot).unwrap();
    plugin.publish(&second.volume_id, "gateway-a", &block()).unwrap();
}

#[test]
fn spreading_by_hand_finishes_what_the_managers_have_begun() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    for disk in ["disk-a", "disk-b"] {
        let config = format!("name = \"{disk}\"\nmachine = \"node-1\"\nlisten = \"{}\"", free_address());
        roles.start_process("storage-node", disk, &config);
    }
    roles.until_ready();
    let others = |command| ["node-2", "node-3"].map(|node| roles.quoin(&["node", command, node]).ok());
    others("cordon");
    roles.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    others("uncordon");
    until("the managers to move a copy", PATIENCE, || match roles.try_json(&["events"])?.to_string() {
        events if events.contains("spread_begun") => Ok(()),
        events => Err(events),
    });
    roles.quoin(&["volume", "spread", "db"]).ok();
    assert!(roles.quoin(&["volume", "spread"]).ok().stdout.contains("no volume has several copies"));
}
