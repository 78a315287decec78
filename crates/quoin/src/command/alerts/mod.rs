//! `quoin alerts`: the files, calls and processes around `quoin_alerts`, which decides what is sent.

mod delivery;
mod memory;
mod round;
mod settings;

use super::install::output_of;
use crate::common_args::{Output, WithClient};
use crate::failure::Failure;
use crate::view::Report;
use crate::{check, installed, systemd};
use clap::{Args, Subcommand};
use delivery::Delivery;
use quoin_alerts::Message;
use quoin_diagnosis::words::capitalised;
use serde_json::json;
use settings::Settings;
use std::path::PathBuf;

const TIMER: &str = "quoin-alerts.timer";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send a test alert from this machine
    Test(SettingsArgs),
    /// Look at the cluster once, and send what has changed. quoin-alerts.timer runs this every minute
    Run(round::RunArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// The file with the settings `command`, `format` and `delay` [default: /etc/quoin/alerts.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(crate) async fn run(WithClient { client, command }: WithClient<Command>) -> Result<(), Failure> {
    let report = match command {
        Command::Test(args) => test(&args, client.output).await?,
        Command::Run(args) => round::run(&args, &client).await?,
    };
    report.print(client.output)
}

async fn test(args: &SettingsArgs, output: Output) -> Result<Report, Failure> {
    let settings = Settings::load(args.config.as_deref())?;
    let delivery = Delivery::of(&settings).ok_or_else(|| {
        Failure::failed("this machine cannot send alerts: it has no `sendmail`, and no command is set")
            .hint(format!("install a mail server, or set `command` in {}", settings.path.display()))
    })?;
    let message = Message::test(&machine());
    delivery.send(&message).await?;
    let is_timer_active = systemd::is_running() && output_of("systemctl", &["is-active", TIMER]).is_ok();
    if !is_timer_active && output == Output::Table {
        check::warn(format_args!(
            "{TIMER} is not running, so real alerts are not sent from here\n  hint: start it, or run `quoin alerts run` \
             every minute"
        ));
    }
    let text = format!("{} has taken the test alert. Check that it arrives.\n", capitalised(delivery.name()));
    Ok(Report::new(text, json!({ "sent": [message], "timer_active": is_timer_active })))
}

/// This machine's name.
fn machine() -> String {
    installed::machine_names(&installed::dir()).pop_first().unwrap_or_else(quoin_service::host::name)
}
