//! `cargo xtask bench`: builds what is to be measured, and then runs the package `benches`.

use crate::checks::report;
use crate::workspace::{self, cargo};
use crate::{PassedOn, medians, tools};
use clap::Subcommand;
use std::num::NonZeroU8;
use std::process::{Command, Stdio};

#[derive(Subcommand)]
pub(crate) enum Benchmark {
    /// What a database gets, on this machine's disk and on a cloud disk; needs root
    Database(PassedOn),
    /// Quoin and Ceph RBD by turns, with three copies each
    Ceph(PassedOn),
    /// Neighbours, cold data and snapshots on a cloud disk; needs root
    Cloud(PassedOn),
    /// How long a large disk takes to open, on a cloud disk; needs root
    Start(PassedOn),
    /// A volume's life at two sizes; takes two thirds of the free space
    Size(PassedOn),
    /// How long clients wait when something fails
    #[command(alias = "kill")]
    Faults(PassedOn),
    /// Checksums, frames and single calls of the disk engine
    Micro,
    /// The disk engine alone
    Disk(PassedOn),
    /// A volume with three copies, over NBD
    Nbd(PassedOn),
    /// iSCSI, compared with NBD and tgt
    Iscsi(PassedOn),
    /// How closely a volume keeps to its limits, over NBD and iSCSI
    Limits(PassedOn),
    /// What the relay of an attached disk costs
    Relay(PassedOn),
    /// Backups to S3, compared with rclone
    Backups(PassedOn),
    /// Sustained writes; takes 100 minutes
    Steady(PassedOn),
    /// The instructions for each request, perhaps compared with another build
    Instructions(PassedOn),
    /// The console of a large cluster
    Console(PassedOn),
    /// The managers of a large cluster, simulated
    Scale {
        /// How many storage nodes the cluster has
        #[arg(default_values = ["250", "1000"])]
        nodes: Vec<u32>,
    },
}

impl Benchmark {
    /// Returns `true` if it succeeded.
    pub(crate) fn run(&self, runs: NonZeroU8) -> bool {
        let measure = |name: &str, options: &[&str]| {
            let mut command = cargo(&["bench", "--quiet", "--package", "benches", "--bench", name, "--"]);
            report(name, || repeat(command.args(options), runs))
        };
        let measure_with_tools = |name: &str, options: &PassedOn| {
            report("tools", tools::for_benchmarks) && build_program() && measure(name, &options.words())
        };
        match self {
            Self::Database(options) => {
                report("PostgreSQL", tools::for_postgres)
                    && build_program()
                    && measure("database", &options.words())
            }
            Self::Ceph(options) => {
                report("Ceph", tools::ceph) && build_program() && measure("ceph", &options.words())
            }
            Self::Cloud(options) => build_program() && measure("cloud", &options.words()),
            Self::Faults(options) => {
                report("iSCSI tools", tools::iscsi::provide) && measure_with_tools("faults", options)
            }
            Self::Instructions(options) => {
                report("Valgrind", tools::for_counting)
                    && build_program()
                    && measure("instructions", &options.words())
            }
            Self::Console(options) => {
                let scale = format!("--scale={}", workspace::target().join("release/quoin-scale").display());
                report("quoin-scale", || {
                    workspace::run(&mut cargo(&["build", "--release", "--package", "quoin-fleet"]))
                }) && build_program()
                    && measure("console", &[&[scale.as_str()], &options.words()[..]].concat())
            }
            Self::Start(options) => measure("start", &options.words()),
            Self::Size(options) => build_program() && measure("size", &options.words()),
            Self::Micro => measure("micro", &[]),
            Self::Disk(options) => measure("disk", &options.words()),
            Self::Nbd(options) => measure_with_tools("nbd", options),
            Self::Iscsi(options) => {
                report("iSCSI tools", tools::iscsi::provide)
                    && build_program()
                    && measure("iscsi", &options.words())
            }
            Self::Limits(options) => {
                report("iSCSI tools", tools::iscsi::provide) && measure_with_tools("limits", options)
            }
            Self::Relay(options) => build_program() && measure("relay", &options.words()),
            Self::Backups(options) => {
                report("SeaweedFS and rclone", tools::backups::for_benchmark)
                    && build_program()
                    && measure("backups", &options.words())
            }
            Self::Steady(options) => measure_with_tools("steady", options),
            Self::Scale { nodes } => {
                report("scale", || nodes.iter().try_for_each(|nodes| scale(*nodes, runs)))
            }
        }
    }
}

/// Runs the benchmarks that take only minutes and need no root, until one fails.
pub(crate) fn run_all(runs: NonZeroU8) -> bool {
    use Benchmark::{Backups, Disk, Faults, Iscsi, Limits, Micro, Nbd, Relay};
    Micro.run(runs)
        && [Disk, Faults, Nbd, Iscsi, Limits, Relay, Backups]
            .iter()
            .all(|benchmark| benchmark(PassedOn::default()).run(runs))
}

/// `QUOIN_BINARY` may name a program that is already built.
fn build_program() -> bool {
    std::env::var_os("QUOIN_BINARY").is_some()
        || report("release build", || {
            workspace::run(&mut cargo(&["build", "--release", "--package", "quoin"]))
        })
}

fn scale(nodes: u32, runs: NonZeroU8) -> Result<(), String> {
    let mut command = cargo(&["run", "--quiet", "--release", "--package", "quoin-fleet", "--"]);
    repeat(command.arg(nodes.to_string()), runs)
}

fn repeat(command: &mut Command, runs: NonZeroU8) -> Result<(), String> {
    if runs.get() == 1 {
        return workspace::run(command);
    }
    command.stderr(Stdio::inherit());
    let run = |_| workspace::output(command).inspect(|output| println!("{output}"));
    let outputs: Vec<String> = (0..runs.get()).map(run).collect::<Result<_, _>>()?;
    let combined = medians::combine(&outputs).ok_or("the runs have printed different lines")?;
    println!("The medians and ranges of {runs} runs:\n\n{combined}");
    Ok(())
}
