//! Names and addresses that are configured twice: nothing is lost, and the second process is told who uses them.
//!
//! The clusters are open, because a secure one refuses such a process earlier, when it joins.

use crate::PATIENCE;
use quoin_e2e::nbd::NbdError;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles, program, run, until};

const IN_USE: &str = "the name `host-1` is in use by another gateway";

/// The configuration of a gateway that was copied to another machine.
fn copied(listen: std::net::SocketAddr) -> String {
    format!("name = \"host-1\"\nlisten = \"{listen}\"\n")
}

#[test]
fn a_second_gateway_with_the_same_name_gets_no_volume_until_the_first_is_gone() {
    let mut roles = Roles::setup().open().start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let first = roles.start_gateway("host-1");
    let mut client = Nbd::open(first, "v").unwrap();
    client.write(0, &[1; 4096]).unwrap();

    let second = free_address();
    roles.start_process("gateway", "copy", &copied(second));
    until("the second one to be told", PATIENCE, || {
        let log = roles.log("copy");
        if log.contains(IN_USE) { Ok(()) } else { Err(log) }
    });
    match Nbd::open(second, "v") {
        Err(NbdError::Refused(_, words)) => assert!(words.contains("host-1"), "{words}"),
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("two gateways of one name have one volume"),
    }
    client.write_fua(4096, &[2; 4096]).unwrap();
    let problems = roles.status()["problems"].to_string();
    assert!(problems.contains("gateway host-1 on host"), "{problems}");

    // If the first gateway restarts on the same machine, it does not have to wait for its name.
    drop(client);
    roles.kill("host-1");
    roles.start_again("gateway", "host-1");
    let mut client = until("the first one to serve again", PATIENCE, || {
        Nbd::open(first, "v").map_err(|error| error.to_string())
    });
    assert_eq!(client.read(4096, 4096).unwrap(), [2; 4096]);
    let log = roles.log("host-1");
    assert!(!log.contains(IN_USE), "{log}");

    // When it is gone, the other one gets the name: it may be the same gateway on a new machine.
    drop(client);
    roles.kill("host-1");
    let mut moved = until("the second one to have the name", PATIENCE, || {
        Nbd::open(second, "v").map_err(|error| error.to_string())
    });
    assert_eq!(moved.read(4096, 4096).unwrap(), [2; 4096]);
}

#[test]
fn a_storage_node_with_the_name_or_address_of_another_is_refused_and_nothing_is_wiped() {
    let mut roles = Roles::setup().open().start();
    let nodes = roles.status()["nodes"].clone();
    let taken = nodes[0]["data_address"].as_str().expect("an address").to_owned();
    let name = nodes[0]["name"].as_str().expect("a name").to_owned();
    let (free, other) = (free_address(), free_address());
    for (process, config, refusal) in [
        (
            "same-name",
            format!("name = \"{name}\"\nlisten = \"{free}\""),
            format!("the name `{name}` is in use by"),
        ),
        (
            "same-address",
            format!("name = \"node-9\"\nlisten = \"{other}\"\nadvertise = \"{taken}\""),
            format!("the address {taken} is in use by storage node `{name}`"),
        ),
    ] {
        roles.start_process("storage-node", process, &config);
        roles.finish(process).code(1);
        let log = roles.log(process);
        assert!(log.contains(&refusal) && log.contains("hint: every storage node has"), "{log}");
        assert!(!log.contains("wipe"), "{log}");
    }
    let after = roles.status();
    assert_eq!(after["nodes"].as_array().map(Vec::len), Some(3), "{after}");
    assert!(after["nodes"].as_array().unwrap().iter().all(|node| node["health"] == "online"), "{after}");
}

#[test]
fn a_copy_of_a_running_nodes_disk_is_refused_and_the_node_keeps_its_place() {
    let mut roles = Roles::setup().open().start();
    let [original, copy] = ["data/node-1", "data/copy"].map(|name| roles.beside(name));
    roles.signal("node-1", Signal::STOP);
    run(program("cp", &["--archive"]).arg(original).arg(copy), PATIENCE).ok();
    roles.signal("node-1", Signal::CONT);
    until(
        "the node to report again",
        PATIENCE,
        || match &roles.json(&["node", "show", "node-1"])["health"] {
            health if health == "online" => Ok(()),
            health => Err(health.to_string()),
        },
    );

    roles.start_process(
        "storage-node",
        "copy",
        &format!("name = \"node-1\"\nlisten = \"{}\"", free_address()),
    );
    roles.finish("copy").code(1);
    let log = roles.log("copy");
    assert!(log.contains("with another copy of this disk") && !log.contains("wipe"), "{log}");

    roles.terminate("node-1", PATIENCE).ok();
    roles.start_node(1);
    roles.until_ready();
}
