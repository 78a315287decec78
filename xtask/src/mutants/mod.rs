//! `cargo xtask mutants`: checks that the simulator finds deliberate bugs.
//!
//! `crates/testing/simulator/mutants/` lists the source text that each bug replaces. All replacements are applied to one copy
//! of the sources, as switches. So the simulator is built only once, and an environment variable says which bug it has.
//! First it runs without a bug and must find nothing; then it runs with each bug until a seed fails.
//!
//! `cargo xtask test --group canaries` does the same for a few bugs, the canaries.

mod copy;
mod rare;
mod table;

pub(crate) use table::check;

use crate::{clock, threads, workspace};
use rare::Tests;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use table::{Mutant, Table};

/// The number of seeds that are run without a mutant.
const SOUND_SEEDS: u64 = 200;
/// The most seeds that are run for a mutant, unless `--seeds` is given.
pub(crate) const SEEDS: u64 = 1000;

/// The most seeds that are run for a canary. The first few should find it, because its build is not optimized.
const CANARY_SEEDS: u64 = 30;

/// Parts of the simulator's messages, and the checkers that they come from. The first match counts.
const CHECKERS: [(&str, &str); 52] = [
    ("differs from its snapshot", "backups equal their snapshots"),
    ("is not whole", "backups are whole"),
    ("was reported as", "backups are listed as reported"),
    ("numbers of attempts", "attempts have rising numbers"),
    ("which no backup needs", "collections leave nothing"),
    ("jobs of movers do not end", "liveness: jobs end"),
    ("a request is served in turn", "turns are orderly"),
    ("is yielded, but", "turns are orderly"),
    ("is disturbed", "turns are orderly"),
    ("after its fence", "fenced is shut out"),
    ("waiting requests are not served", "liveness: turns go on"),
    ("keeps its turn", "liveness: turns go on"),
    ("nothing has rotted", "only rot damages"),
    ("but shows up in volume", "volumes are isolated"),
    ("no order explains", "linearizable"),
    ("zeroes were read", "linearizable"),
    ("is acknowledged at", "acknowledged is on a majority"),
    ("sessions that had not ended", "ended sessions do not count"),
    ("a flush is answered", "flushed is durable"),
    ("was durable, but has", "no amnesia"),
    ("has lost power, but", "power loss is noticed"),
    ("is of disk", "no amnesia"),
    ("forgot that it promised", "no amnesia"),
    ("acknowledges a write requested", "single writer"),
    ("differ at extent", "replicas converge"),
    ("is damaged at extent", "replicas converge"),
    ("cannot be read at extent", "replicas converge"),
    ("the last round failed", "liveness: everything works again"),
    ("is not a cut", "snapshot is a cut"),
    ("has no snapshot", "replicas converge"),
    ("full disks cannot be trimmed", "liveness: full disks can be trimmed"),
    ("a client waited for", "never stalled"),
    ("are allowed", "bounded memory"),
    ("lack of space fails", "space is decided early"),
    ("was rolled back, but is accepted", "rolled-back disks stay out"),
    ("was refused, but has changed", "rolled-back disks stay out"),
    ("cannot open its disk", "the disk engine refuses to start"),
    ("damage is not repaired", "liveness: all damage is repaired"),
    ("works again", "liveness: everything works again"),
    ("the steward of epoch", "stewards serve nobody"),
    ("is still a member", "no amnesia"),
    ("continues alone", "survivors are whole"),
    ("which nobody wants", "no space leak"),
    ("none of them was damaged", "losses are explained"),
    ("copies had damage there", "losses are explained"),
    ("dropped no write", "losses are explained"),
    ("no write was dropped", "losses are explained"),
    ("no disk was set back", "losses are explained"),
    ("a request hangs", "liveness: a lost block stops nothing else"),
    ("that must succeed", "liveness: a lost block stops nothing else"),
    ("reverted disk is not noticed", "reverted disks are noticed"),
    ("a panic:", "an assertion"),
];

/// The message of leaked space. No mutant leaks space, so such a failure does not prove that one was found.
const UNRELATED: &str = "everything is trimmed";

