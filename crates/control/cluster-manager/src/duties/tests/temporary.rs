//! A leader that deletes forgotten clones of mounted snapshots.

use super::steps::Leader;
use super::*;
use crate::duties::Duty;
use crate::duties::temporary::TemporaryClones;
use quoin_api::v1;
use quoin_cluster::commands::{Attach, BeginSnapshot, CloneVolume, CommitSnapshot, CreateVolume};
use quoin_cluster::rules::TEMPORARY_LABEL;
use quoin_cluster::{Candidate, Command, VolumeSettings};
use quoin_types::{InstanceId, SnapshotId};

const HOUR: u32 = 60 * 60;

fn clone(leader: &mut Leader, name: &str, label: &str) {
    let labels = [(label.to_owned(), "true".to_owned())].into();
    let create = CreateVolume {
        name: name.to_owned(),
        size_bytes: 2 * 65536,
        segment_bytes: 65536,
        candidates: vec![Candidate { node: NodeId(1), free_bytes: 1 << 40, replicas_max: None }],
        settings: VolumeSettings { replicas: 1, labels, ..Default::default() },
        ..Default::default()
    };
    leader.apply(&CloneVolume { create, from: VolumeId(1), snapshot: SnapshotId(1), flatten: false }.into());
    leader.settle();
}

#[test]
fn a_temporary_clone_is_deleted_after_a_whole_day_that_is_known_to_have_no_clients() {
    let (mut leader, mut duty) = (Leader::of(3, None), TemporaryClones::default());
    leader.attach("gw", 1, 100);
    leader.apply(&BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }.into());
    let epoch = leader.volume().epoch;
    leader.apply(
        &CommitSnapshot {
            volume: VolumeId(1),
            snapshot: SnapshotId(1),
            epoch,
            freeze: None,
            size_bytes: None,
        }
        .into(),
    );
    for (name, label) in [("forgotten", TEMPORARY_LABEL), ("mounted", TEMPORARY_LABEL), ("kept", "team")] {
        clone(&mut leader, name, label);
    }
    leader.apply(&Command::Attach(Attach {
        volume: "mounted".to_owned(),
        gateway: GatewayId("gw".to_owned()),
        instance: InstanceId([1; 16]),
        expected_epoch: Default::default(),
        knows_sources: true,
    }));
    let mounted = leader.state.volume_named("mounted").unwrap().clone();

    let mut deleted = Vec::new();
    for hour in 1..=80 {
        // The gateway has a client for a day and more, is then silent for as long, and returns without one.
        let (volume, epoch, clients) = (mounted.id.0, mounted.epoch.0, u32::from(hour < 27));
        advance(&mut leader.live, hour * HOUR);
        if !(28..54).contains(&hour) {
            let report = v1::AttachmentReport { volume, epoch, clients, ..Default::default() };
            leader.hear("gw", 1, hour * HOUR, Some(report));
        }
        for command in duty.run(leader.duties.view(&leader.state, &leader.live)) {
            let Command::DeleteVolume(delete) = &command else { panic!("{command:?}") };
            deleted.push((delete.name.clone(), hour));
            leader.apply(&command);
        }
    }
    assert_eq!(deleted, [("forgotten".to_owned(), 25), ("mounted".to_owned(), 78)]);
}
