//! `cargo xtask bench`: builds what is to be measured, and then runs the package `benches`.

use crate::checks::report;
use crate::tools::{self, iscsi};
use crate::workspace::{cargo, run};

/// Benchmarks of the whole system, which need the binary. `QUOIN_BINARY` may name one that is already built.
const WITH_BINARY: [&str; 4] = ["iscsi", "kill", "nbd", "steady"];

/// Runs benchmarks with these options; `true` if all succeeded.
pub(crate) fn run_all(which: &[&str], options: &[&str]) -> bool {
    if which.iter().any(|which| ["nbd", "steady"].contains(which)) && !report("tools", tools::for_benchmarks)
    {
        return false;
    }
    if which.contains(&"iscsi") && !report("iSCSI tools", iscsi::provide) {
        return false;
    }
    if which.iter().any(|which| WITH_BINARY.contains(which))
        && std::env::var_os("QUOIN_BINARY").is_none()
        && !report("release build", || run(&mut cargo(&["build", "--release", "--package", "quoin"])))
    {
        return false;
    }
    which.iter().all(|which| {
        report(which, || {
            run(cargo(&["bench", "--quiet", "--package", "benches", "--bench", which, "--"]).args(options))
        })
    })
}

/// Simulates the managers of clusters with so many storage nodes.
pub(crate) fn scale(sizes: &[&str]) -> bool {
    let command = || cargo(&["run", "--quiet", "--release", "--package", "quoin-fleet", "--"]);
    report("scale", || sizes.iter().try_for_each(|nodes| run(command().arg(nodes))))
}
