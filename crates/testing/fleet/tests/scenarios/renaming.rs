//! Volumes that get another name.

use crate::publications::{fence, publish, volume};
use crate::*;
use quoin_cluster_manager::watch::NodeWatch;
use quoin_fleet::Life;

fn rename(fleet: &mut Fleet, id: u64, name: &str) -> Result<String, &'static str> {
    let request = v1::RenameVolumeRequest { volume: volume(fleet, id), name: name.to_owned() };
    fleet.call(request).map(|volume| volume.name).map_err(|refused| refused.code)
}

#[test]
fn a_volume_is_renamed_once_it_has_no_clients_and_its_gateway_and_nodes_learn_of_that() {
    let mut fleet = start(Layout { nodes: 3, volumes: 1, attached: 1, ..USUAL });
    assert_eq!(rename(&mut fleet, 1, "db"), Err("volume_in_use"));
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_eq!(rename(&mut fleet, 1, "db"), Err("gateway_silent"));
    (fleet.gateways[0].life, fleet.gateways[0].is_idle) = (Life::Running, true);
    fleet.run(2 * SECOND);
    let mut watch = NodeWatch::new(NodeId(1), fleet.state().nodes()[&NodeId(1)].disk, true);
    watch.next(&fleet.state()).unwrap();
    for _ in 0..2 {
        assert_eq!(rename(&mut fleet, 1, "db").as_deref(), Ok("db"));
    }
    assert!(fleet.state().volume_named("db").unwrap().serving().is_none());
    // A rebuild of the managers' state takes the name from the nodes.
    assert_eq!(watch.next(&fleet.state()).unwrap().volumes[0].name, "db");
    assert_eq!(fleet.ask(&fleet.gateways[0].attach("volume-1")).unwrap_err().code, "volume_unknown");
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    create(&mut fleet, "volume-1", 3, None).unwrap();
}

#[test]
fn a_name_must_be_valid_and_free_and_fit_the_quotas() {
    let mut fleet = start(Layout { nodes: 3, volumes: 3, attached: 0, ..USUAL });
    assert_eq!(rename(&mut fleet, 1, "-db"), Err("invalid"));
    assert_eq!(rename(&mut fleet, 1, "volume-2"), Err("volume_exists"));
    assert_eq!(rename(&mut fleet, 9, "db"), Err("volume_gone"));
    fleet.call(v1::SetQuotaRequest { prefix: "team/".to_owned(), bytes: Some(64 << 30) }).unwrap();
    rename(&mut fleet, 1, "team/a").unwrap();
    rename(&mut fleet, 1, "team/b").unwrap();
    assert_eq!(rename(&mut fleet, 2, "team/c"), Err("over_quota"));
    publish(&mut fleet, 3, 1).unwrap();
    assert_eq!(rename(&mut fleet, 3, "db"), Err("published"));
    assert_eq!(fence(&mut fleet, 3, false), Ok(true));
    rename(&mut fleet, 3, "pvc-1").unwrap();
    assert_eq!(rename(&mut fleet, 3, "db"), Err("guarded_keeps_name"));
    let snapshot =
        v1::CreateSnapshotRequest { volume: "volume-2".to_owned(), name: "s".to_owned(), no_wait: true };
    fleet.call(snapshot).unwrap();
    assert_eq!(rename(&mut fleet, 2, "db"), Err("snapshot_in_progress"));
}

#[test]
fn the_old_name_only_becomes_free_when_the_gateway_no_longer_opens_the_volume_by_it() {
    let mut fleet = start(Layout { nodes: 3, volumes: 2, attached: 1, ..USUAL });
    assert_eq!(
        rename(&mut fleet, 1, "volume-2"),
        Err("volume_exists"),
        "before anybody disconnects a client"
    );
    (fleet.gateways[0].is_idle, fleet.gateways[0].is_watch_stalled) = (true, true);
    fleet.run(2 * SECOND);
    assert_eq!(rename(&mut fleet, 1, "db"), Err("volume_still_open"));
    fleet.gateways[0].is_watch_stalled = false;
    assert_eq!(rename(&mut fleet, 1, "db").as_deref(), Ok("db"));
}
