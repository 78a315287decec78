//! `cargo xtask sim`: runs the simulator in an optimized build. Also runs the seeds for `cargo xtask test`.

use crate::{lint, threads, workspace};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How many fixed seeds each scenario has. They begin at 0 in every run, so that an old bug does not fail an unrelated
/// change.
const SEEDS: &[(&str, u64)] = &[
    ("default", 100),
    ("moments", 50),
    ("power", 30),
    ("takeovers", 30),
    ("disks", 25),
    ("outages", 15),
    ("wipes", 25),
    ("replacements", 25),
    ("iscsi", 25),
    ("reconnects", 25),
    ("repairs", 25),
    ("pools", 15),
    ("shrink", 25),
    ("cut-link", 10),
    ("pairs", 15),
    ("snapshots", 25),
    ("readers", 25),
    ("rotten-readers", 10),
    ("rot", 25),
    ("losses", 15),
    ("drops", 12),
    ("reverts", 12),
    ("salvages", 8),
    ("clones-salvages", 6),
    ("restores-salvages", 2),
    ("absences", 15),
    ("clones-absences", 3),
    ("verdicts", 45),
    ("idle", 15),
    ("standings", 602),
    ("swarm", 25),
    ("groups", 15),
    ("regroups", 10),
    ("setbacks", 15),
    ("stewards", 15),
    ("reattachments", 25),
    ("rebuilds", 15),
    ("fences", 15),
    ("turns", 30),
    ("migrations", 8),
    ("clones-turns", 6),
    ("encrypted-turns", 4),
    ("backups-turns", 3),
    ("tails", 15),
    ("rollbacks", 15),
    ("full", 15),
    ("trims", 15),
    ("limits", 15),
    ("iscsi-limits", 15),
    ("trouble", 15),
    ("clones", 20),
    ("clones-power", 15),
    ("clones-takeovers", 15),
    ("clones-stewards", 10),
    ("clones-iscsi", 10),
    ("clones-wipes", 10),
    ("clones-moments", 10),
    ("clones-managers", 10),
    ("clones-full", 15),
    ("clones-rebuilds", 15),
    ("clones-slow", 2),
    ("clones-defects", 10),
    ("clones-rot", 6),
    ("restores-rot", 3),
    ("policies", 15),
    ("encrypted", 15),
    ("encrypted-iscsi", 5),
    ("encrypted-readers", 5),
    ("encrypted-rebuilds", 5),
    ("encrypted-clones", 10),
    ("encrypted-clones-stewards", 10),
    ("backups", 10),
    ("backups-rebuilds", 10),
    ("backups-clones", 5),
    ("backups-full", 3),
    ("backups-policies", 3),
    ("encrypted-backups", 3),
    ("restores", 10),
    ("restores-rebuilds", 5),
    ("encrypted-restores", 3),
    ("standbys", 4),
    ("standbys-policies", 2),
    ("defects", 10),
    ("refills", 10),
    ("slow", 10),
    ("neighbours", 6),
    ("slow-links", 18),
    ("commits", 18),
    ("overlaps", 30),
    ("diagnoses", 14),
];

/// The ordinary run has each scenario's first seeds: their number divided by this. The group `seeds` has the others.
const ORDINARY_DIVISOR: u64 = 3;

const REGRESSIONS: &str = "crates/testing/simulator/seeds.txt";

/// Runs the simulator with these arguments.
pub(crate) fn run(arguments: &[&str]) -> Result<(), String> {
    let mut command = workspace::cargo(&["run", "--profile", "sim", "--package", "quoin-simulator", "--"]);
    workspace::run(command.args(arguments))
}

/// Builds the optimized simulator, and returns its path.
pub(crate) fn build() -> Result<PathBuf, String> {
    workspace::run(&mut workspace::cargo(&["build", "--profile", "sim", "--package", "quoin-simulator"]))?;
    Ok(workspace::target().join("sim").join("quoin-sim"))
}

/// Runs the entries of [`REGRESSIONS`] and the first of the [`SEEDS`], and checks that they reach every mark.
pub(crate) fn check() -> Result<(), String> {
    let mut runs = vec![format!("--regressions {REGRESSIONS}")];
    runs.extend(runs_of(|seeds| 0..seeds.div_ceil(ORDINARY_DIVISOR)));
    let reached = simulate_all(&runs)?;
    check_marks(
        &marks_below(&workspace::root().join("crates"))?,
        &reached.iter().map(String::as_str).collect(),
    )
}

