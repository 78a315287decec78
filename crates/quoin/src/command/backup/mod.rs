//! `quoin backup`. Whatever changes a repository is a job of a mover. The commands that take `--config` need only a
//! repository's settings and its key. They take no pin, so they also work with credentials that can only read.

mod check;
pub(super) mod create;
mod delete;
pub(super) mod drill;
mod export;
mod init;
pub(super) mod jobs;
mod key;
mod list;
pub(super) mod lookup;
pub(super) mod movers;
pub(super) mod restore;
mod restore_all;
mod series;
mod serve;
mod unpin;

use crate::client::Client;
use crate::command::install;
use crate::common_args::WithClient;
use crate::failure::{Failure, Kind};
use crate::runtime::block_on;
use crate::units::duration::Period;
use clap::{Args, Subcommand};
use quoin_backup::{Cause, Error, Repository};
use quoin_backup_shell::Settings;
use std::path::PathBuf;
use std::time::Duration;

/// With less, even a nearby server's answers would count as late.
const WAIT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set up backups on this machine: a key, a repository, a mover and a nightly policy
    Setup(Box<install::backups::SetupArgs>),
    /// Back up a volume as it is now, or one of its snapshots
    Create(create::CreateArgs),
    /// List the backups of one volume, or of all
    List(list::ListArgs),
    /// Restore a backup to a new volume or in place, or those of all volumes; each can be used within seconds
    Restore(Box<restore::RestoreArgs>),
    /// Rehearse a restore: verify a backup through a gateway, run your own check on it, and clean up
    Drill(drill::DrillArgs),
    /// Remove a pin that a lost cluster has left behind
    Unpin(unpin::UnpinArgs),
    /// Delete a backup, or a whole series; the others stay complete
    Delete(delete::DeleteArgs),
    /// Replace the list of a volume's backups if it is lost or damaged, or verify those that are marked as damaged
    Repair(series::RepairArgs),
    /// List the jobs that create, check and delete backups
    Jobs(jobs::JobsArgs),
    /// Give up a job
    Cancel(jobs::CancelArgs),
    /// Create a repository, and try every permission that it needs
    Init(RepositoryArgs),
    /// Change the key file that opens a repository
    #[command(subcommand)]
    Key(key::Command),
    /// Copy a backup into a sparse file
    Export(export::ExportArgs),
    /// Serve a backup over NBD, read-only, until interrupted
    Serve(serve::ServeArgs),
    /// Verify a backup's index and its data, or a sample of the data
    Check(check::CheckArgs),
}

pub(crate) fn run(WithClient { client, command }: WithClient<Command>) -> Result<(), Failure> {
    let output = client.output;
    block_on(async {
        match command {
            Command::Setup(args) => install::backups::run(&args, &client).await,
            Command::Create(args) => create::run(&Client::new(&client)?, args).await?.print(output),
            Command::List(args) => list::run(args, &client).await?.print(output),
            Command::Restore(args) => restore::run(&Client::new(&client)?, &args).await?.print(output),
            Command::Drill(args) => drill::run(&Client::new(&client)?, &args).await,
            Command::Unpin(args) => unpin::run(&Client::new(&client)?, &args).await?.print(output),
            Command::Delete(args) => delete::run(&Client::new(&client)?, &args).await?.print(output),
            Command::Repair(args) => series::repair(&Client::new(&client)?, &args).await?.print(output),
            Command::Jobs(args) => jobs::list(&Client::new(&client)?, &args).await?.print(output),
            Command::Cancel(args) => jobs::cancel(&Client::new(&client)?, &args).await?.print(output),
            Command::Init(args) => init::run(&args).await?.print(output),
            Command::Key(command) => key::run(&command).await?.print(output),
            Command::Export(args) => export::run(&args, output).await,
            Command::Serve(args) => serve::run(&args, output).await,
            Command::Check(args) => check::run(&args, output).await,
        }
    })
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryArgs {
    /// The file with the repository's settings
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The repository's name in that file [default: the only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// How long to repeat a request while the repository does not answer
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(num_args = 0..=1, default_missing_value = "60s")]
    wait: Period,
}

impl RepositoryArgs {
    fn settings(&self) -> Result<(String, Settings), Failure> {
        let (mut all, file) = (Settings::load(&self.config)?, self.config.display());
        let names = all.keys().cloned().collect::<Vec<_>>().join(", ");
        match &self.repository {
            _ if all.is_empty() => Err(Failure::bad_usage(format!("{file} has no repository"))
                .hint("add a table [repositories.NAME] with `url` and `key_file`")),
            Some(name) => all.remove_entry(name).ok_or_else(|| {
                Failure::not_found(format!("{file} has no repository {name}")).hint(format!("it has {names}"))
            }),
            None => all.pop_first().filter(|_| all.is_empty()).ok_or_else(|| {
                Failure::bad_usage(format!("{file} has several repositories"))
                    .hint(format!("choose one with --repository: {names}"))
            }),
        }
    }

    fn patience(&self) -> Duration {
        self.wait.0.max(WAIT_MIN)
    }

    async fn open(&self) -> Result<Repository, Failure> {
        Ok(self.settings()?.1.open(self.patience()).await?)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Bucket { trouble, .. } if trouble.cause == Cause::Unreachable => Kind::Unavailable,
            Error::Bucket { trouble, .. } if trouble.cause == Cause::NoBucket => Kind::NotFound,
            Error::NoRepository | Error::NotListed => Kind::NotFound,
            Error::Missing { .. } | Error::Damaged { .. } => Kind::Damaged,
            _ => Kind::Failed,
        };
        Self { kind, message: error.to_string(), hint: error.hint().map(str::to_owned) }
    }
}

impl From<quoin_backup_shell::Error> for Failure {
    fn from(error: quoin_backup_shell::Error) -> Self {
        match error {
            quoin_backup_shell::Error::Settings { message, hint } => Self::bad_usage(message).hint(hint),
            quoin_backup_shell::Error::Repository(error) => error.into(),
        }
    }
}
