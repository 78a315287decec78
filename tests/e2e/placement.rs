//! Copies on nodes with given labels and near their clients, and what `volume show` says about them.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Nbd, Roles, until};

#[test]
fn copies_go_where_they_are_wanted_and_say_why() {
    let mut roles = Roles::start();
    let address = roles.start_gateway_with("gateway-1", "machine = \"node-3\"");
    let create =
        ["volume", "create", "db", "--size", "64MiB", "--replicas", "2", "--on", "ssd=true", "--local"];
    roles.quoin(&["node", "label", "node-1", "ssd=true", "rack=7"]).ok();
    roles.quoin(&["node", "label", "node-1", "ssd=\u{1b}[2J"]).code(2);
    let refused = roles.quoin(&create).code(1);
    assert!(refused.stderr.contains("node-2 lacks the label ssd=true"), "{refused:?}");
    roles.quoin(&["node", "label", "node-2", "ssd=true"]).ok();
    roles.quoin(&create).ok();
    let mut nbd = Nbd::open(address, "db").unwrap();
    nbd.write(0, &[7; 65536]).unwrap();
    let refused = roles.quoin(&["volume", "move", "db", "--from", "node-1", "--to", "node-3"]).code(1);
    assert!(refused.stderr.contains("lacks the label ssd=true"), "{refused:?}");

    roles.quoin(&["node", "label", "node-3", "ssd=true"]).ok();
    let shown = until("a copy to follow the client", PATIENCE, || {
        let shown = roles.quoin(&["volume", "show", "db"]).ok().stdout;
        if shown.lines().any(|line| line.starts_with("local copy") && line.ends_with("yes")) {
            Ok(shown)
        } else {
            Err(shown)
        }
    });
    println!("{shown}");
    assert!(shown.contains("moved here to be near the clients; the only copy in zone zone-3; has ssd=true; on the gateway's machine"));
    assert!(nbd.read(0, 65536).unwrap() == [7; 65536]);
    let node = roles.quoin(&["node", "label", "node-1", "--remove", "ssd", "--output", "json"]).ok().json();
    assert_eq!(node["labels"], serde_json::json!({ "rack": "7" }));
    let listed = roles.quoin(&["volume", "list", "--node", "node-3", "--output", "json"]).ok().json();
    assert_eq!(
        (&listed["volumes"][0]["on"]["ssd"], &listed["volumes"][0]["local"]),
        (&"true".into(), &true.into())
    );
}