/// Runs those of the [`SEEDS`] that [`check`] leaves out.
pub(crate) fn check_other_seeds() -> Result<(), String> {
    simulate_all(&runs_of(|seeds| seeds.div_ceil(ORDINARY_DIVISOR)..seeds)).map(drop)
}

/// The arguments that run a part of each scenario's seeds.
fn runs_of(part: impl Fn(u64) -> Range<u64>) -> Vec<String> {
    let run = |(scenario, seeds): &(&str, u64)| {
        let Range { start, end } = part(*seeds);
        (start < end).then(|| format!("--scenario {scenario} --seed {start} --seeds {}", end - start))
    };
    SEEDS.iter().filter_map(run).collect()
}

/// Makes all runs, even if one fails, and returns the marks that they have reached. The program is the one that the tests'
/// build has left behind: it is slower than with [`run`], but that costs less time than another build.
fn simulate_all(runs: &[String]) -> Result<Vec<String>, String> {
    let done = threads::map(runs, threads::processors(), |run| simulate(&Vec::from_iter(run.split(' '))));
    let failed: Vec<String> = runs
        .iter()
        .zip(&done)
        .filter(|(_, (_, has_passed))| !has_passed)
        .map(|(run, _)| format!("cargo xtask sim {run}"))
        .collect();
    match failed.len() {
        0 => Ok(done.into_iter().flat_map(|(marks, _)| marks).collect()),
        _ => Err(format!("these runs failed:\n{}", failed.join("\n"))),
    }
}

fn check_marks(marks: &[String], reached: &BTreeSet<&str>) -> Result<(), String> {
    let missed: Vec<&str> = marks.iter().map(String::as_str).filter(|mark| !reached.contains(mark)).collect();
    if missed.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no seed reaches these marks: {}\n\
         Find a seed for each with `cargo xtask sim --scenario SCENARIO --mark MARK`, and add it to {REGRESSIONS}",
        missed.join(", ")
    ))
}

/// The marks in all Rust files below a directory.
fn marks_below(dir: &Path) -> Result<Vec<String>, String> {
    let (mut files, mut marks) = (Vec::new(), Vec::new());
    lint::list(dir, &mut files).map_err(workspace::at(dir))?;
    for file in files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        marks.extend(marks_in(&workspace::read(file)?));
    }
    Ok(marks)
}

/// The marks in a source text, without those that comments mention.
fn marks_in(text: &str) -> Vec<String> {
    let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let name = |call: &str| Some(call.trim_start().strip_prefix('"')?.split_once('"')?.0.to_owned());
    code.split("mark!(").skip(1).filter_map(name).collect()
}

/// Runs the simulator that was built, and prints its report. Returns the marks that it has reached, and whether nothing
/// failed.
fn simulate(arguments: &[&str]) -> (Vec<String>, bool) {
    let binary = workspace::built("quoin-sim");
    // It works in virtual time, so it can give way to the tests that run beside it.
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(&binary);
    let (output, has_passed) =
        match command.args(arguments).arg("--marks").current_dir(workspace::root()).output() {
            Ok(ran) => (
                String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned(),
                ran.status.success(),
            ),
            Err(error) => (format!("{} cannot be started: {error}", binary.display()), false),
        };
    let (marks, report): (Vec<&str>, Vec<&str>) = output.lines().partition(|line| line.starts_with("mark "));
    println!("{}", report.join("\n"));
    (marks.iter().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect(), has_passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_seeds_becomes_its_start_and_its_length() {
        assert_eq!(runs_of(|_| 3..10)[0], "--scenario default --seed 3 --seeds 7");
        assert!(runs_of(|seeds| seeds..seeds).is_empty());
    }

    #[test]
    fn a_mark_that_no_seed_reaches_fails_the_check() {
        let marks = marks_in("/// mark!(\"comment\")\nmark!(\"a.b\");\nquoin_types::mark!(\n    \"c.d\"\n);");
        assert_eq!(marks, ["a.b", "c.d"]);
        assert_eq!(check_marks(&marks, &["a.b", "c.d"].into()), Ok(()));
        assert!(check_marks(&marks, &["a.b"].into()).unwrap_err().contains("marks: c.d\n"));
    }
}
