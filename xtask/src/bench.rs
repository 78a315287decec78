//! `cargo xtask bench`: builds what is to be measured, and then runs the package `benches`.

use crate::checks::report;
use crate::workspace::{self, cargo};
use crate::{PassedOn, tools};
use clap::Subcommand;

#[derive(Subcommand)]
pub(crate) enum Benchmark {
    /// Checksums, frames and single calls of the disk engine
    Micro,
    /// The disk engine alone
    Disk,
    /// How long clients wait when a process is killed
    Kill,
    /// A volume with three copies, over NBD
    Nbd(PassedOn),
    /// iSCSI, compared with NBD and tgt
    Iscsi(PassedOn),
    /// Sustained writes; takes 100 minutes
    Steady(PassedOn),
    /// The managers of a large cluster, simulated
    Scale {
        /// How many storage nodes the cluster has
        #[arg(default_values = ["250", "1000"])]
        nodes: Vec<u32>,
    },
}

impl Benchmark {
    /// Returns `true` if it succeeded.
    pub(crate) fn run(&self) -> bool {
        match self {
            Self::Micro => measure("micro", &[]),
            Self::Disk => measure("disk", &[]),
            Self::Kill => build_program() && measure("kill", &[]),
            Self::Nbd(options) => measure_with_tools("nbd", options),
            Self::Iscsi(options) => {
                report("iSCSI tools", tools::iscsi::provide)
                    && build_program()
                    && measure("iscsi", &options.words())
            }
            Self::Steady(options) => measure_with_tools("steady", options),
            Self::Scale { nodes } => report("scale", || nodes.iter().copied().try_for_each(scale)),
        }
    }
}

/// Runs the benchmarks that take only minutes, until one fails.
pub(crate) fn run_all() -> bool {
    use Benchmark::{Disk, Iscsi, Kill, Micro, Nbd};
    [Micro, Disk, Kill, Nbd(PassedOn::default()), Iscsi(PassedOn::default())].iter().all(Benchmark::run)
}

fn measure_with_tools(name: &str, options: &PassedOn) -> bool {
    report("tools", tools::for_benchmarks) && build_program() && measure(name, &options.words())
}

/// `QUOIN_BINARY` may name a program that is already built.
fn build_program() -> bool {
    std::env::var_os("QUOIN_BINARY").is_some()
        || report("release build", || {
            workspace::run(&mut cargo(&["build", "--release", "--package", "quoin"]))
        })
}

fn measure(name: &str, options: &[&str]) -> bool {
    let mut command = cargo(&["bench", "--quiet", "--package", "benches", "--bench", name, "--"]);
    report(name, || workspace::run(command.args(options)))
}

fn scale(nodes: u32) -> Result<(), String> {
    workspace::run(
        cargo(&["run", "--quiet", "--release", "--package", "quoin-fleet", "--"]).arg(nodes.to_string()),
    )
}
