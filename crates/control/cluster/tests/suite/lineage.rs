//! What must hold for sources, marks and holds after any commands in any order (rules D3, F4 to F7).

use crate::support::{candidates, node, settle};
use proptest::prelude::*;
use quoin_cluster::commands::*;
use quoin_cluster::{Command, Refusal, Snapshot, SnapshotState, State, Volume, VolumeSettings, apply};
use quoin_types::{Epoch, GatewayId, InstanceId, SnapshotId};

fn founded() -> State {
    let mut state = crate::support::founded();
    apply(&mut state, &node(1, 1, 1).into()).unwrap();
    state
}

fn creation(number: u8) -> CreateVolume {
    CreateVolume {
        name: format!("v{}", number % 8),
        size_bytes: 65536,
        segment_bytes: 65536,
        candidates: candidates([1]),
        settings: VolumeSettings::with_replicas(1),
        ..Default::default()
    }
}

/// A command that usually fits the state.
fn command(state: &State, [verb, which, other, flag]: [u8; 4]) -> Command {
    let living: Vec<&Volume> = state.volumes().values().filter(|volume| !volume.deleting).collect();
    let Some(found) = living.get(usize::from(which) % living.len().max(1)) else {
        return creation(other).into();
    };
    let chosen =
        found.snapshots.get(usize::from(other) % found.snapshots.len().max(1)).cloned().unwrap_or_default();
    let last = found.snapshots.last().map_or(SnapshotId(0), |last| last.id);
    let (volume, name, snapshot, is_so) = (found.id, found.name.clone(), chosen.id, flag % 2 == 0);
    let epoch = if flag % 16 == 1 { Epoch(found.epoch.0.saturating_sub(1)) } else { found.epoch };
    let (gateway, instance, knows_sources) = (GatewayId("gw".to_owned()), InstanceId([1; 16]), flag % 8 != 3);
    let source = found.source.unwrap_or_default();
    let (bin_ms, since_ms) = (u64::from(flag % 8 >= 2), 0);
    match verb % 36 {
        0..=3 => BeginSnapshot { volume: name, name: format!("s{}", other % 4) }.into(),
        4..=8 => {
            CommitSnapshot { volume, snapshot: last, epoch, freeze: None, size_bytes: Some(65536) }.into()
        }
        9 | 10 => DeleteSnapshot { volume: name, name: chosen.name }.into(),
        11..=13 => CloneVolume { create: creation(flag), from: volume, snapshot, flatten: is_so }.into(),
        14..=17 => AssignSteward { volume, gateway, instance, expected_epoch: epoch, knows_sources }.into(),
        18 => Attach { volume: name, gateway, instance, expected_epoch: epoch, knows_sources }.into(),
        19 | 20 => BeginRollback {
            targets: vec![RollbackTarget {
                volume,
                snapshot,
                expected_epoch: epoch,
                accepts_loss: flag % 4 != 0,
            }],
        }
        .into(),
        21..=23 => FinishRollback { volume, epoch, mark: last, mark_bytes: 65536 }.into(),
        24 | 25 => FinishFill { volume, epoch, snapshot: source.snapshot, mark: source.mark }.into(),
        26 => HoldSnapshot { volume, snapshot, hold: "h".to_owned(), release: is_so }.into(),
        27 => Flatten { volume }.into(),
        28 if is_so => BeginCloneSnapshot { volume, request_id: RequestId([other; 16]) }.into(),
        28 => AbandonClone { volume, snapshot }.into(),
        29 | 32 | 33 if is_so => DeleteVolume { name, expected_epoch: None, bin_ms }.into(),
        29 | 32 => RetainVolume { name, expected_epoch: None, bin_ms }.into(),
        33 | 34 => Undelete { volume, name: found.former_name().to_owned() }.into(),
        35 => Discard { volume, since_ms, early: String::new() }.into(),
        30 => ForgetSource { volume, snapshot: source.snapshot, expected_epoch: epoch }.into(),
        _ => creation(other).into(),
    }
}

/// Like `State::is_needed`, but it searches all volumes.
fn is_needed(state: &State, snapshot: &Snapshot) -> bool {
    let needs = |volume: &Volume| {
        let mut sources = volume.snapshots.iter().filter_map(|one| one.source).chain(volume.source);
        sources.any(|source| source.snapshot == snapshot.id || source.mark == Some(snapshot.id))
            || volume.rollback.as_ref().is_some_and(|rollback| rollback.to == snapshot.id)
            || volume.is_mark(snapshot.id)
    };
    !snapshot.holds.is_empty() || snapshot.for_clone.is_some() || state.volumes().values().any(needs)
}

