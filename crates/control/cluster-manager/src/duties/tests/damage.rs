//! A leader that keeps copies for their blocks, and has copies compared (rules D1, V1).

use super::steps::Leader;
use super::*;
use quoin_api::v1;
use quoin_cluster::Command;
use quoin_cluster::commands::EndComparison;

fn node_says(leader: &mut Leader, node: u64, report: NodeReport) {
    leader.live.record_node_report(&leader.state.nodes()[&NodeId(node)], report);
}

/// Moves the copies of node 1 to node 4 while node 2 says this. Returns how many are kept on node 1.
fn kept_after_a_move(report: impl Fn(&Leader) -> NodeReport) -> usize {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.begin_move();
    leader.settle();
    let report = report(&leader);
    node_says(&mut leader, 2, report);
    for second in 101..106 {
        let mut report = leader.good_report(&[]);
        report.segments.iter_mut().for_each(|segment| segment.settled = true);
        leader.hear("gw", 1, second, Some(report));
        leader.look(second);
    }
    assert!(!leader.volume().is_changing());
    let view = leader.duties.view(&leader.state, &leader.live);
    let node = &leader.state.nodes()[&NodeId(1)];
    let kept = view.kept_for_blocks_on(node).count();
    assert_eq!(crate::view::drain::progress(&view, node).held as usize, kept);
    kept
}

#[test]
fn d1_a_replaced_copy_is_kept_while_it_may_have_what_another_one_lacks() {
    let lacks_a_block = |leader: &Leader| {
        let copy = leader.volume().segments[0].voters().find(|copy| copy.node == NodeId(2)).unwrap();
        let block = v1::LackingBlocks { replica: copy.id.0, blocks: 1, live: true, ..Default::default() };
        NodeReport { lacking: vec![block], ..NodeReport::default() }
    };
    let cut_list = |volume: u64| NodeReport {
        lacks_more: true,
        damaged_extents: 900,
        damaged_volumes: [(volume, 900)].into(),
        ..NodeReport::default()
    };
    assert_eq!(kept_after_a_move(|_| NodeReport::default()), 0);
    assert_eq!(kept_after_a_move(lacks_a_block), 1);
    assert_eq!(kept_after_a_move(|leader| cut_list(leader.volume().id.0)), 2);
    assert_eq!(kept_after_a_move(|_| cut_list(77)), 0);
}

/// Whether a comparison begins at this second, when the gateway reports these nodes as behind.
fn begins(leader: &mut Leader, second: u32, behind: &[u64]) -> bool {
    let attachments = vec![leader.good_report(behind)];
    let heartbeat = v1::GatewayHeartbeatRequest { gateway: "gw".into(), attachments, ..Default::default() };
    advance(&mut leader.live, second).record_gateway_report(quoin_types::InstanceId([1; 16]), &heartbeat);
    let mut surroundings = leader.live.surroundings();
    surroundings.unix_ms = 1000 * u64::from(second);
    leader.live.set_surroundings(surroundings);
    let report = NodeReport { scrub_interval: Some(SECOND), ..NodeReport::default() };
    (1..=3).for_each(|node| node_says(leader, node, report.clone()));
    let commands = leader.duties.run(&leader.state, &leader.live, |all| &mut all.comparisons);
    commands.iter().for_each(|command| leader.apply(command));
    matches!(commands[..], [Command::BeginComparison(_)])
}

#[test]
fn v1_an_attached_volume_is_compared_once_it_is_in_sync_even_after_an_unclean_end() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.detach("gw", false);
    leader.attach("gw", 1, 100);
    assert!(!begins(&mut leader, 101, &[2]));
    assert!(begins(&mut leader, 103, &[]));
}

#[test]
fn v2_only_a_comparison_of_all_copies_clears_a_difference() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    let undecided = vec![v1::UndecidedExtent { offset: 65_536, snapshot: 0 }];
    let mut known = Vec::new();
    for (id, partial, undecided) in [(1, false, undecided), (2, true, Vec::new()), (3, false, Vec::new())] {
        assert!(begins(&mut leader, 100 + 10 * id, &[]));
        let result = v1::Comparison { id: id.into(), partial, undecided, ..Default::default() };
        leader.apply(&EndComparison { volume: leader.volume().id, result }.into());
        known.push(leader.volume().comparison.as_ref().unwrap().undecided.len());
    }
    assert_eq!(known, [1, 1, 0]);
}