/// A run that failed.
struct Failure {
    seed: u64,
    problem: String,
}

/// Runs all mutants, or the one with this name, with at most this many seeds each. `Err` names those that were not
/// found.
pub(crate) fn run(only: Option<&str>, seeds: u64) -> Result<(), String> {
    let root = workspace::root();
    let table = Table::read(&root)?;
    let wanted = |mutant: &&Mutant| only.is_none_or(|name| mutant.name == name);
    let mutants: Vec<&Mutant> = table.mutants.iter().filter(wanted).collect();
    if mutants.is_empty() {
        return Err("there is no such mutant".into());
    }
    let sources = copy_sources(&root, &table)?;
    let binary = build_optimized(&sources)?;
    let tests = Tests::build(&sources, &mutants)?;
    let mut wrong = Vec::new();
    match simulate(&binary, "", "default", 0, SOUND_SEEDS)? {
        None => println!("without a mutant {SOUND_SEEDS} seeds pass\n"),
        Some(Failure { seed, problem }) => {
            wrong.push(format!("without a mutant, seed {seed} fails: {problem}"));
        }
    }
    println!("| mutant | rule | what it breaks | seconds | found by |");
    println!("|---|---|---|---|---|");
    let results = threads::map(&mutants, threads::processors(), |mutant| {
        let Mutant { name, rule, breaks, .. } = mutant;
        let begun = clock::now();
        let found = match &mutant.test {
            Some(test) => {
                tests.finds(test, name).map(|fails| fails.then(|| format!("the test {}", test.name)))
            }
            None => hunt(&binary, mutant, seeds),
        };
        let found = found.map_err(|error| format!("{name} cannot be run: {error}"))?;
        if let Some(test) = &mutant.exhaustive
            && !tests.finds(test, name)?
        {
            return Err(format!("not found by {}: {name}", test.name));
        }
        let by = found.as_deref().unwrap_or("**not found**");
        println!("| {name} | {rule} | {breaks} | {:.1} | {by} |", begun.elapsed().as_secs_f64());
        found.ok_or_else(|| format!("not found: {name}"))
    });
    println!("\n{} of {} bugs are found", results.iter().flatten().count(), results.len());
    wrong.extend(results.into_iter().filter_map(Result::err));
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// Checks that the simulator finds the canaries, and that all other mutants compile.
pub(crate) fn canaries() -> Result<(), String> {
    let root = workspace::root();
    let table = Table::read(&root)?;
    let canaries: Vec<&Mutant> = table.mutants.iter().filter(|mutant| mutant.canary).collect();
    if canaries.is_empty() {
        return Err("no mutant is a canary".into());
    }
    let binary = build_quickly(&copy_sources(&root, &table)?)?;
    let outcomes = threads::map(&canaries, canaries.len(), |canary| hunt(&binary, canary, CANARY_SEEDS));
    for (Mutant { name, .. }, outcome) in canaries.into_iter().zip(outcomes) {
        let by =
            outcome?.ok_or_else(|| format!("{CANARY_SEEDS} seeds do not find the deliberate bug {name}"))?;
        println!("{name} is found by {by}");
    }
    Ok(())
}

/// Copies the sources with all mutants in them, and returns the copy's directory.
fn copy_sources(root: &Path, table: &Table) -> Result<PathBuf, String> {
    let sources = workspace::target().join("mutants/sources");
    copy::make(root, &sources, table.apply(root)?)?;
    Ok(sources)
}

/// Builds the copy's simulator for many seeds, and returns the path of the binary.
fn build_optimized(sources: &Path) -> Result<PathBuf, String> {
    let target = sources.with_file_name("build");
    let mut cargo = workspace::cargo(&["build", "--release", "--package", "quoin-simulator"]);
    workspace::run(cargo.current_dir(sources).env("CARGO_TARGET_DIR", &target))?;
    Ok(target.join("release/quoin-sim"))
}

/// Builds the copy's simulator with the third-party crates of the tests' build, and returns the path of the binary.
fn build_quickly(sources: &Path) -> Result<PathBuf, String> {
    let target = sources.with_file_name("canaries");
    let mut cargo = workspace::cargo(&["build", "--profile", workspace::PROFILE]);
    // With the whole workspace and any test selected, cargo gives those crates the same features as in the tests' build.
    cargo.args(["--workspace", "--bin", "quoin-sim", "--test", "repeat"]);
    cargo.env("CARGO_BUILD_BUILD_DIR", workspace::target()).env("CARGO_TARGET_DIR", &target);
    workspace::run(cargo.current_dir(sources).env_remove("CARGO_BUILD_TARGET"))?;
    Ok(target.join(workspace::PROFILE).join("quoin-sim"))
}

/// Runs seeds with a mutant until one fails that passes without it, and returns that seed and its checker.
fn hunt(binary: &Path, mutant: &Mutant, seeds: u64) -> Result<Option<String>, String> {
    let Mutant { name, scenario, .. } = mutant;
    let end = mutant.seed.saturating_add(seeds);
    let mut from = mutant.seed;
    while from < end
        && let Some(Failure { seed, problem }) = simulate(binary, name, scenario, from, end - from)?
    {
        if !problem.contains(UNRELATED) && simulate(binary, "", scenario, seed, 1)?.is_none() {
            return Ok(Some(format!("seed {seed} of {scenario}: {}", found_by(&problem))));
        }
        from = seed + 1;
    }
    Ok(None)
}

/// Runs up to this many seeds until one fails.
fn simulate(
    binary: &Path,
    mutant: &str,
    scenario: &str,
    from: u64,
    seeds: u64,
) -> Result<Option<Failure>, String> {
    let mut command = Command::new(binary);
    command.args(["--from", &from.to_string(), "--seeds", &seeds.to_string()]);
    command.args(["--verbose", "--scenario", scenario]).env("QUOIN_MUTANT", mutant);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("{} cannot be started: {error}", binary.display()))?;
    let stderr = child.stderr.take();
    // Panics are reported there. Another thread reads them, because a full pipe would stop the child.
    let panics = std::thread::spawn(move || {
        let lines =
            stderr.into_iter().flat_map(|stderr| BufReader::new(stderr).lines()).map_while(Result::ok);
        panic_message(lines)
    });
    let lines = child.stdout.take().into_iter().flat_map(|out| BufReader::new(out).lines());
    let (mut seed, mut problem) = (from, None);
    for line in lines.map_while(Result::ok) {
        let Some((number, text)) =
            line.strip_prefix("seed ").and_then(|rest| rest.split_once(char::is_whitespace))
        else {
            continue;
        };
        if let Some(text) = text.strip_prefix("FAILED: ") {
            seed = number.parse().unwrap_or(seed);
            problem = Some(text.to_owned());
        } else if text.contains("requests answered") {
            // This seed is done; a panic would belong to the next one.
            seed += 1;
        }
    }
    let status = child.wait().map_err(|error| error.to_string())?;
    if let Some(text) = panics.join().ok().flatten().filter(|_| !status.success()) {
        problem = Some(format!("a panic: {text}"));
    }
    match problem {
        Some(problem) => Ok(Some(Failure { seed, problem })),
        None if status.success() => Ok(None),
        None => Err(format!("{}: {status}", binary.display())),
    }
}

/// The message of the first panic.
fn panic_message(mut lines: impl Iterator<Item = String>) -> Option<String> {
    let at = lines.by_ref().find(|line| line.contains("panicked at"))?;
    let text = lines.next().unwrap_or(at);
    // The rest must still be read.
    lines.for_each(drop);
    Some(text)
}

/// The checker that a problem comes from, or the beginning of the text if that is unknown.
fn found_by(problem: &str) -> String {
    const CHARACTERS_MAX: usize = 80;
    let known = CHECKERS.iter().find(|(words, _)| problem.contains(words));
    let begins = || problem.chars().take(CHARACTERS_MAX).collect::<String>().replace('|', "/");
    known.map_or_else(begins, |(_, checker)| (*checker).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_its_checker() {
        assert_eq!(found_by("block 7: no order explains the values 1 and 2"), "linearizable");
        assert_eq!(found_by("a | b"), "a / b");
    }
}
