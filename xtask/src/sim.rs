//! `cargo xtask sim`: runs the simulator in an optimized build. Also runs the seeds for `cargo xtask test`.

use crate::{threads, workspace};
use std::num::NonZero;
use std::process::Command;
use std::thread;

/// How many fresh seeds of each scenario `cargo xtask test` runs.
const FRESH_SEEDS: [(&str, &str); 20] = [
    ("default", "700"),
    ("moments", "300"),
    ("power", "200"),
    ("takeovers", "200"),
    ("wipes", "200"),
    ("replacements", "200"),
    ("iscsi", "150"),
    ("backups", "100"),
    ("stewards", "100"),
    ("repairs", "100"),
    ("rebuilds", "100"),
    ("fences", "100"),
    ("shrink", "100"),
    ("tails", "100"),
    ("rollbacks", "100"),
    ("snapshots", "100"),
    ("full", "100"),
    ("trims", "100"),
    ("trouble", "100"),
    ("slow", "50"),
];

/// Runs the simulator with these arguments.
pub(crate) fn run(arguments: &[&str]) -> Result<(), String> {
    let mut command =
        workspace::cargo(&["run", "--quiet", "--profile", "sim", "--package", "quoin-simulator", "--"]);
    workspace::run(command.args(arguments))
}

/// Runs the known seeds and fresh ones, on processors that have nothing else to do. The fresh seeds depend on the
/// commit's crates, so a commit that passes here also passes elsewhere. All scenarios run, even if one fails. Returns
/// the output, too. The program is the one that the tests' build has left behind: it is slower than with [`run`], but
/// that costs less time than another build.
pub(crate) fn check() -> (String, Result<(), String>) {
    let from = fresh_seed().map(|seed| seed.to_string());
    let mut runs = vec![vec!["--regressions", "crates/simulator/seeds.txt"]];
    for (scenario, seeds) in FRESH_SEEDS {
        let from = from.iter().flat_map(|seed| ["--from", seed]);
        runs.push(["--scenario", scenario, "--seeds", seeds].into_iter().chain(from).collect());
    }
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    let done = threads::map(&runs, processors, |arguments| simulate(arguments));
    let failed = done.iter().filter(|(_, has_passed)| !has_passed).count();
    let output = done.into_iter().map(|(output, _)| output).collect();
    let result = match failed {
        0 => Ok(()),
        failed => Err(format!("{failed} runs failed: see above for the seeds and how to repeat them")),
    };
    (output, result)
}

/// Runs the simulator that was built. Returns its output, and whether nothing failed.
fn simulate(arguments: &[&str]) -> (String, bool) {
    let binary = workspace::target().join("debug/quoin-sim");
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(&binary).args(arguments).current_dir(workspace::root());
    match idle.output() {
        Ok(ran) => {
            let output = [ran.stdout, ran.stderr].concat();
            (String::from_utf8_lossy(&output).into_owned(), ran.status.success())
        }
        Err(error) => (format!("{} cannot be started: {error}\n", binary.display()), false),
    }
}

/// The first fresh seed for this commit's crates, also for other randomized tests.
pub(crate) fn fresh_seed() -> Option<u64> {
    crates_hash().as_deref().and_then(first_seed)
}

/// Git's hash of the directory `crates` in the current commit. `None` without git; then the seeds are random.
fn crates_hash() -> Option<String> {
    let asked = Command::new("git")
        .args(["rev-parse", "HEAD:crates"])
        .current_dir(workspace::root())
        .output()
        .ok()?;
    asked.status.success().then(|| String::from_utf8_lossy(&asked.stdout).trim().to_owned())
}

/// The first fresh seed for this hash: its leading 48 bits.
fn first_seed(hash: &str) -> Option<u64> {
    u64::from_str_radix(hash.get(..12)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_depend_on_the_crates() {
        assert_eq!(first_seed("0000000000ff5cd8e22d2a9cd0a5d8ad29ad7d28"), Some(255));
        assert_ne!(first_seed("a71c90c00000"), first_seed("a71c90c00001"));
        assert_eq!(first_seed("no commit"), None);
    }
}
