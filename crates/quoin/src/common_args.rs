//! The arguments that most commands have.

use clap::{Args, Subcommand, ValueEnum};

/// The output format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(crate) enum Output {
    /// For people
    #[default]
    Table,
    /// For scripts
    Json,
}

/// The arguments of every command that asks the cluster managers.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ClientArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t, global = true, help_heading = "Common options")]
    pub(crate) output: Output,
    /// The cluster managers: HOST:PORT,HOST:PORT,… [default: from the dev cluster in ./quoin-dev, or the configuration in /etc/quoin]
    #[arg(long, env = "QUOIN_MANAGER", value_name = "ADDR", global = true, help_heading = "Common options")]
    pub(crate) manager: Option<String>,
    /// An identity file, or the CA's file [default: from `quoin login`, the dev cluster, or the roles in /etc/quoin]
    #[arg(id = "client_identity", long = "identity", env = "QUOIN_IDENTITY", value_name = "FILE")]
    #[arg(global = true, help_heading = "Common options")]
    pub(crate) identity: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct WithClient<C: Subcommand> {
    #[command(flatten)]
    pub(crate) client: ClientArgs,
    #[command(subcommand)]
    pub(crate) command: C,
}
