//! `cargo xtask …`: the project's own tools.

mod bench;
mod chart;
mod checks;
mod clock;
mod end_to_end;
mod history;
mod image;
mod libtest;
mod lint;
mod mutants;
mod one_crate;
mod outcome;
mod package;
mod released;
mod sim;
mod soak;
mod threads;
mod tools;
mod workspace;

use package::Build;
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask <command>

  test    runs all checks: tools, lint, format, clippy, unit tests, chart, simulator, packages, end-to-end tests;
          `cargo xtask test CRATE [NAME]` checks one crate quickly, and runs its tests or those with NAME in their name
  lint    checks the project's rules that no other tool checks
  tools   installs the programs that the end-to-end tests need, or says what is missing
  package builds a Debian package, and a tarball for other systems, in target/package; with --debug, it does so like the
          tests: sooner, and with assertions
  image   builds the container image as an OCI archive in target/image; --debug is as for package
  chart   checks the Helm chart, its alerts and its dashboard
  released
          builds the last release in target/released, for the tests of upgrades
  bench   runs benchmarks: `cargo xtask bench [disk|kill|micro|nbd|iscsi [--seconds N] [--rounds N] [--only WORD,WORD]]`
          and `cargo xtask bench steady [--seconds N] [--only WORD,WORD] [--picture FILE] [--others-seconds N]
          [--iops N]`, which takes 100 minutes;
          `cargo xtask bench scale [NODES]` simulates the managers of a large cluster
  history checks what clients saw: `cargo xtask history check FILE`, with one JSON object per operation
  mutants checks that the simulator finds deliberate bugs: `cargo xtask mutants [--only NAME] [--seeds N]`
  soak    repeats the randomized tests and the simulator with fresh seeds: `cargo xtask soak [--minutes 60]`
  sim     runs the simulator: `cargo xtask sim [--seed S] [--seeds N] [--minutes M] [--scenario F]
          [--trace OUT] [--history OUT.jsonl]`
";

const SOAK_MINUTES: u64 = 60;

/// Exit codes: 0 for success, 1 if something failed, 2 for wrong usage.
fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let done = match words[..] {
        ["test"] => checks::run(),
        ["test", name] if !name.starts_with('-') => checks::run_for(name, None),
        ["test", name, filter] if !name.starts_with('-') => checks::run_for(name, Some(filter)),
        ["lint"] => checks::report("lint", lint::run),
        ["tools"] => checks::report("tools", tools::all),
        ["package"] => checks::report("packages", || package::run(Build::Release)),
        ["package", "--debug"] => checks::report("packages", || package::run(Build::Debug)),
        ["image"] => checks::report("image", || image::run(Build::Release)),
        ["image", "--debug"] => checks::report("image", || image::run(Build::Debug)),
        ["chart"] => checks::report("chart", chart::run),
        ["released"] => checks::report("the last release", released::build),
        ["bench"] => bench::run_all(&["micro", "disk", "kill", "nbd", "iscsi"], &[]),
        ["bench", which @ ("disk" | "kill" | "micro")] => bench::run_all(&[which], &[]),
        ["bench", which @ ("iscsi" | "nbd" | "steady"), ref options @ ..] => {
            bench::run_all(&[which], options)
        }
        ["bench", "scale"] => bench::scale(&["250", "1000"]),
        ["bench", "scale", nodes] => bench::scale(&[nodes]),
        ["history", "check", path] => checks::report("history", || history::check(path)),
        ["mutants", ref options @ ..] => match mutant_options(options) {
            Some((only, seeds)) => checks::report("mutants", || mutants::run(only, seeds)),
            None => return usage(),
        },
        ["soak"] => soak::run(SOAK_MINUTES),
        ["soak", "--minutes", minutes] if minutes.parse::<u64>().is_ok() => {
            soak::run(minutes.parse().unwrap_or(SOAK_MINUTES))
        }
        ["sim", ref arguments @ ..] => checks::report("sim", || sim::run(arguments)),
        ["help" | "--help" | "-h"] => {
            print!("{USAGE}");
            true
        }
        _ => return usage(),
    };
    if done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn usage() -> ExitCode {
    eprint!("{USAGE}");
    ExitCode::from(2)
}

/// The mutant to run, if not all, and the number of seeds. Each option may be given once.
fn mutant_options<'a>(options: &[&'a str]) -> Option<(Option<&'a str>, u64)> {
    let (mut only, mut seeds) = (None, None);
    for option in options.chunks(2) {
        let former = match option {
            ["--only", name] => only.replace(*name).map(drop),
            ["--seeds", number] => seeds.replace(number.parse().ok().filter(|seeds| *seeds > 0)?).map(drop),
            _ => return None,
        };
        if former.is_some() {
            return None;
        }
    }
    Some((only, seeds.unwrap_or(mutants::SEEDS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_options_are_refused() {
        assert_eq!(mutant_options(&["--only", "a", "--seeds", "5"]), Some((Some("a"), 5)));
        assert_eq!(mutant_options(&[]), Some((None, mutants::SEEDS)));
        for options in [&["--only", "a", "--only", "b"][..], &["--seeds", "0"], &["--seeds"]] {
            assert_eq!(mutant_options(options), None, "{options:?}");
        }
    }
}
