//! Checkpoints by age, which free the space of an idle disk.

use crate::support::{assignment, node};
use quoin_storage_node::node::{Node, Output};
use quoin_types::{Moment, ReplicaId};
use std::time::Duration;

fn at(seconds: u64) -> Moment {
    Moment::ZERO + Duration::from_secs(seconds)
}

/// Appends a record, by creating a replica.
fn change(node: &mut Node, replica: u64, now: Moment) {
    node.on_assignments(&[assignment(ReplicaId(replica), 1)], now).unwrap();
}

/// Runs all jobs, including those that follow from them. Returns the number of checkpoints.
fn work(node: &mut Node, mut outputs: Vec<Output>, now: Moment) -> usize {
    let mut checkpoints = 0;
    while let Some(output) = outputs.pop() {
        match output {
            Output::Sync(job) => node.on_synced(job.run(), now).unwrap(),
            Output::Apply(job) => node.on_applied(job.run(), now).unwrap(),
            Output::Checkpoint(job) => {
                checkpoints += 1;
                node.on_checkpointed(job.run(), now).unwrap();
            }
            _ => {}
        }
        outputs.extend(node.outputs());
    }
    checkpoints
}

#[test]
fn a_record_that_a_checkpoint_misses_is_in_the_next_one() {
    let mut node = node(100);
    change(&mut node, 1, at(1));
    let outputs = node.outputs();
    assert_eq!(work(&mut node, outputs, at(1)), 0);
    // When a checkpoint is due, the second record is in the journal but not applied yet.
    change(&mut node, 2, at(20));
    let outputs = node.outputs();
    node.tick(at(20)).unwrap();
    let due = node.outputs();
    assert!(due.iter().any(|output| matches!(output, Output::Checkpoint(_))), "for the first record");
    work(&mut node, due.into_iter().chain(outputs).collect(), at(20));
    // Nothing more happens on the disk.
    node.tick(at(40)).unwrap();
    let due = node.outputs();
    assert_eq!(work(&mut node, due, at(40)), 1, "for the second record");
    node.tick(at(60)).unwrap();
    let due = node.outputs();
    assert_eq!(work(&mut node, due, at(60)), 0, "there is nothing more to gain");
}
