//! Whatever is proposed, outdated copies stay until their segment can do without them (rule D1).

use crate::support::{candidates, gone_or_back, node, settle, step};
use proptest::prelude::*;
use quoin_cluster::commands::{
    Attach, CreateVolume, DropOutdated, Readmit, ReadmitSegment, Salvage, SalvageSegment, Shrink,
};
use quoin_cluster::{Command, Proposal, Replica, RequestId, State, Volume, VolumeSettings, apply};
use quoin_types::{Epoch, GatewayId, InstanceId, ReplicaId};

/// Volume `a` has gone on with its copy on node 2, and has an outdated one on node 1.
fn shrunk() -> State {
    let mut state = crate::support::founded();
    for number in 1..=4 {
        apply(&mut state, &Command::RegisterNode(node(number, number, 1))).unwrap();
    }
    let create = Command::CreateVolume(CreateVolume {
        name: "a".to_owned(),
        size_bytes: 65536,
        segment_bytes: 65536,
        candidates: candidates(1..=2),
        settings: VolumeSettings { replicas: 2, min_replicas: Some(1), ..Default::default() },
        ..Default::default()
    });
    apply(&mut state, &create).unwrap();
    settle(&mut state);
    let (gateway, instance) = (GatewayId("gw-a".to_owned()), InstanceId([1; 16]));
    apply(
        &mut state,
        &Command::Attach(Attach {
            volume: "a".to_owned(),
            gateway,
            instance,
            expected_epoch: Epoch::ZERO,
            knows_sources: false,
        }),
    )
    .unwrap();
    let gone = gone_or_back(&state, 1);
    apply(&mut state, &gone).unwrap();
    let volume = state.volume_named("a").unwrap();
    let (segment, copies) = volume.segments_at().next().unwrap();
    let remove = copies.voters().find(|voter| voter.node.0 == 1).unwrap().id;
    let shrink = Command::Shrink(Shrink { volume: volume.id, epoch: volume.epoch, segment, remove });
    apply(&mut state, &shrink).unwrap();
    assert!(state.volume_named("a").unwrap().has_outdated());
    state
}

/// One of the commands about outdated copies, which may name any replicas of the first segment.
fn amendment(volume: &Volume, (verb, one, other): (u8, usize, usize)) -> Option<Command> {
    let (at, segment) = volume.segments_at().next()?;
    let pick = |index: usize| segment.replicas.get(index).map(|replica| replica.id);
    let (id, epoch) = (volume.id, volume.epoch);
    Some(match verb {
        0 => {
            let (add, remove) = (Vec::from_iter(pick(one)), Vec::from_iter(pick(other)));
            Readmit { volume: id, epoch, segments: vec![ReadmitSegment { at, add, remove }] }.into()
        }
        1 => DropOutdated { volume: id, epoch, segments: vec![at] }.into(),
        2 => Command::Salvage(Salvage {
            volume: id,
            expected_epoch: volume.epoch,
            segments: vec![SalvageSegment { at, replica: pick(one)? }],
            lost_snapshots: volume.snapshots.iter().take(other).map(|snapshot| snapshot.id).collect(),
            lossy: other > 0,
        }),
        _ => return None,
    })
}

fn check(before: &State, after: &State) {
    for volume in after.volumes().values().filter(|volume| !volume.deleting) {
        let Some(former) = before.volumes().get(&volume.id) else { continue };
        for (former, segment) in former.segments.iter().zip(&volume.segments) {
            let members: Vec<ReplicaId> = segment.members().map(|(replica, _)| replica.id).collect();
            assert!(segment.next_voters().next().is_some() && segment.is_majority(|_| true), "{segment:?}");
            let is_same = former
                .members()
                .map(|(one, role)| (one.id, role))
                .eq(segment.members().map(|(one, role)| (one.id, role)));
            assert!(is_same || segment.generation > former.generation, "{former:?} became {segment:?}");
            for copy in former.outdated().filter(|copy| !members.contains(&copy.id)) {
                let there = segment.voters().filter(|voter: &&Replica| after.is_there(voter)).count();
                let went_with_its_disk =
                    after.node_of_disk(copy.disk).is_none() && before.has_majority(former);
                assert!(
                    there >= volume.settings.replicas as usize || went_with_its_disk,
                    "{former:?} became {segment:?}"
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_command_drops_an_outdated_copy_early_and_members_agree(
        steps in prop::collection::vec((step(), (0..12_u8, 0..3_usize, 0..5_usize)), 1..80),
    ) {
        let mut state = shrunk();
        for (step, dice) in steps {
            let own = state.volume_named("a").and_then(|volume| amendment(volume, dice));
            let command = own.unwrap_or_else(|| step.command(&state));
            let proposal = Proposal { request: RequestId::default(), unix_ms: 0, elapsed_ms: 0, actor: String::new(), command };
            prop_assert_eq!(&Proposal::decode(&proposal.encode()).unwrap(), &proposal);
            let before = state.clone();
            if apply(&mut state, &proposal.command).is_err() {
                prop_assert_eq!(&before, &state, "a refused command changed something");
            }
            check(&before, &state);
            let restored = State::decode(&state.encode()).unwrap();
            prop_assert_eq!(restored.volumes(), state.volumes());
        }
    }
}
