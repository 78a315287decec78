//! The state as it is rebuilt from disks (rule C6).

use proptest::prelude::*;
use quoin_api::v1::{self, Catalog, FoundReplica, Inventory, Roster, RosterNode};
use quoin_cluster::State;
use quoin_cluster::rebuild::{Condition, Unfit, rebuild};
use quoin_types::{DiskId, NodeId, ReplicaId, quorum};

const SEGMENT: u64 = 1 << 16;

/// So many disks, each with an equal copy of the volume `db`, which wants `replicas`.
fn disks(count: u8, replicas: u32) -> Vec<Inventory> {
    let node = |n: u8| RosterNode {
        id: n.into(),
        name: format!("node-{n}"),
        disk: vec![n; 16],
        ..Default::default()
    };
    let volume =
        v1::Volume { id: 1, name: "db".to_owned(), size_bytes: SEGMENT, replicas, ..Default::default() };
    let roster = Some(Roster { nodes: (1..=count).map(node).collect(), ..Default::default() });
    let catalog = Catalog { revision: 10, roster, volumes: vec![volume], deleted: Vec::new() };
    let disk = |RosterNode { id, name, disk, .. }| {
        let copy = FoundReplica {
            id,
            volume: 1,
            segment_bytes: SEGMENT,
            promised_epoch: 2,
            epoch: 2,
            seq: 5,
            ..Default::default()
        };
        Inventory {
            cluster_id: vec![9; 16],
            disk,
            name,
            catalog: Some(catalog.clone()),
            replicas: vec![copy],
            ..Default::default()
        }
    };
    (1..=count).map(node).map(disk).collect()
}

/// A disk's catalog, which becomes the newest.
fn newest(disk: &mut Inventory) -> &mut Catalog {
    let catalog = disk.catalog.as_mut().unwrap();
    catalog.revision += 1;
    catalog
}

fn found(disks: &[Inventory]) -> Vec<String> {
    let volumes = rebuild(disks, 0).unwrap().volumes;
    volumes
        .iter()
        .map(|found| format!("{} {} {:?}", found.name, found.size_bytes / SEGMENT, found.condition))
        .collect()
}

proptest! {
    #[test]
    fn whoever_may_go_on_has_the_latest_state(
        points in prop::collection::vec((0..3_u64, 0..3_u64, any::<bool>()), 1..9),
        replicas in 1..8_u32,
        min_replicas in 0..2_u32,
    ) {
        let mut disks = disks(points.len() as u8, replicas);
        newest(&mut disks[0]).volumes[0].min_replicas = min_replicas;
        for (disk, (epoch, seq, is_unmixed)) in disks.iter_mut().zip(&points) {
            let copy = &mut disk.replicas[0];
            (copy.epoch, copy.seq, copy.mixed) = (*epoch, *seq, !is_unmixed);
        }
        let state = rebuild(&disks, 0).unwrap().state;
        let segment = &state.volume_named("db").unwrap().segments[0];
        let latest = points.iter().max();
        let behind = segment.voters().filter(|voter| points.get(voter.id.0 as usize - 1) != latest).count();
        let enough = if min_replicas == 1 { 1 } else { quorum::majority(segment.voters().count()) };
        prop_assert!(behind < enough);
        prop_assert_eq!(segment.next_voters().count(), points.len().min(replicas as usize));
        let decoded = State::decode(&state.encode()).unwrap();
        prop_assert_eq!(decoded.volumes(), state.volumes());
    }
}

#[test]
fn missing_disks_are_named_and_so_is_what_may_be_lost_with_them() {
    let mut disks = disks(3, 3);
    let rebuilt = rebuild(&disks[..2], 0).unwrap();
    assert_eq!(
        (rebuilt.missing, rebuilt.volumes[0].condition),
        (vec!["node-3".to_owned()], Condition::Whole)
    );
    assert_eq!(
        rebuilt.state.volume_named("db").unwrap().shrunk_segments().count(),
        1,
        "it gets a third copy"
    );
    assert_eq!(found(&disks[..1]), ["db 1 Doubtful"]);
    newest(&mut disks[0]).volumes[0].min_replicas = 1;
    assert_eq!(found(&disks[..2]), ["db 1 Doubtful"], "the missing copy may have gone on alone");
    newest(&mut disks[0]).volumes[0].size_bytes *= 2;
    assert_eq!(found(&disks), ["db 2 Incomplete"]);
    let state = rebuild(&disks, 0).unwrap().state;
    assert!(
        state.volumes().is_empty()
            && state.unwanted_on(NodeId(1), DiskId([1; 16]), &[ReplicaId(1)]).is_empty()
    );
}

#[test]
fn a_deleted_volume_stays_deleted_and_never_takes_the_name_of_a_newer_one() {
    let mut disks = disks(2, 1);
    disks[0].replicas[0].volume = 2;
    newest(&mut disks[0]).volumes[0].id = 2;
    assert_eq!(found(&disks), ["db 1 Whole", "recovered-1 1 Whole"]);
    newest(&mut disks[0]).deleted = vec![1];
    assert_eq!(found(&disks), ["db 1 Whole"]);
}

#[test]
fn data_counts_even_if_no_catalog_knows_it() {
    let mut disks = disks(3, 3);
    for disk in &mut disks {
        disk.replicas[0].snapshots = vec![4];
        disk.replicas.push(FoundReplica {
            id: disk.replicas[0].id + 3,
            segment: 1,
            ..disk.replicas[0].clone()
        });
    }
    assert_eq!(found(&disks), ["db 2 Whole"]);
    assert!(
        rebuild(&disks, 0).unwrap().state.volume_named("db").unwrap().snapshot_named("recovered-4").is_some()
    );
    disks.iter_mut().for_each(|disk| disk.catalog = None);
    assert_eq!(found(&disks[..1]), ["recovered-1 2 Doubtful"], "nothing says how many disks there were");
}

#[test]
fn disks_that_do_not_belong_together_are_refused() {
    let refused = |change: fn(&mut Vec<Inventory>)| {
        let mut disks = disks(3, 3);
        change(&mut disks);
        rebuild(&disks, 0).unwrap_err()
    };
    let name = |n| format!("node-{n}");
    assert_eq!(refused(|disks| disks[1].cluster_id[0] = 0), Unfit::TwoClusters(name(1), name(2)));
    assert_eq!(refused(|disks| disks.push(disks[1].clone())), Unfit::Twice(name(2)));
    assert_eq!(
        refused(|disks| newest(&mut disks[0]).roster.as_mut().unwrap().nodes.truncate(2)),
        Unfit::Retired(name(3))
    );
    assert_eq!(refused(|disks| disks[0].replicas[0].segment = u32::MAX), Unfit::Invalid(name(1)));
}
