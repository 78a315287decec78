//! `quoin-sim` runs seeds and prints the command that repeats a failed one. `cargo xtask sim` builds and runs it.

use quoin_simulator::{Run, Scenario, Trace};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// Runs make many small allocations, and the system's allocator is prominent in their profile.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: cargo xtask sim [--seed S] [--seeds N] [--minutes M] [--scenario F] [--trace OUT] [--history OUT.jsonl]

  without --seed, the first seed is random; --seeds and --minutes run the seeds after it too, until one limit is reached
";

#[derive(PartialEq, Eq, Debug, Default)]
struct Arguments {
    /// The first seed to run.
    seed: Option<u64>,
    seeds: Option<u64>,
    minutes: Option<u64>,
    scenario: Option<String>,
    trace: Option<PathBuf>,
    history: Option<PathBuf>,
    verbose: bool,
    /// A file that lists scenarios with seeds.
    regressions: Option<PathBuf>,
}

/// Parses the command line; `Err` says what is wrong with it.
fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments::default();
    while let Some(word) = words.next() {
        let name = word.as_str();
        if name == "--verbose" {
            arguments.verbose = true;
            continue;
        }
        let value = words.next();
        match name {
            // `--from` is an alias.
            "--seed" | "--from" => set(&mut arguments.seed, name, value)?,
            "--seeds" => set(&mut arguments.seeds, name, value)?,
            "--minutes" => set(&mut arguments.minutes, name, value)?,
            "--scenario" => set(&mut arguments.scenario, name, value)?,
            "--trace" => set(&mut arguments.trace, name, value)?,
            "--history" => set(&mut arguments.history, name, value)?,
            "--regressions" => set(&mut arguments.regressions, name, value)?,
            _ => return Err(format!("there is no option {name}")),
        }
    }
    if arguments.seeds == Some(0) || arguments.minutes == Some(0) {
        return Err("--seeds and --minutes must be at least 1".to_owned());
    }
    let known = Arguments {
        verbose: arguments.verbose,
        regressions: arguments.regressions.clone(),
        ..Arguments::default()
    };
    if arguments.regressions.is_some() && arguments != known {
        return Err("--regressions can be combined only with --verbose".to_owned());
    }
    Ok(arguments)
}

/// Sets an option, which may be given only once.
fn set<T: FromStr>(option: &mut Option<T>, name: &str, value: Option<String>) -> Result<(), String> {
    let value = value.and_then(|text| text.parse().ok()).ok_or_else(|| format!("{name} needs a value"))?;
    match option.replace(value) {
        None => Ok(()),
        Some(_) => Err(format!("{name} repeats an earlier option")),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "real time only limits and reports how long seeds take; no run sees it"
)]
fn now() -> Instant {
    Instant::now()
}

/// A random seed.
fn fresh_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish() >> 16
}

fn main() -> ExitCode {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(reason) => {
            eprint!("{reason}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let scenario = match Scenario::find(arguments.scenario.as_deref().unwrap_or("default")) {
        Ok(scenario) => scenario,
        Err(reason) => {
            eprintln!("{reason}");
            return ExitCode::from(2);
        }
    };
    let done = match &arguments.regressions {
        Some(path) => run_known(&arguments, path),
        None => run_all(&arguments, &scenario),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the seeds that are listed in a file.
fn run_known(arguments: &Arguments, path: &Path) -> std::io::Result<bool> {
    let text = std::fs::read_to_string(path)?;
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let known = line.split_once(' ').and_then(|(name, seed)| {
            let scenario = Scenario::named(name).ok()?;
            Some((scenario, seed.trim().parse().ok()?))
        });
        let Some((scenario, seed)) = known else {
            return Err(std::io::Error::other(format!("{line:?} is not a scenario with a seed")));
        };
        let one = Arguments { seed: Some(seed), verbose: arguments.verbose, ..Arguments::default() };
        if !run_all(&one, &scenario)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn run_all(arguments: &Arguments, scenario: &Scenario) -> std::io::Result<bool> {
    let begun = now();
    let first = arguments.seed.unwrap_or_else(fresh_seed);
    let count = arguments.seeds.unwrap_or(if arguments.minutes.is_some() { u64::MAX } else { 1 });
    let limit = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    println!("seed {first}, scenario {}", scenario.name());
    let (mut runs, mut asked, mut answered, mut events) = (0, 0, 0, 0);
    for seed in (0..count).map(|number| first.wrapping_add(number)) {
        if limit.is_some_and(|limit| begun.elapsed() >= limit) {
            break;
        }
        let trace = match &arguments.trace {
            Some(path) => Trace::to_file(path)?,
            None => Trace::default(),
        };
        let run = std::panic::catch_unwind(|| quoin_simulator::run(scenario, seed, trace));
        let Ok(run) = run else {
            report(seed, scenario, "a process panicked", "");
            return Ok(false);
        };
        if let Some(path) = &arguments.history {
            let out = std::io::BufWriter::new(std::fs::File::create(path)?);
            quoin_simulator::write_history(&run.history, out)?;
        }
        if count == 1 || arguments.verbose {
            describe(seed, &run);
        }
        if let Some(problem) = &run.problem {
            report(seed, scenario, problem, &run.setup);
            return Ok(false);
        }
        (runs, asked, answered, events) =
            (runs + 1, asked + run.requests, answered + run.answered, events + run.events);
    }
    let seconds = begun.elapsed().as_secs_f64();
    let per_minute = f64::from(runs) * 60.0 / seconds;
    println!(
        "{runs} runs in {seconds:.1} s ({per_minute:.0} a minute): {answered} of {asked} requests answered, {events} events; \
         none failed"
    );
    Ok(true)
}

fn describe(seed: u64, run: &Run) {
    println!(
        "seed {seed}: {} of {} requests answered, {} without space, {} events, healed at {:.3} s, ended at {:.3} s, digest {:016x}",
        run.answered,
        run.requests,
        run.refused_for_space,
        run.events,
        run.healed_ns as f64 / 1e9,
        run.ended_ns as f64 / 1e9,
        run.digest
    );
}

fn report(seed: u64, scenario: &Scenario, problem: &str, setup: &str) {
    println!("seed {seed} FAILED: {problem}\n{setup}\nrepeat it with:");
    println!("cargo xtask sim --seed {seed} --scenario {}", scenario.name());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments, String> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_work_together_or_are_refused() {
        let both = Arguments { seed: Some(5), seeds: Some(300), ..Arguments::default() };
        assert_eq!(parsed("--seeds 300 --seed 5"), Ok(both));
        assert_eq!(parsed("--from 5 --seeds 300"), parsed("--seed 5 --seeds 300"));
        for line in [
            "--seed 5 --seed 6",
            "--seed 5 --from 6",
            "--seed five",
            "--seed",
            "--seeds 0",
            "--regressions seeds.txt --seed 5",
            "300",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
