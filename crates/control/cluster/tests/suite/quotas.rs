//! Limits on the sizes of volumes.

use crate::support::{candidates, initialised, settle};
use quoin_cluster::commands::{CreateVolume, DeleteVolume, ResizeVolume, SetOvercommit, SetQuota};
use quoin_cluster::{Command, Refusal, State, VolumeSettings, apply};

const MIB: u64 = 1 << 20;

fn create(state: &mut State, name: &str, size_bytes: u64) -> Result<(), Refusal> {
    let create = Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes,
        segment_bytes: 1 << 30,
        candidates: candidates(1..=3),
        settings: VolumeSettings::with_replicas(2),
        ..Default::default()
    });
    apply(state, &create).map(|_| settle(state))
}

fn resize(state: &mut State, name: &str, size_bytes: u64) -> Result<(), Refusal> {
    let candidates = candidates(1..=3);
    apply(state, &Command::ResizeVolume(ResizeVolume { name: name.to_owned(), size_bytes, candidates }))
        .map(drop)
}

fn set(state: &mut State, prefix: &str, bytes: Option<u64>) {
    apply(state, &Command::SetQuota(SetQuota { prefix: prefix.to_owned(), bytes })).unwrap();
}

#[test]
fn volumes_with_the_same_beginning_share_a_quota() {
    let mut state = initialised();
    set(&mut state, "team/", Some(10 * MIB));
    create(&mut state, "team/a", 6 * MIB).unwrap();
    create(&mut state, "team", 100 * MIB).unwrap();
    let over = create(&mut state, "team/b", 5 * MIB).unwrap_err();
    assert_eq!(
        over.to_string(),
        "the volumes `team/*` would exceed their quota of 10 MiB, of which 6 MiB are used"
    );
    create(&mut state, "team/b", 4 * MIB).unwrap();
    assert!(matches!(resize(&mut state, "team/a", 7 * MIB), Err(Refusal::OverQuota { .. })));
    // A lower quota changes nothing for what is there.
    set(&mut state, "team/", Some(MIB));
    resize(&mut state, "team/a", 6 * MIB).unwrap();
    // Deleted volumes give their share back.
    set(&mut state, "team/", Some(10 * MIB));
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "team/b".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    resize(&mut state, "team/a", 10 * MIB).unwrap();
    set(&mut state, "", Some(200 * MIB));
    assert!(matches!(create(&mut state, "other", 100 * MIB), Err(Refusal::OverQuota { .. })));
    set(&mut state, "", None);
    create(&mut state, "other", 100 * MIB).unwrap();
    let state = State::decode(&state.encode()).unwrap();
    assert_eq!(state.quotas().iter().collect::<Vec<_>>(), [(&"team/".to_owned(), &(10 * MIB))]);
}

#[test]
fn all_copies_together_may_be_bounded_by_the_size_of_the_disks() {
    // Three disks of 1 TiB.
    let mut state = initialised();
    apply(&mut state, &Command::SetOvercommit(SetOvercommit { percent: Some(150) })).unwrap();
    create(&mut state, "a", 2 << 40).unwrap();
    assert_eq!(create(&mut state, "b", 1 << 40), Err(Refusal::Overcommitted { percent: 150 }));
    create(&mut state, "b", 1 << 38).unwrap();
    assert_eq!(resize(&mut state, "b", 1 << 39), Err(Refusal::Overcommitted { percent: 150 }));
    apply(&mut state, &Command::SetOvercommit(SetOvercommit { percent: None })).unwrap();
    resize(&mut state, "b", 1 << 42).unwrap();
}
