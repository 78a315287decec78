//! Runs the real protocol in a deterministic cluster with clients and faults, and checks what the clients saw.
//!
//! `QUOIN_SEEDS=50000` runs more seeds, `QUOIN_SEED=17` runs one, and `QUOIN_TRACE=1` prints the events.

mod checker;
mod gateway;
mod node;
mod run;
mod scenarios;
mod store;
mod world;

use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one seed. The error says what went wrong, even if it was a panic.
fn attempt(seed: u64) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(|| run::run(seed))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("a panic: {}", text.unwrap_or_default()))
    })
}

#[test]
fn random_clusters_keep_all_guarantees() {
    if let Some(seed) = number("QUOIN_SEED") {
        run::run(seed).unwrap();
        return;
    }
    let first = number("QUOIN_SEED_FROM").unwrap_or(0);
    let seeds = Mutex::new(first..first + number("QUOIN_SEEDS").unwrap_or(8_000));
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| {
                let next = || seeds.lock().unwrap().next();
                while let Some(seed) = next() {
                    if let Err(problem) = attempt(seed) {
                        let mut failures = failures.lock().unwrap();
                        failures.push(format!("seed {seed}: {problem}"));
                        if failures.len() >= 5 {
                            *seeds.lock().unwrap() = 0..0;
                        }
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "run one with QUOIN_SEED=n QUOIN_TRACE=1\n{}", failures.join("\n"));
}

#[test]
fn the_same_seed_is_the_same_run() {
    assert_eq!(run::fingerprint(7), run::fingerprint(7));
    assert_ne!(run::fingerprint(7), run::fingerprint(8));
}
