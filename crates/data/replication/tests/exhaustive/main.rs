//! Explores every run of the real state machines within small bounds: up to three replicas, two gateways of which the
//! second takes over, a few requests, a change of voters, and a fault or two.
//!
//! Each session keeps its order and is independent of the others. In every state, every possible action is tried, and
//! known states are not explored again. `cargo xtask test --group exhaustive` explores larger bounds.
//! `QUOIN_BOUNDS=<words>` explores only bounds whose name contains the words.

mod actions;
mod apply;
mod bounds;
mod check;
mod digest;
mod explore;
mod machines;
mod managers;
mod node;
mod state;
mod store;

use state::Bounds;

fn run(all: &[Bounds]) {
    let words = std::env::var("QUOIN_BOUNDS").unwrap_or_default();
    let mut sum = (0, 0);
    for bounds in all.iter().filter(|bounds| bounds.name.contains(&words)) {
        match explore::explore(bounds) {
            Ok(count) => {
                println!("{}: {count}", bounds.name);
                sum = (sum.0 + count.states, sum.1 + count.transitions);
            }
            Err(problem) => panic!("{}: {problem}", bounds.name),
        }
    }
    println!("in all {} states, {} transitions", sum.0, sum.1);
}

#[test]
fn every_run_within_small_bounds() {
    run(&bounds::SMALL);
}

#[test]
fn every_run_of_two_voters() {
    run(&bounds::PAIRS);
}

#[test]
fn every_run_with_a_change_of_voters() {
    run(&bounds::CHANGES);
}

#[test]
fn every_run_with_a_snapshot() {
    run(&bounds::SNAPSHOTS);
}

#[test]
fn every_run_with_a_lost_block() {
    run(&bounds::LOSSES);
}

#[test]
#[ignore = "needs an optimized build: `cargo xtask test --group exhaustive`"]
fn every_run_within_larger_bounds() {
    run(&bounds::LARGE);
}
