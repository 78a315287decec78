//! An operator sees which gateways exist and who uses a volume, and releases the volumes of a gateway that is gone.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, until};
use serde_json::{Value, json};

/// Waits until a command's JSON has `expected` at `pointer`.
#[track_caller]
fn until_shown(dev: &Dev, command: &[&str], pointer: &str, expected: &Value) {
    until(&format!("{pointer} of {command:?} to be {expected}"), PATIENCE, || {
        let json = dev.try_json(command)?;
        if json.pointer(pointer) == Some(expected) { Ok(()) } else { Err(json.to_string()) }
    });
}

fn volumes_with_label(dev: &Dev, label: &str) -> Vec<Value> {
    let listed = dev.json(&["volume", "list", "--label", label]);
    listed["volumes"].as_array().expect("volumes").iter().map(|volume| volume["name"].clone()).collect()
}

#[test]
fn a_lost_gateway_is_found_and_its_volumes_are_released() {
    let dev = Dev::start(&["--size", "64MiB", "--respawn", "none"]);
    dev.quoin(&["volume", "create", "db", "--size", "64MiB", "--copies", "2", "--label", "team=a"]).ok();
    dev.quoin(&["volume", "set", "vol1", "--label", "team=b"]).ok();
    assert_eq!(volumes_with_label(&dev, "team=a"), ["db"]);
    assert_eq!(volumes_with_label(&dev, "team"), ["db", "vol1"]);

    let mut clients = [dev.try_nbd("db").unwrap(), dev.nbd()];
    clients.iter_mut().for_each(|client| client.write_fua(0, &[7; 4096]).unwrap());
    let local = json!([{ "name": "127.0.0.1", "protocol": "nbd", "connections": 1 }]);
    until_shown(&dev, &["volume", "show", "db"], "/attachment/client_list", &local);
    assert!(dev.quoin(&["volume", "show", "db"]).ok().stdout.contains("127.0.0.1  nbd"));
    until_shown(&dev, &["gateway", "list"], "/gateways/0/clients", &json!(2));

    // A gateway that reports keeps its volumes, and a volume in use keeps its name.
    dev.quoin(&["volume", "rename", "db", "orders"]).code(1);
    dev.quoin(&["volume", "detach", "db", "--yes"]).code(1);
    dev.quoin(&["gateway", "forget", "gateway-1", "--yes"]).code(1);
    assert_eq!(clients[0].read(0, 4096).unwrap(), [7; 4096]);

    dev.kill("gateway-1");
    until_shown(&dev, &["gateway", "list"], "/gateways/0/state", &json!("unreachable"));
    assert_eq!(dev.json(&["volume", "detach", "db", "--yes"])["attachment"], Value::Null);
    let forgotten = dev.json(&["gateway", "forget", "gateway-1", "--yes"]);
    assert_eq!(forgotten, json!({ "forgotten": "gateway-1", "detached": ["vol1"], "revoked": true }));
    assert_eq!(dev.json(&["gateway", "list"]), json!({ "gateways": [] }));
    assert_eq!(dev.json(&["volume", "show", "vol1"])["attachment"], Value::Null);
    dev.quoin(&["gateway", "forget", "gateway-1", "--yes"]).code(3);

    // Neither forgetting nor renaming loses data, and the gateway may come back.
    dev.quoin(&["volume", "rename", "db", "orders"]).ok();
    dev.control("start", "gateway-1").ok();
    for volume in ["orders", "vol1"] {
        let mut client = until(volume, PATIENCE, || dev.try_nbd(volume).map_err(|error| error.to_string()));
        assert_eq!(client.read(0, 4096).unwrap(), [7; 4096]);
    }
}
