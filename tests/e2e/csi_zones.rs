//! The CSI controller plugin with a class that keeps its volumes to some zones.

use crate::PATIENCE;
use crate::csi_controller::{block, map, refused};
use quoin_csi::v1::*;
use quoin_e2e::csi::{Controller, at_least, call};
use quoin_e2e::{Cluster, Roles, until};
use tonic::Code;

#[test]
fn a_claim_keeps_to_the_zones_of_its_class_until_it_is_moved() {
    let mut roles = Roles::start();
    roles.start_gateway("gateway-a");
    let plugin = Controller::start(&roles, &[]);
    let class = |zones| map(&[("zones", zones), ("replicas", "2")]);
    let capacity = |zones| {
        let request = GetCapacityRequest { parameters: class(zones), ..Default::default() };
        call(plugin.client().get_capacity(request)).unwrap().available_capacity
    };
    let create = |zones| {
        call(plugin.client().create_volume(CreateVolumeRequest {
            name: "db".to_owned(),
            capacity_range: at_least(8 << 20),
            volume_capabilities: vec![block()],
            parameters: class(zones),
            ..Default::default()
        }))
    };
    let has_copies = |node: &str| roles.json(&["node", "show", node])["placements"][0].is_object();
    let on = || roles.json(&["volume", "show", "db"])["on"].to_string();

    let has_room = || (capacity("zone-3, zone-2") > 0).then_some(()).ok_or_else(String::new);
    until("the zones to have room", PATIENCE, has_room);
    assert_eq!(capacity("zone-2,zone-9"), 0);
    refused(create("zone-2,zone-9"), Code::ResourceExhausted, "zone-1, zone-2, zone-3");
    refused(create("zone-2;zone-3"), Code::InvalidArgument, "`zones`");
    assert_eq!(create("zone-3, zone-2").unwrap(), create("zone-3, zone-2").unwrap());
    assert_eq!(["node-1", "node-2", "node-3"].map(has_copies), [false, true, true]);
    let shown = roles.quoin(&["volume", "show", "db"]).ok().stdout;
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["zones", "zone-2,zone-3"])), "{shown}");

    for node in ["node-1", "node-2", "node-3"] {
        roles.quoin(&["node", "label", node, "ssd=true"]).ok();
    }
    roles.quoin(&["volume", "set", "db", "--on", "ssd=true"]).ok();
    assert_eq!(on(), r#"{"quoin.io:zones":"zone-2,zone-3","ssd":"true"}"#);
    roles.quoin(&["volume", "set", "db", "--zones", "zone-1,zone-2"]).ok();
    assert_eq!(on(), r#"{"quoin.io:zones":"zone-1,zone-2","ssd":"true"}"#);
    assert!(has_copies("node-1"));
    roles.quoin(&["volume", "set", "db", "--anywhere"]).ok();
    assert_eq!(on(), "{}");
    roles.quoin(&["volume", "create", "own", "--size=8MiB", "--copies=1", "--zones=zone-3"]).ok();
    assert_eq!(roles.json(&["volume", "show", "own"])["on"]["quoin.io:zones"], "zone-3");
}
