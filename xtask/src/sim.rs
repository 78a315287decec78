//! `cargo xtask sim`: runs the simulator in an optimized build. Also runs the seeds for `cargo xtask test`.

use crate::{threads, workspace};
use std::num::NonZero;
use std::process::Command;
use std::thread;

/// How many seeds of each scenario `cargo xtask test` runs. They begin at 0 in every run, so that an old bug does not
/// fail an unrelated change.
pub(crate) const SEEDS: &[(&str, &str)] = &[
    ("default", "200"),
    ("moments", "100"),
    ("power", "60"),
    ("takeovers", "60"),
    ("wipes", "50"),
    ("replacements", "50"),
    ("iscsi", "50"),
    ("repairs", "50"),
    ("shrink", "50"),
    ("snapshots", "50"),
    ("backups", "30"),
    ("stewards", "30"),
    ("rebuilds", "30"),
    ("fences", "30"),
    ("tails", "30"),
    ("rollbacks", "30"),
    ("full", "30"),
    ("trims", "30"),
    ("trouble", "30"),
    ("defects", "20"),
    ("refills", "20"),
    ("slow", "10"),
];

/// Runs the simulator with these arguments.
pub(crate) fn run(arguments: &[&str]) -> Result<(), String> {
    let mut command =
        workspace::cargo(&["run", "--quiet", "--profile", "sim", "--package", "quoin-simulator", "--"]);
    workspace::run(command.args(arguments))
}

/// Runs the seeds that once found a bug and those of [`SEEDS`], on processors that have nothing else to do. All scenarios
/// run, even if one fails. Returns the output, too. The program is the one that the tests' build has left behind: it is
/// slower than with [`run`], but that costs less time than another build.
pub(crate) fn check() -> (String, Result<(), String>) {
    let mut runs = vec![vec!["--regressions", "crates/testing/simulator/seeds.txt"]];
    for (scenario, seeds) in SEEDS {
        runs.push(vec!["--scenario", scenario, "--seed", "0", "--seeds", seeds]);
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
    let binary = workspace::built("quoin-sim");
    match workspace::when_idle(Command::new(&binary).args(arguments).current_dir(workspace::root())).output()
    {
        Ok(ran) => {
            let output = [ran.stdout, ran.stderr].concat();
            (String::from_utf8_lossy(&output).into_owned(), ran.status.success())
        }
        Err(error) => (format!("{} cannot be started: {error}\n", binary.display()), false),
    }
}
