//! `cargo xtask soak`: repeats the randomized tests and the simulator with fresh seeds for some time. All other test
//! runs use fixed seeds.
//!
//! Before each run it prints the command that repeats the run, so that a failure can be reproduced even if the machine
//! crashes.

use crate::workspace::{self, PROFILE};
use crate::{clock, sim};
use std::fs::File;
use std::io::Read;
use std::time::Duration;

/// A test that takes a seed.
struct Part {
    name: &'static str,
    /// The arguments of `cargo test`.
    test: &'static [&'static str],
    /// The environment variable for the seed, and the bound below which seeds must be.
    seed: (&'static str, u64),
    /// The environment variable for the amount of work, and an amount that takes a few minutes at most.
    amount: (&'static str, u64),
}

const PARTS: [Part; 8] = [
    Part {
        name: "the disk engine and its twin",
        test: &["--package", "quoin-store", "--test", "suite", "twin::"],
        seed: ("PROPTEST_RNG_SEED", u64::MAX),
        amount: ("PROPTEST_CASES", 20_000),
    },
    Part {
        name: "all other property tests",
        test: &["--workspace", "--exclude=quoin-e2e", "--", "--skip=twin::", "--skip=random_clusters"],
        seed: ("PROPTEST_RNG_SEED", u64::MAX),
        amount: ("PROPTEST_CASES", 1_000),
    },
    Part {
        name: "crash images of placed data",
        test: &["--package", "quoin-store", "--test", "suite", "placed::every_sync_of_a_run_may_be_the_last"],
        seed: ("QUOIN_SEED_FROM", 1 << 40),
        amount: ("QUOIN_SEEDS", 200),
    },
    Part {
        name: "a killed process",
        test: &["--package", "quoin-store", "--test", "suite", "kill::"],
        seed: ("QUOIN_SEED", 1 << 40),
        amount: ("QUOIN_KILLS", 100),
    },
    Part {
        name: "the replication protocol",
        test: &["--package", "quoin-replication", "--test", "cluster"],
        seed: ("QUOIN_SEED_FROM", 1 << 40),
        amount: ("QUOIN_SEEDS", 8_000),
    },
    Part {
        name: "volumes through gateways",
        test: &["--package", "quoin-gateway", "--test", "suite", "volume::"],
        seed: ("QUOIN_TEST_SEED_FROM", 1 << 40),
        amount: ("QUOIN_TEST_SEEDS", 20),
    },
    Part {
        name: "backups beside collections",
        test: &["--package", "quoin-backup", "--test", "backup", "races::no_listed"],
        seed: ("QUOIN_SEED_FROM", 1 << 40),
        amount: ("QUOIN_SEEDS", 200),
    },
    Part {
        name: "the fuzz targets on random inputs",
        test: &["--package", "quoin-fuzz-bodies"],
        seed: ("QUOIN_FUZZ_SEED", u64::MAX),
        amount: ("QUOIN_FUZZ_INPUTS", 10_000),
    },
];

/// One run: what it tests, the variables and arguments of its `cargo` command.
struct Run {
    name: String,
    variables: Vec<(&'static str, u64)>,
    arguments: Vec<String>,
}

impl Run {
    fn of_tests(part: &Part, random: u64) -> Self {
        let arguments = ["test", "--quiet", "--profile", PROFILE].iter().chain(part.test);
        Self {
            name: part.name.to_owned(),
            variables: vec![(part.seed.0, random % part.seed.1), part.amount],
            arguments: arguments.map(|word| (*word).to_owned()).collect(),
        }
    }

    fn of_simulator((scenario, seeds): (&str, &str), random: u64) -> Self {
        let first = (random >> 16).to_string();
        let arguments = ["xtask", "sim", "--scenario", scenario, "--seed", &first, "--seeds", seeds];
        Self {
            name: format!("the simulator's scenario {scenario}"),
            variables: Vec::new(),
            arguments: arguments.map(str::to_owned).to_vec(),
        }
    }

    /// Every round runs each test and each scenario once.
    fn numbered(number: usize, random: u64) -> Self {
        let index = number % (PARTS.len() + sim::SEEDS.len());
        match PARTS.get(index) {
            Some(part) => Self::of_tests(part, random),
            None => Self::of_simulator(sim::SEEDS[index - PARTS.len()], random),
        }
    }

    fn command_line(&self) -> String {
        let variables: String =
            self.variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
        format!("{variables}cargo {}", self.arguments.join(" "))
    }

    fn run(&self) -> Result<(), String> {
        let variables = self.variables.iter().map(|(name, value)| (name, value.to_string()));
        workspace::run(workspace::cargo(&[]).args(&self.arguments).envs(variables))
    }
}

/// Runs everything in turn until the time is over or something fails; `true` if nothing did.
pub(crate) fn run(minutes: u64) -> bool {
    let begun = clock::now();
    let mut runs = 0;
    while begun.elapsed() < Duration::from_secs(minutes.saturating_mul(60)) {
        let run = match random() {
            Ok(random) => Run::numbered(runs, random),
            Err(error) => {
                println!("cannot get a random seed: {error}");
                return false;
            }
        };
        println!("\n==== {}\n{}", run.name, run.command_line());
        if let Err(reason) = run.run() {
            println!("==== {}: FAILED ({reason}); repeat it with:\n{}", run.name, run.command_line());
            return false;
        }
        runs += 1;
    }
    println!("\n{runs} runs in {:.0} minutes, none failed", begun.elapsed().as_secs_f64() / 60.0);
    true
}

fn random() -> std::io::Result<u64> {
    let mut bytes = [0; 8];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_command_repeats_a_run() {
        assert_eq!(
            Run::numbered(0, 17).command_line(),
            "PROPTEST_RNG_SEED=17 PROPTEST_CASES=20000 cargo test --quiet --profile full --package quoin-store \
             --test suite twin::"
        );
        assert_eq!(
            Run::numbered(PARTS.len(), 17 << 16).command_line(),
            "cargo xtask sim --scenario default --seed 17 --seeds 100"
        );
        assert!(PARTS.iter().all(|part| part.seed.1 > 1 << 32 && part.amount.1 > 0));
    }
}
