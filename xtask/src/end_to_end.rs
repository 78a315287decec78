//! Runs the end-to-end tests, in groups that differ in what else may run meanwhile.

use crate::libtest::{self, Times};
use crate::outcome::Outcome;
use crate::workspace;

/// The tests that need the last release.
const UPGRADES: &str = "upgrade::";
/// Parts of the names of tests that put no tight bound on any time, so that they can share the machine. All other
/// tests have it to themselves.
const UNTIMED: &[&str] = &[
    "attach::a_disk_fails_with_a_reason",
    "attach::a_disk_survives_the_loss",
    "attach::a_large_disk_is_zeroed",
    "block_status::",
    "clients::",
    "command_line::",
    "copies::a_volume_that_nobody_uses",
    "copies::one_of_two_copies",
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
    "majority::a_gateway_that_stops",
    "majority::writes_wait",
    "managers::",
    "packages::",
    "placement::",
    "real_image::",
    "rebuild::",
    "released::",
    "repair::",
    "roles::",
    "rot::",
    "segments::",
    "shared_memory::a_gateway_that_ends",
    "thin::discarding_empty_space",
    "tls::",
];
/// How many of those run at once. Each keeps less than one processor busy on average.
const SIDE_BY_SIDE: &str = "--test-threads=3";

pub(crate) fn untimed() -> Outcome {
    let mut tests = command(SIDE_BY_SIDE);
    libtest::run(tests.args(UNTIMED).env("E2E_SIDE_BY_SIDE", "1"), Times::Hidden)
}

pub(crate) fn timed() -> Outcome {
    alone(UNTIMED.iter().copied().chain([UPGRADES]).flat_map(|name| ["--skip", name]))
}

pub(crate) fn upgrades() -> Outcome {
    alone([UPGRADES])
}

fn alone(filter: impl IntoIterator<Item = &'static str>) -> Outcome {
    libtest::run(command("--test-threads=1").args(filter), Times::Shown)
}

fn command(threads: &str) -> std::process::Command {
    workspace::cargo_test(&["--test", "e2e", "--", threads, "--show-output"])
}