fn check(state: &State) {
    for volume in state.volumes().values() {
        assert!(volume.snapshots.is_sorted_by_key(|snapshot| snapshot.id));
        assert!(state.is_whole(volume.source), "a source or mark is gone");
        assert!(volume.rollback.as_ref().is_none_or(|rollback| volume.snapshot(rollback.to).is_some()));
        let is_kept_for_snapshots = volume.retained.is_some() && !volume.is_in_bin();
        assert!(!is_kept_for_snapshots || !volume.snapshots.is_empty(), "it is retained for nothing");
        assert!(volume.serving().is_none() || volume.check_open_to_clients().is_ok());
        let taking = volume.snapshots.iter().filter(|one| one.state == SnapshotState::Taking).count();
        assert!(
            !volume.is_rolling_back()
                || taking == usize::from(volume.rollback.is_some() && volume.attachment.is_some())
        );
        for snapshot in &volume.snapshots {
            assert!(state.is_whole(snapshot.source) && snapshot.source.is_none_or(|source| !source.fill));
            assert_eq!(state.is_needed(snapshot), is_needed(state, snapshot));
            assert!(!snapshot.hidden || is_needed(state, snapshot), "it is hidden for nothing");
            assert_eq!(snapshot.hidden, snapshot.name.contains('~'));
        }
    }
}

/// D4: emptying the bin takes the expendable volumes, and no others.
fn check_bin(state: &State) {
    let mut emptied = state.clone();
    for (volume, bin) in state.bin() {
        apply(
            &mut emptied,
            &Discard { volume: volume.id, since_ms: bin.since_ms, early: String::new() }.into(),
        )
        .unwrap();
    }
    for volume in state.volumes().values() {
        assert_eq!(state.is_wanted(volume), emptied.living(volume.id).is_ok(), "{volume:?}");
    }
    check(&emptied);
}

proptest! {
    #[test]
    fn exactly_the_needed_snapshots_are_kept(dice in prop::collection::vec(any::<[u8; 4]>(), 100..300)) {
        let mut state = founded();
        for dice in dice {
            let (command, before) = (command(&state, dice), state.clone());
            let mut restarted = State::decode(&state.encode()).unwrap();
            let result = apply(&mut state, &command);
            prop_assert_eq!(&apply(&mut restarted, &command), &result);
            prop_assert_eq!(&restarted, &state);
            prop_assert!(result.is_ok() || state == before, "a refused command changed something");
            if let (Command::Attach(Attach { knows_sources: false, .. })
                | Command::AssignSteward(AssignSteward { knows_sources: false, .. }), Ok(Outcome::Attached { volume, .. })) = (&command, &result)
            {
                prop_assert!(!state.volumes()[volume].needs_sources());
            }
            settle(&mut state);
            check(&state);
            check_bin(&state);
        }
    }
}

#[test]
fn a_fill_only_ends_on_the_word_of_the_present_attachment_about_the_present_source() {
    let mut state = founded();
    let mut run = |command: Command| {
        let result = apply(&mut state, &command);
        settle(&mut state);
        result
    };
    let (gateway, instance) = (GatewayId("gw".to_owned()), InstanceId([1; 16]));
    let steward = |volume, epoch| AssignSteward {
        volume,
        gateway: gateway.clone(),
        instance,
        expected_epoch: Epoch(epoch),
        knows_sources: true,
    };
    let Ok(Outcome::Volume(from)) = run(creation(1).into()) else { panic!() };
    run(steward(from, 0).into()).unwrap();
    let Ok(Outcome::Snapshot(snapshot)) = run(BeginSnapshot { volume: "v1".into(), name: "s".into() }.into())
    else {
        panic!()
    };
    run(CommitSnapshot { volume: from, snapshot, epoch: Epoch(1), freeze: None, size_bytes: None }.into())
        .unwrap();
    let clone = CloneVolume { create: creation(2), from, snapshot, flatten: false };
    let Ok(Outcome::Volume(volume)) = run(clone.into()) else { panic!() };
    for epoch in 0..2 {
        run(steward(volume, epoch).into()).unwrap();
    }
    let finish = |epoch, mark| Command::from(FinishFill { volume, epoch: Epoch(epoch), snapshot, mark });
    assert_eq!(run(finish(2, None)), Err(Refusal::SourceChanged("v2".into())), "nobody asked for a fill");
    run(Flatten { volume }.into()).unwrap();
    assert_eq!(run(finish(1, None)), Err(Refusal::AttachedMeanwhile("v2".into())));
    assert_eq!(run(finish(2, Some(snapshot))), Err(Refusal::SourceChanged("v2".into())));
    run(finish(2, None)).unwrap();
}
