//! Copies in pools, on nodes with given labels and near their clients, and what `volume show` says about them.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::{Cluster, Load, Nbd, Roles, until};

#[test]
fn copies_go_where_they_are_wanted_and_say_why() {
    let mut roles = Roles::start();
    let address = roles.start_gateway_with("gateway-1", "machine = \"node-3\"");
    let create =
        ["volume", "create", "db", "--size", "64MiB", "--copies", "2", "--on", "ssd=true", "--local"];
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
        let shown = roles.quoin(&["volume", "show", "db"]).answered()?.stdout;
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

#[test]
fn a_volume_moves_to_another_pool_under_load_with_its_snapshot() {
    let mut roles = Roles::start();
    (4..=5).for_each(|n| roles.start_node_with(n, "pool = \"hdd\""));
    roles.until_ready();
    let address = roles.start_gateway("gateway-1");
    let quoin = |line: &str| roles.quoin(&Vec::from_iter(line.split(' ')));
    quoin("volume create db --size 64MiB --copies 2").ok();
    Nbd::open(address, "db").unwrap().write(63 << 20, &[7; 65536]).unwrap();
    quoin("snapshot create db@before").ok();
    Nbd::open(address, "db").unwrap().write(63 << 20, &[0; 65536]).unwrap();
    assert!(
        quoin("node label node-1 quoin.io/pool=tape").ok().stderr.contains("does not put node-1 in a pool")
    );
    quoin("volume set db --pool HDD").code(2);
    let refused = quoin("volume set db --pool tape").code(1);
    assert!(refused.stderr.contains("(default, hdd)"), "{refused:?}");

    let load = Load::start(address, "db", Plan { reads_of_ten: 5, flush_every: 50, ..Plan::PLAIN });
    load.until_more(100, PATIENCE);
    let begun = quoin("volume set db --pool hdd --no-wait --output json").ok().json();
    assert_eq!(begun["relocation"]["copies"], 2);
    assert!(quoin("volume set db --pool hdd").ok().stdout.contains("in place, in pool hdd"));
    load.until_more(100, PATIENCE);
    let work = load.stop();
    assert!(quoin("volume create old --from db@before").ok().stdout.contains("in pool hdd"));
    assert!(quoin("volume list").ok().stdout.contains("  hdd"));
    assert_eq!(roles.json(&["status"])["pools"][1]["provisioned_bytes"], 256 << 20);

    for n in 1..=3 {
        roles.terminate(&format!("node-{n}"), PATIENCE);
    }
    work.verify(&mut Nbd::open(address, "db").unwrap());
    assert!(Nbd::open(address, "old").unwrap().read(63 << 20, 65536).unwrap() == [7; 65536]);
}
