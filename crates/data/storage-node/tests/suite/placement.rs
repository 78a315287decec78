//! The effect of the managers' lists, current and outdated ones, on the replicas of a disk.

use crate::support::{assignment, node};
use quoin_storage_node::node::{Assignment, Node, Output, Wanted};
use quoin_types::{Moment, ReplicaId};

const NOW: Moment = Moment::ZERO;
const ID: ReplicaId = ReplicaId(7);

/// What the node reports to the managers.
#[derive(PartialEq, Eq, Debug)]
enum Told {
    Exists(ReplicaId),
    Gone(ReplicaId),
}

fn wanted(wanted: Wanted) -> Assignment {
    Assignment { wanted, ..assignment(ID, 1) }
}

/// Runs all jobs, including those that follow from them. Returns the node's reports.
fn work(node: &mut Node, now: Moment) -> Vec<Told> {
    let mut told = Vec::new();
    let mut outputs = node.outputs();
    while let Some(output) = outputs.pop() {
        match output {
            Output::Sync(job) => node.on_synced(job.run(), now).unwrap(),
            Output::Apply(job) => node.on_applied(job.run(), now).unwrap(),
            Output::Checkpoint(job) => node.on_checkpointed(job.run(), now).unwrap(),
            Output::Created(id) => told.push(Told::Exists(id)),
            Output::Dropped(id) => told.push(Told::Gone(id)),
            _ => {}
        }
        outputs.extend(node.outputs());
    }
    told
}

fn shown(node: &mut Node, list: &[Assignment]) -> Vec<Told> {
    node.on_assignments(list, NOW).unwrap();
    work(node, NOW)
}

/// Lets time pass, so that the space of dropped replicas is freed.
fn wait(node: &mut Node) {
    for seconds in [20, 40] {
        let now = Moment::from_nanos(seconds * 1_000_000_000);
        node.tick(now).unwrap();
        assert_eq!(work(node, now), []);
    }
}

/// A lagging manager sends a list that still asks for a replica which was already dropped and reported.
#[test]
fn a_replica_that_an_old_list_brought_back_is_dropped_when_the_managers_say_so() {
    let mut node = node(100);
    assert_eq!(shown(&mut node, &[wanted(Wanted::Created)]), [Told::Exists(ID)]);
    assert_eq!(shown(&mut node, &[wanted(Wanted::Dropped)]), [Told::Gone(ID)]);
    assert_eq!(shown(&mut node, &[]), []);
    assert_eq!(
        shown(&mut node, &[wanted(Wanted::Created)]),
        [],
        "its remains are still there, but do no harm"
    );
    wait(&mut node);
    assert_eq!(shown(&mut node, &[wanted(Wanted::Created)]), [Told::Exists(ID)], "the outdated list");
    node.on_unwanted(&[ID], NOW).unwrap();
    assert_eq!(work(&mut node, NOW), [Told::Gone(ID)]);
    assert_eq!(node.replica_counts().0, 0);
}

/// The managers may not know yet that it was created. So a replica that is not on the list is reported, but not
/// dropped.
#[test]
fn a_replica_that_the_list_lacks_is_reported_and_kept() {
    let mut node = node(100);
    shown(&mut node, &[wanted(Wanted::Created)]);
    assert_eq!(shown(&mut node, &[]), [Told::Exists(ID)]);
    assert_eq!(shown(&mut node, &[wanted(Wanted::Kept)]), []);
    node.on_unwanted(&[ReplicaId(8)], NOW).unwrap();
    assert_eq!(work(&mut node, NOW), []);
    assert_eq!(node.replica_counts().0, 1);
}
