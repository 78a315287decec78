//! Where readers find snapshots.

use crate::*;
use quoin_cluster::RefusalKind;
use quoin_fleet::Life;
use quoin_types::{SnapshotId, VolumeId};

const SMALL: Layout = Layout { nodes: 4, volumes: 1, attached: 1, ..USUAL };

fn take(fleet: &mut Fleet, name: &str, no_wait: bool) -> v1::LocateRequest {
    let request = v1::CreateSnapshotRequest { volume: "volume-1".to_owned(), name: name.to_owned(), no_wait };
    let id = SnapshotId(fleet.call(request).unwrap().id);
    v1::LocateRequest::by_ids(fleet.state().cluster_id().unwrap(), VolumeId(1), id)
}

fn refusal(fleet: &mut Fleet, request: v1::LocateRequest) -> (RefusalKind, &'static str) {
    let refused = fleet.call(request).unwrap_err();
    assert!(!refused.hint.is_empty(), "{refused:?}");
    (refused.kind, refused.code)
}

#[test]
fn a_location_has_the_size_of_the_snapshot_and_follows_its_copies() {
    let mut fleet = start(SMALL);
    let [_, by_ids, _] = ["sunday", "monday", "tuesday"].map(|name| take(&mut fleet, name, false));
    fleet.call(v1::ResizeVolumeRequest { name: "volume-1".to_owned(), size_bytes: 100 << 30 }).unwrap();
    let first = fleet.call(v1::LocateRequest::by_names("volume-1", "monday")).unwrap();
    assert_eq!(fleet.call(by_ids.clone()).unwrap().levels, first.levels);
    assert!(first.earlier.iter().map(|earlier| &earlier.name).eq(["sunday"]));
    let [level] = &first.levels[..] else { panic!("{first:?}") };
    assert_eq!((level.snapshot, level.size_bytes, level.segments.len()), (by_ids.snapshot_id, 64 << 30, 4));

    let drained = level.segments[0].replicas[0].node;
    set_mode(&mut fleet, drained, v1::NodeMode::Draining);
    fleet.until(10 * MINUTE, |fleet| copies_on(fleet, drained) == 0 && is_at_rest(fleet));
    let second = fleet.call(by_ids).unwrap();
    let nodes: Vec<u64> = second.nodes.iter().map(|node| node.node).collect();
    assert!(nodes.len() == 3 && !nodes.contains(&drained), "{nodes:?}");
    assert!(
        second.revision > first.revision && second.nodes.iter().all(|node| !node.data_address.is_empty())
    );
    for (located, segment) in second.levels[0].segments.iter().zip(segments(&fleet)) {
        assert!(located.replicas.iter().map(|one| one.replica).eq(segment.voters().map(|one| one.id.0)));
    }
}

#[test]
fn only_what_is_deleted_is_not_found_and_an_id_never_finds_a_namesake() {
    let mut fleet = start(SMALL);
    let former = take(&mut fleet, "monday", false);
    let delete = v1::DeleteSnapshotRequest { volume: "volume-1".to_owned(), name: "monday".to_owned() };
    fleet.call(delete).unwrap();
    change_leader(&mut fleet);
    let by_names = || v1::LocateRequest::by_names("volume-1", "monday");
    assert_eq!(refusal(&mut fleet, by_names()), (RefusalKind::NotFound, "snapshot_unknown"));

    fleet.gateways[0].life = Life::CutOff;
    let namesake = take(&mut fleet, "monday", true);
    assert_eq!(refusal(&mut fleet, by_names()), (RefusalKind::Precondition, "snapshot_not_ready"));
    fleet.gateways[0].life = Life::Running;
    fleet.until(MINUTE, |fleet| !fleet.state().volumes()[&VolumeId(1)].is_taking());
    assert_eq!(fleet.call(by_names()).unwrap().levels[0].snapshot, namesake.snapshot_id);
    assert_eq!(refusal(&mut fleet, former), (RefusalKind::NotFound, "snapshot_gone"));

    fleet
        .call(v1::DeleteVolumeRequest {
            name: "volume-1".to_owned(),
            force: true,
            now: true,
            ..Default::default()
        })
        .unwrap();
    assert_eq!(refusal(&mut fleet, by_names()), (RefusalKind::NotFound, "volume_unknown"));
    assert_eq!(refusal(&mut fleet, namesake), (RefusalKind::NotFound, "volume_gone"));
}

#[test]
fn a_clones_snapshot_leads_to_its_source_even_if_that_was_deleted() {
    let mut fleet = start(SMALL);
    let source = take(&mut fleet, "monday", false);
    let volume = v1::CreateVolumeRequest { name: "clone".to_owned(), ..Default::default() };
    let from =
        v1::SnapshotRef { volume: source.volume_ref.clone(), id: source.snapshot_id, ..Default::default() };
    fleet
        .call(v1::CloneVolumeRequest { volume: Some(volume), from: Some(from), ..Default::default() })
        .unwrap();
    let request =
        v1::CreateSnapshotRequest { volume: "clone".to_owned(), name: "tuesday".to_owned(), no_wait: false };
    let own = fleet.call(request).unwrap().id;
    fleet
        .call(v1::DeleteSnapshotRequest { volume: "volume-1".to_owned(), name: "monday".to_owned() })
        .unwrap();

    let levels = fleet.call(v1::LocateRequest::by_names("clone", "tuesday")).unwrap().levels;
    assert!(levels.iter().map(|level| level.snapshot).eq([own, source.snapshot_id]), "{levels:?}");
    let hidden = v1::LocateRequest::by_names("volume-1", &format!("monday~{}", source.snapshot_id));
    assert_eq!(refusal(&mut fleet, hidden), (RefusalKind::NotFound, "snapshot_unknown"));
    assert_eq!(fleet.call(source).unwrap().levels, levels[1..]);
}
