//! A leader that finds a volume with too many snapshots for its policy.

use super::steps::Leader;
use super::*;
use crate::duties::Duty;
use crate::duties::policies::Policies;
use crate::live::Surroundings;
use quoin_cluster::commands::{BeginScheduled, CommitSnapshot, SetPolicy};
use quoin_cluster::policy::{KEPT_MAX, Keep, Policy};

#[test]
fn expired_snapshots_of_a_full_volume_are_deleted_until_there_is_room_and_no_further() {
    let (mut leader, mut duty) = (Leader::of(3, None), Policies::default());
    leader.attach("gw", 1, 100);
    let (keep, prefix) = (Keep { last: 1, ..Keep::default() }, Some(String::new()));
    let policy = Policy { name: "p".to_owned(), every_seconds: 60, keep, prefix, ..Policy::default() };
    leader.apply(&SetPolicy { policy }.into());
    let (volume, epoch) = (leader.volume().id, leader.volume().epoch);
    for number in 0..KEPT_MAX + 4 {
        let name = format!("s{number}");
        leader.apply(
            &BeginScheduled { policy: "p".to_owned(), volumes: vec![volume], name, repository_id: None }
                .into(),
        );
        let snapshot = leader.volume().snapshots[number].id;
        leader.apply(&CommitSnapshot { volume, snapshot, epoch, freeze: None, size_bytes: None }.into());
    }
    // No gateway is online, so no new snapshot is taken, and none is deleted for one.
    leader.live.set_surroundings(Surroundings { unix_ms: 3_600_000, ..leader.live.surroundings() });
    for second in 101..110 {
        advance(&mut leader.live, second).tidy(&leader.state);
        for command in duty.run(leader.duties.view(&leader.state, &leader.live)) {
            leader.apply(&command);
        }
    }
    let left = &leader.volume().snapshots;
    assert_eq!((left.len(), left[0].name.as_str()), (KEPT_MAX, "s4"));
}
