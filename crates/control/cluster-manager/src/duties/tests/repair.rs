//! A leader that rebuilds the copies of lost storage nodes and failed ones, keeps those of nodes that return in time, and
//! moves those of drained nodes.

use super::steps::Leader;
use super::*;
use crate::duties::Every;
use quoin_api::v1;
use quoin_cluster::commands::{AbortChange, BeginChange, EnterJoint, RegisterNode, SetNodeMode, Shrink};
use quoin_cluster::planner::repair::Outlook;
use quoin_cluster::{Command, Mode, Node, SegmentAt, SegmentChange};
use quoin_types::{Generation, ReplicaId, ReplicaRole};

impl Leader {
    /// What the leader does about lost nodes, if all nodes but these are heard from, and the gateway reports that
    /// everything is in sync except on `behind`.
    fn repair(&mut self, second: u32, silent: &[u64], behind: &[u64]) -> Vec<Command> {
        self.repair_after(second, silent, self.good_report(behind))
    }

    fn repair_after(&mut self, second: u32, silent: &[u64], report: v1::AttachmentReport) -> Vec<Command> {
        let heard: Vec<Node> = self.state.nodes().values().cloned().collect();
        for node in heard.iter().filter(|node| !silent.contains(&node.id.0)) {
            let report = NodeReport { capacity_bytes: 1 << 40, ..NodeReport::default() };
            advance(&mut self.live, second).record_node_report(node, report);
        }
        self.hear("gw", 1, second, Some(report));
        let commands = self.duties.run_all(&self.state, &self.live, |every| every == Every::Heartbeat);
        commands.iter().for_each(|command| self.apply(command));
        self.settle();
        commands
    }
}

#[test]
fn copies_are_rebuilt_unless_they_are_in_use_or_return_in_time() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.lose(3);
    assert_eq!(leader.repair(109, &[3], &[3]), []);
    assert_eq!(leader.duties.repair.outlook(NodeId(3)), Some(Outlook::Waits(SECOND)));
    assert_eq!(leader.repair(111, &[3], &[]), [], "the managers are cut off from it, but the gateway is not");
    let begun = leader.repair(113, &[3], &[3]);
    assert!(
        matches!(&begun[..], [Command::BeginChange(BeginChange { segments, .. })] if segments.len() == 2),
        "{begun:?}"
    );
    assert_eq!(
        (leader.duties.repair.lost_copies(), leader.duties.repair.outlook(NodeId(3))),
        (2, Some(Outlook::Rebuilding))
    );
    assert_eq!(leader.repair(115, &[3], &[3, 4, 5]), []);
    let known = &leader.state.nodes()[&NodeId(3)];
    let (cluster_id, name, disk) = (leader.state.cluster_id().unwrap(), known.name.clone(), known.disk);
    let node = RegisterNode { cluster_id, name, disk, start_count: 2, ..RegisterNode::default() };
    leader.apply(&Command::RegisterNode(node));
    assert_eq!(leader.repair(117, &[], &[3, 4, 5]), [], "it still lacks something");
    let kept = leader.repair(119, &[], &[4, 5]);
    assert!(
        matches!(&kept[..], [Command::AbortChange(AbortChange { segments, .. })] if segments.len() == 2),
        "{kept:?}"
    );
    assert_eq!(leader.roles(0), [1, 2, 3].map(|node| (node, ReplicaRole::Voter)));
    assert_eq!((leader.repair(121, &[], &[]), leader.duties.repair.lost_copies()), (vec![], 0));
}

#[test]
fn an_open_node_keeps_the_copies_that_were_to_leave_it() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.apply(&Command::SetNodeMode(SetNodeMode { node: NodeId(3), mode: Mode::Draining }));
    let begun = leader.repair(101, &[], &[]);
    assert!(
        matches!(&begun[..], [Command::BeginChange(BeginChange { segments, .. })] if segments.len() == 2),
        "{begun:?}"
    );
    assert_eq!(leader.repair(103, &[], &[4, 5]), [], "new copies are being filled");
    leader.apply(&Command::SetNodeMode(SetNodeMode { node: NodeId(3), mode: Mode::Open }));
    let kept = leader.repair(105, &[], &[4, 5]);
    assert!(
        matches!(&kept[..], [Command::AbortChange(AbortChange { segments, .. })] if segments.len() == 2),
        "{kept:?}"
    );
}

/// The report of a gateway to which the copy on node 2 of segment 1 has failed.
fn with_failed(leader: &Leader, behind: &[u64]) -> (ReplicaId, v1::AttachmentReport) {
    let segment = &leader.state.volume_named("v").unwrap().segments[1];
    let failed = segment.replicas.iter().find(|replica| replica.node.0 == 2).unwrap().id;
    let mut report = leader.good_report(behind);
    let of_failed = report.replicas.iter_mut().find(|told| told.replica == failed.0).unwrap();
    of_failed.health = v1::ReplicaHealth::Failed.into();
    (failed, report)
}

