//! `quoin gateway`: the role itself, or with a subcommand, the gateways that the managers know.

mod forget;
mod list;

use super::{answer, run_role};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::options::RoleArgs;
use crate::options::gateway::GatewayOptions;
use crate::roles;
use clap::{ArgMatches, Args, Subcommand};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct GatewayArgs {
    #[command(flatten)]
    pub(crate) role: RoleArgs<GatewayOptions>,
    #[command(subcommand)]
    command: Option<Command>,
}

/// Each subcommand has its own [`ClientArgs`], because the role does not take them.
#[derive(Debug, Subcommand)]
enum Command {
    /// List all gateways, including those that are gone but still have volumes
    List(ClientArgs),
    /// Forget a gateway that is gone for good: detach its volumes, and revoke it
    Forget {
        #[command(flatten)]
        args: forget::ForgetArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// `matches` are those of `gateway`.
pub(crate) fn run(args: GatewayArgs, matches: &ArgMatches) -> Result<(), Failure> {
    match args.command {
        None => run_role(args.role, matches, roles::gateway),
        Some(Command::List(client)) => answer(&client, list::run),
        Some(Command::Forget { args, client }) => {
            answer(&client, async |client| forget::run(client, args).await)
        }
    }
}
