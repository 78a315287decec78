//! The CSI controller plugin in a cluster with two pools.

use crate::PATIENCE;
use crate::console::shared;
use crate::csi_controller::{block, map, refused};
use quoin_csi::v1::*;
use quoin_e2e::console::Session;
use quoin_e2e::csi::{Controller, at_least, call, content_source};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles, until};
use tonic::{Code, Result};

type Class<'a> = &'a [(&'a str, &'a str)];

const HDD: Class<'_> = &[("pool", "hdd"), ("replicas", "1")];

fn create(plugin: &Controller, name: &str, class: Class<'_>, source: Option<&str>) -> Result<String> {
    let request = CreateVolumeRequest {
        name: name.to_owned(),
        capacity_range: at_least(8 << 20),
        volume_capabilities: vec![block()],
        parameters: map(class),
        volume_content_source: source.and_then(content_source),
        ..Default::default()
    };
    Ok(call(plugin.client().create_volume(request))?.volume.unwrap().volume_id)
}

/// Repeats the call while it is in progress, like the resizer.
fn modify(plugin: &Controller, id: &str, class: Class<'_>) -> Result<()> {
    until("the change to end", PATIENCE * 2, || {
        let request =
            ControllerModifyVolumeRequest { volume_id: id.to_owned(), mutable_parameters: map(class) };
        match call(plugin.client().controller_modify_volume(request)) {
            Err(status) if matches!(status.code(), Code::Aborted | Code::FailedPrecondition) => {
                Err(status.to_string())
            }
            ended => Ok(ended.map(drop)),
        }
    })
}

/// Its lists of volumes name their pools.
fn assert_console_shows(roles: &Roles, pools: [(&str, &str); 3]) {
    let listen = free_address();
    let url = format!("http://{listen}");
    let _console = shared::start(roles, listen, &url, &[]);
    let session = Session::begin(&shared::link(roles, &roles.identity().unwrap(), &url));
    for screen in ["volumes", "volumes?sort=used", "space"] {
        until("the volumes' pools", PATIENCE, || {
            let page = session.get(screen).text();
            let is_shown = |(volume, pool): &(&str, &str)| {
                let row =
                    page.split_once(&format!(">{volume}<")).and_then(|(_, rest)| rest.split_once("</tr>"));
                row.is_some_and(|(row, _)| row.contains(&format!(">{pool}<")))
            };
            if pools.iter().all(is_shown) { Ok(()) } else { Err(page) }
        });
    }
}

#[test]
fn claims_are_created_in_the_pool_of_their_class_and_move_with_their_attributes() {
    let mut roles = Roles::start();
    roles.start_node_with(4, "pool = \"hdd\"");
    let gateway = roles.start_gateway("gateway-a");
    let plugin = Controller::start(&roles, &[]);
    let capacity = |class: Class<'_>| {
        let request = GetCapacityRequest { parameters: map(class), ..Default::default() };
        call(plugin.client().get_capacity(request)).unwrap().available_capacity
    };
    let place = |name: &str| {
        let shown = roles.json(&["volume", "show", name]);
        format!("{} in {}", shown["replicas"], shown["pool"].as_str().unwrap())
    };
    until("the pool to have room", PATIENCE, || (capacity(HDD) > 0).then_some(()).ok_or_else(String::new));
    assert_eq!([capacity(&[("pool", "hdd")]), capacity(&[("replicas", "4")])], [0, 0]);
    refused(create(&plugin, "db", &[("pool", "hhd")], None), Code::ResourceExhausted, "hdd");

    let id = create(&plugin, "db", HDD, None).unwrap();
    plugin.publish(&id, "gateway-a", &block()).unwrap();
    let mut disk = Nbd::open(gateway, "db").unwrap();
    disk.write(0, &[7; 4096]).unwrap();
    create(&plugin, "fast", &[], Some(&id)).unwrap();
    create(&plugin, "slow", HDD, Some(&id)).unwrap();
    assert_eq!(["db", "fast", "slow"].map(place), ["1 in hdd", "3 in default", "1 in hdd"]);
    assert_console_shows(&roles, [("db", "hdd"), ("fast", "default"), ("slow", "hdd")]);

    modify(&plugin, &id, &[("pool", "default")]).unwrap();
    assert_eq!(place("db"), "1 in default");
    assert_eq!(create(&plugin, "db", HDD, None).unwrap(), id, "a retry");
    let request = ValidateVolumeCapabilitiesRequest {
        volume_id: id,
        volume_capabilities: vec![block()],
        parameters: map(HDD),
        ..Default::default()
    };
    assert_eq!(call(plugin.client().validate_volume_capabilities(request)).unwrap().message, "");
    assert_eq!(disk.read(0, 4096).unwrap(), [7; 4096]);

    let id = create(&plugin, "logs", &[], None).unwrap();
    refused(modify(&plugin, &id, &[("pool", "hdd")]), Code::InvalidArgument, "hdd");
    refused(modify(&plugin, &id, &[("pool", "hhd")]), Code::InvalidArgument, "hdd");
    refused(modify(&plugin, &id, &[("pool", "hhd"), ("replicas", "1")]), Code::InvalidArgument, "hdd");
    assert_eq!(place("logs"), "3 in default");
    modify(&plugin, &id, HDD).unwrap();
    assert_eq!(place("logs"), "1 in hdd");
    let id = create(&plugin, "archive", HDD, None).unwrap();
    modify(&plugin, &id, &[("pool", "default"), ("replicas", "2")]).unwrap();
    assert_eq!(place("archive"), "2 in default");
}
