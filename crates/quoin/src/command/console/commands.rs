//! Runs the console's actions as the commands that it shows for them.

use crate::client::Client;
use crate::command::support_bundle::Bundle;
use crate::command::{backup, node, snapshot, volume};
use crate::common_args::WithClient;
use crate::failure::Failure;
use clap::Parser;
use quoin_console::{Commands, Trouble};
use quoin_rpc::Managers;
use tokio::runtime::Handle;

pub(crate) struct CommandLine;

/// The part of the command line that has such actions.
#[derive(Parser)]
enum Command {
    Volume(WithClient<volume::Command>),
    Snapshot(WithClient<snapshot::Command>),
    Node(WithClient<node::Command>),
    Backup(WithClient<backup::Command>),
}

fn parse(words: &[String]) -> Result<Command, Trouble> {
    // The rest of clap's text is about options, which a form does not have.
    let first_line =
        |error: clap::Error| Failure::from(error).message.lines().next().unwrap_or_default().to_owned();
    Command::try_parse_from(words).map_err(|error| Trouble { message: first_line(error), hint: None })
}

impl Commands for CommandLine {
    fn check(&self, words: &[String]) -> Result<(), Trouble> {
        parse(words).map(drop)
    }

    fn run(&self, words: &[String], managers: Managers) -> Result<String, Trouble> {
        let (command, client) = (parse(words)?, &Client::unattended(managers));
        let report = Handle::current().block_on(async {
            match command {
                Command::Volume(args) => volume::report(client, args.command).await,
                Command::Snapshot(args) => snapshot::report(client, args.command).await,
                Command::Node(args) => node::report(client, args.command).await,
                Command::Backup(args) => match args.command {
                    backup::Command::Create(args) => backup::create::run(client, args).await,
                    backup::Command::Restore(args) => backup::restore::run(client, &args).await,
                    _ => Err(Failure::bad_usage("the console does not run this command")),
                },
            }
        });
        Ok(report?.text)
    }

    fn support_bundle(&self, managers: Managers) -> Result<(String, Vec<u8>), Trouble> {
        let bundle = Handle::current().block_on(Bundle::collect(&Client::unattended(managers), None))?;
        Ok((bundle.file_name(), bundle.pack()?))
    }
}

impl From<Failure> for Trouble {
    fn from(Failure { message, hint, .. }: Failure) -> Self {
        Self { message, hint }
    }
}

impl From<Trouble> for Failure {
    fn from(Trouble { message, hint }: Trouble) -> Self {
        Self { hint, ..Self::failed(message) }
    }
}
