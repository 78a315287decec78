//! Runs the end-to-end tests, in groups that differ in what else may run meanwhile.

use crate::libtest::{self, Times};
use crate::outcome::Outcome;
use crate::{threads, workspace};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The tests that need the last release.
const UPGRADES: &str = "upgrade::";
/// Parts of the names of tests that put no tight bound on any time, so that they can share the machine. All other
/// tests have it to themselves.
const UNTIMED: &[&str] = &[
    "attach::a_disk_fails_with_a_reason",
    "attach::a_disk_resumes_at_once",
    "attach::a_disk_survives_the_loss",
    "attach::a_large_disk_is_zeroed",
    "block_status::",
    "clients::",
    "command_line::",
    "copies::a_volume_that_nobody_uses",
    "copies::one_of_two_copies",
    "salvage::",
    "crashes::fio_finishes",
    "crashes::kill_9_of_everything",
    "crashes::processes_of_a_killed_supervisor",
    "csi_controller::a_node_that_is_cut_off",
    "csi_controller::volumes_are_created",
    "csi_node::",
    "dev_cluster::",
    "drain::",
    "full_disk::",
    "guest::",
    "healthy::",
    "interface::",
    "iscsi::access::",
    "iscsi::data::",
    "iscsi::failover::a_write_that_waits",
    "iscsi::reservations::",
    "kubectl::",
    "limits::",
    "majority::a_gateway_that_stops",
    "majority::writes_wait",
    "managers::",
    "manual::",
    "packages::",
    "placement::",
    "real_image::",
    "rebuild::",
    "released::",
    "repair::",
    "roles::",
    "rot::",
    "rotation::",
    "segments::",
    "shared_memory::a_gateway_that_ends",
    "shutdown::",
    "thin::discarding_empty_space",
    "tls::",
    "units::",
];
/// How many of those run at once. They wait a lot, so it takes three to keep two processors busy.
const SIDE_BY_SIDE: usize = 3;

/// Each test has a network namespace of its own, or it could take a port that another has only freed for a restart.
/// Where those are not allowed, the tests run one at a time.
pub(crate) fn untimed() -> Outcome {
    if let Err(reason) = workspace::output(&mut with_own_network(Path::new("true"))) {
        println!("one at a time, for lack of network namespaces: {reason}");
        return alone(UNTIMED.iter().copied());
    }
    let (program, names) = match list_untimed() {
        Ok(found) => found,
        Err(reason) => return Outcome::failed(reason),
    };
    let outcomes = threads::map(&names, SIDE_BY_SIDE, |name| run_one(&program, name));
    outcomes.into_iter().fold(Outcome::default(), Outcome::and)
}

pub(crate) fn timed() -> Outcome {
    alone(UNTIMED.iter().copied().chain([UPGRADES]).flat_map(|name| ["--skip", name]))
}

pub(crate) fn upgrades() -> Outcome {
    alone([UPGRADES])
}

fn alone(filter: impl IntoIterator<Item = &'static str>) -> Outcome {
    let mut tests = workspace::cargo_test(&["--test", "e2e", "--", "--test-threads=1", "--show-output"]);
    libtest::run(tests.args(filter), Times::Shown)
}

/// The program that has the tests, and the names of the untimed ones.
fn list_untimed() -> Result<(PathBuf, Vec<String>), String> {
    let built = workspace::output(&mut workspace::cargo_test(&[
        "--test",
        "e2e",
        "--no-run",
        "--message-format=json",
    ]))?;
    let mut messages = built.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let message = messages.find(|message| message["target"]["name"] == "e2e").unwrap_or_default();
    let program = PathBuf::from(message["executable"].as_str().ok_or("cargo has built no end-to-end tests")?);
    let listed = workspace::output(Command::new(&program).arg("--list").args(UNTIMED))?;
    let names: Vec<String> =
        listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect();
    match UNTIMED.iter().find(|part| !names.iter().any(|name| name.contains(*part))) {
        Some(part) => Err(format!("`{part}` is listed as untimed, but no test has such a name")),
        None => Ok((program, names)),
    }
}

/// Shows the test's output when it has ended, so that it is in one piece.
fn run_one(program: &Path, name: &str) -> Outcome {
    let (mut test, mut output) = (with_own_network(program), Vec::new());
    test.args(["--exact", name, "--show-output"]).current_dir(workspace::root().join("tests"));
    let outcome = libtest::run_into(&mut test, Times::Shown, &mut output);
    let output = String::from_utf8_lossy(&output);
    let is_news =
        |line: &&str| !line.is_empty() && *line != "running 1 test" && !line.starts_with("test result: ");
    println!("{}", output.lines().filter(is_news).collect::<Vec<_>>().join("\n"));
    outcome
}

fn with_own_network(program: &Path) -> Command {
    let mut command = Command::new("unshare");
    command
        .args(["--net", "sh", "-c", r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$0" "$@""#])
        .arg(program);
    command
}
