//! Golden tests of the planner of repairs and moves. The first case of the file explains its lines.

use crate::placement::compare;
use crate::repair::{after, as_reported, carry_out, cluster, create, lose, set_mode, sizes};
use quoin_cluster::planner::repair::{Plan, Situation, plan};
use quoin_cluster::{Candidate, Mode, State};
use quoin_types::NodeId;
use std::collections::BTreeMap;

#[test]
fn the_planner_decides_as_before() {
    compare("plans.txt", answer);
}

fn answer(question: &str) -> String {
    let (mut state, mut used, mut lines) = (State::default(), BTreeMap::new(), Vec::new());
    for line in question.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let numbers: Vec<u64> = words.iter().filter_map(|word| word.parse().ok()).collect();
        match words[0] {
            "zones" => state = cluster(words[1], numbers[0], &numbers[1..]),
            "volume" => create(&mut state, words[1], numbers[0], &numbers[1..]),
            "lose" => lose(&mut state, &numbers),
            "drain" => set_mode(&mut state, numbers[0], Mode::Draining),
            "used" => used = (1..).map(NodeId).zip(numbers).collect(),
            "plan" => {
                let candidate = |node: &NodeId| Candidate {
                    node: *node,
                    free_bytes: (1 << 40) / 100 * (100 - used.get(node).unwrap_or(&0)),
                    replicas_max: None,
                };
                let candidates: Vec<_> = state.nodes().keys().map(candidate).collect();
                let sizes = sizes(&state, 1 << 16);
                let planned = plan(
                    &state,
                    &Situation {
                        balances: numbers[0] >= 30,
                        sizes: as_reported(&sizes),
                        ..after(&state, numbers[0] as u32, &candidates)
                    },
                );
                lines.push(format!("after {} minutes:", numbers[0]));
                lines.extend(describe(&state, &planned));
                carry_out(&mut state, &planned);
            }
            _ => panic!("{line}"),
        }
    }
    lines.join("\n")
}

fn describe(state: &State, plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for (id, changes) in &plan.begin {
        let volume = &state.volumes()[id];
        for change in changes {
            let leaving = volume.replicas().filter(|(.., replica)| change.remove.contains(&replica.id));
            let from: Vec<u64> = leaving.map(|(.., replica)| replica.node.0).collect();
            let to: Vec<u64> = change.add.iter().map(|node| node.0).collect();
            lines.push(format!(
                "  {:?}: {}/{} from {from:?} to {to:?}",
                change.reason, volume.name, change.at.index
            ));
        }
    }
    lines.extend(plan.outlook.iter().map(|(node, outlook)| format!("  node {node}: {outlook:?}")));
    for (node, held) in &plan.blocked {
        lines.extend(held.iter().map(|(why, (copies, _))| format!("  node {node}: {copies} held, {why:?}")));
    }
    lines.extend(plan.outage.iter().map(|outage| format!("  {outage:?}")));
    lines
}