/// It has lost what it said was durable, so it cannot come back under its id.
#[test]
fn a_failed_copy_is_replaced_on_its_node_once_the_others_are_in_sync() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    let (_, report) = with_failed(&leader, &[3]);
    assert_eq!(leader.repair_after(101, &[], report), [], "only one copy is in sync");
    let (failed, report) = with_failed(&leader, &[]);
    let begun = leader.repair_after(103, &[], report);
    let [Command::BeginChange(BeginChange { segments, replicas: None, .. })] = &begun[..] else {
        panic!("{begun:?}")
    };
    let at = SegmentAt { index: 1, generation: Generation(1) };
    assert_eq!(
        *segments,
        [SegmentChange {
            at,
            add: vec![NodeId(2)],
            remove: vec![failed],
            reason: quoin_cluster::Reason::Repair
        }]
    );
    let (_, report) = with_failed(&leader, &[]);
    assert_eq!(leader.repair_after(105, &[], report), [], "once");
}

#[test]
fn an_operator_who_cancels_a_replacement_has_time_to_do_something_else() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    let fail = |leader: &mut Leader, second| {
        let (_, report) = with_failed(leader, &[]);
        leader.repair_after(second, &[], report)
    };
    assert!(matches!(&fail(&mut leader, 101)[..], [Command::BeginChange(_)]));
    // However long the copy takes.
    (102..150).for_each(|second| assert_eq!(fail(&mut leader, second), []));
    let volume = leader.state.volume_named("v").unwrap();
    let at = SegmentAt { index: 1, generation: volume.segments[1].generation };
    let (volume, epoch) = (volume.id, volume.epoch);
    leader.apply(&Command::AbortChange(AbortChange { volume, epoch, segments: vec![at] }));
    leader.settle();
    assert_eq!(fail(&mut leader, 160), []);
    assert!(matches!(&fail(&mut leader, 171)[..], [Command::BeginChange(_)]));
}

#[test]
fn an_outdated_copy_that_has_caught_up_cancels_its_replacement_unless_its_node_is_faulty() {
    let mut leader = Leader::of(2, Some(1));
    leader.attach("gw", 1, 100);
    leader.lose(2);
    let volume = leader.volume().clone();
    for (segment, copies) in volume.segments_at() {
        let remove = copies.voters().find(|voter| voter.node == NodeId(2)).unwrap().id;
        leader.apply(&Shrink { volume: volume.id, epoch: volume.epoch, segment, remove }.into());
    }
    assert!(matches!(&leader.repair(111, &[2], &[2])[..], [Command::BeginChange(_)]));
    leader.bring_back(2);
    leader.hear("gw", 1, 112, Some(leader.good_report(&[3, 4, 5])));
    let mut with_disk_stuck_for = |disk_stuck| {
        let Leader { state, live, duties } = &mut leader;
        live.record_node_report(
            &state.nodes()[&NodeId(2)],
            NodeReport { disk_stuck, ..NodeReport::default() },
        );
        duties.run(state, live, |all| &mut all.needless)
    };
    assert_eq!(with_disk_stuck_for(60 * SECOND), []);
    assert!(matches!(&with_disk_stuck_for(Duration::ZERO)[..], [Command::AbortChange(_)]));
}

#[test]
fn a_node_is_needed_as_soon_as_a_copy_on_it_votes() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    let outlook = |leader: &Leader| {
        leader.duties.view(&leader.state, &leader.live).repair_outlook(&leader.state.nodes()[&NodeId(4)])
    };
    leader.lose(4);
    leader.repair(111, &[4], &[]);
    assert_eq!(outlook(&leader), Some(Outlook::Empty));
    leader.bring_back(4);
    leader.begin_move();
    leader.settle();
    let volume = leader.volume();
    let segments = volume.segments_at().map(|(at, _)| at).collect();
    leader.apply(&EnterJoint { volume: volume.id, epoch: volume.epoch, segments }.into());
    assert_eq!(outlook(&leader), None);
}

/// A leader whose detached volume has a steward, which has just reported a failed copy.
fn with_steward_of_failed_copy() -> Leader {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.detach("gw", false);
    leader.hear("gw", 1, 101, None);
    assert!(matches!(&leader.look(101)[..], [Command::AssignSteward(_)]));
    leader.hear("gw", 1, 102, Some(with_failed(&leader, &[]).1));
    leader
}

#[test]
fn a_steward_stays_until_the_planner_has_seen_its_failed_copy() {
    let mut leader = with_steward_of_failed_copy();
    assert_eq!(leader.look(102), []);
    let begun = leader.repair_after(103, &[], with_failed(&leader, &[]).1);
    assert!(matches!(&begun[..], [Command::BeginChange(_)]), "{begun:?}");
}

#[test]
fn another_steward_comes_for_a_failed_copy_that_could_not_be_replaced() {
    let mut leader = with_steward_of_failed_copy();
    // No node has reported any capacity.
    let Leader { state, live, duties } = &mut leader;
    state.nodes().values().for_each(|node| live.record_node_report(node, NodeReport::default()));
    assert_eq!(duties.run(state, live, |all| &mut all.repair), []);
    assert!(matches!(&leader.look(102)[..], [Command::Detach(_)]));
    leader.hear("gw", 1, 111, None);
    assert_eq!(leader.look(111), []);
    leader.hear("gw", 1, 112, None);
    assert!(matches!(&leader.look(112)[..], [Command::AssignSteward(_)]));
}
