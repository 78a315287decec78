//! Volumes that keep to some zones.

use crate::lineage::{named, reference, rest, snapshot};
use crate::movers::Site;
use crate::restores::{pinning, to_new};
use crate::*;
use quoin_api::zones::KEY;
use quoin_cluster::Labels;

/// Nodes 1, 4 and 7 are in `zone-1`, and so on.
const EMPTY: Layout = Layout { nodes: 9, volumes: 0, attached: 0, capacity_bytes: 256 << 30, ..USUAL };

fn on(zones: &str) -> Labels {
    [(KEY.to_owned(), zones.to_owned())].into()
}

fn within(zones: &str) -> Option<v1::Placement> {
    Some(v1::Placement { on: on(zones), local: false })
}

fn set_zones(fleet: &mut Fleet, labels: Labels) -> Result<v1::Volume, Refused> {
    let (volume, on) = (reference(fleet, "db"), Some(v1::NodeLabels { labels }));
    fleet.call(v1::ModifyVolumeRequest { volume, on, ..Default::default() })
}

/// The zones with copies of `db`.
fn used(fleet: &Fleet) -> Vec<String> {
    let segments = named(fleet, "db").segments;
    let copies = segments.iter().flat_map(|segment| segment.voters().chain(segment.learners()));
    let zones: BTreeSet<_> = copies.map(|copy| fleet.state().nodes()[&copy.node].zone.clone()).collect();
    zones.into_iter().collect()
}

#[test]
fn creation_growth_and_capacity_keep_to_the_zones() {
    let mut fleet = start(EMPTY);
    let mut capacity = |zones| {
        fleet.call(v1::GetCapacityRequest { placement: within(zones), ..Default::default() }).unwrap().bytes
    };
    assert_eq!(["zone-1", "zone-1,zone-2", "zone"].map(&mut capacity), [256 << 30, 512 << 30, 0]);

    create(&mut fleet, "db", 3, within("zone-1,zone-2")).unwrap();
    fleet.call(v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 128 << 30 }).unwrap();
    rest(&mut fleet);
    assert_eq!(used(&fleet), ["zone-1", "zone-2"]);

    let (volume, from, to) = ("db".to_owned(), "node-1".to_owned(), "node-3".to_owned());
    let moved = fleet.call(v1::MoveReplicaRequest { volume, segment: None, from, to });
    assert_eq!(moved.unwrap_err().code, "other_zone");
    let refused = create(&mut fleet, "wide", 4, within("zone-1")).unwrap_err();
    assert!(refused.message.contains("node-2 is in the excluded zone zone-2"), "{refused:?}");
    assert!(refused.hint.contains("are in zone-1, zone-2, zone-3"), "{refused:?}");
    for wrong in ["", "zone-2,zone-1", "zone 1"] {
        assert!(
            create(&mut fleet, "wrong", 3, within(wrong)).unwrap_err().message.contains("no list of zones")
        );
    }
    let label = v1::LabelNodeRequest { name: "node-3".into(), set: on("zone-1"), remove: Vec::new() };
    assert!(fleet.call(label).unwrap_err().message.contains("not a valid name for a label"));
}

#[test]
fn balance_and_repairs_wait_for_a_node_in_the_zones() {
    let mut fleet = start(Layout { replace_after: MINUTE, ..EMPTY });
    create(&mut fleet, "db", 3, within("zone-1")).unwrap();
    fleet.run(5 * MINUTE);
    assert!(used(&fleet) == ["zone-1"] && is_at_rest(&fleet));

    fleet.nodes[3].kill();
    fleet.run(2 * MINUTE);
    assert_says(&fleet, "no other machine can take its copies");
    assert_eq!(used(&fleet), ["zone-1"]);
    fleet.add_node();
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 10) == 4 && copies_on(fleet, 4) == 0);
    // The repaired copies share their zone, and must not be moved out of it for that.
    fleet.run(5 * MINUTE);
    assert_eq!(used(&fleet), ["zone-1"]);
}

#[test]
fn a_volume_moves_to_other_zones_and_a_rebuild_of_the_managers_keeps_them() {
    let mut fleet = start(EMPTY);
    create(&mut fleet, "db", 3, within("zone-1")).unwrap();
    let refused = set_zones(&mut fleet, on("zone-9")).unwrap_err();
    assert!(refused.code == "too_few_nodes" && refused.hint.contains("--zones"), "{refused:?}");
    set_zones(&mut fleet, on("zone-2,zone-3")).unwrap();
    fleet.until(10 * MINUTE, |fleet| !named(fleet, "db").relocating && is_at_rest(fleet));
    assert_eq!(used(&fleet), ["zone-2", "zone-3"]);

    let state = pools::rebuilt(&fleet);
    assert_eq!(state.volume_named("db").unwrap().settings.placement.zones(), Some("zone-2,zone-3"));
}

#[test]
fn a_restore_keeps_the_zones_and_says_how_to_leave_them() {
    let mut fleet = start(EMPTY);
    create(&mut fleet, "db", 3, within("zone-1")).unwrap();
    snapshot(&mut fleet, "db", "monday").unwrap();
    let mut site = Site::beside(fleet, 1, 1, 60 * MINUTE);
    let job = site.back_up("db@monday", "");
    site.finish(&[0], job);
    let same = to_new(&site, "same");
    assert_eq!(pinning(&mut site, same).unwrap().placement, within("zone-1"));

    for node in [1, 4, 7] {
        set_mode(&mut site.fleet, node, v1::NodeMode::Cordoned);
    }
    let mut elsewhere = to_new(&site, "elsewhere");
    let refused = pinning(&mut site, elsewhere.clone()).unwrap_err();
    assert!(refused.hint.contains("than zone-1") && refused.hint.contains("--anywhere"), "{refused:?}");
    elsewhere.volume.as_mut().unwrap().placement = Some(v1::Placement::default());
    assert_eq!(pinning(&mut site, elsewhere).unwrap().placement, None);
}
