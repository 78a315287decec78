//! `quoin attach`: attaches a volume as a disk of this machine, and runs the process that serves it.

use super::error::failure;
use super::options::DiskArgs;
use super::publication::PublicationArgs;
use super::{background, devices, publish, unit};
use crate::command::wait::time_limit;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::roles;
use crate::view::{Report, attached};
use clap::Args;
use quoin_attach::{Ended, Session, Users};
use quoin_service::logging::LogFormat;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

#[derive(Clone, Debug, Args)]
pub(crate) struct AttachArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// The volume's name, or VOLUME@SNAPSHOT for a read-only disk
    pub(crate) volume: String,
    #[command(flatten)]
    pub(crate) how: DiskArgs,
    /// First publish the volume to this machine's gateway. Keeps a disk that works, replaces one that has failed, and waits for up to 60s
    #[arg(long)]
    publish: bool,
    /// Unless the disk is there and works, first end the publications to all other gateways
    #[arg(long, requires = "publish")]
    pub(super) fence_others: bool,
    #[command(flatten)]
    pub(super) publication: PublicationArgs,
    /// Stay in the foreground and serve the disk, for a service manager
    #[arg(long, conflicts_with_all = ["publish", "fence_others", "require_daemon"])]
    foreground: bool,
    /// Run as the background process of `quoin attach`
    #[arg(long, hide = true)]
    background: bool,
    /// As that process, detach the disk by force when standard input ends
    #[arg(long, hide = true, requires = "background")]
    tied: bool,
    /// Run as this unit of systemd
    #[arg(long, hide = true, value_name = "NAME", requires = "foreground")]
    unit: Option<String>,
    /// In a unit that `quoin attach` has created, report the result in this file
    #[arg(long, hide = true, value_name = "FILE", requires = "unit")]
    pub(super) report_to: Option<PathBuf>,
}

pub(crate) async fn run(args: AttachArgs) -> Result<(), Failure> {
    if let Some(name) = &args.unit {
        return unit::serve(&args, name).await;
    }
    if args.background {
        let (session, stop) = background::report_on(attach(&args, &|| true)).await?;
        return if args.tied {
            background::serve_tied(session, stop, &args.volume).await
        } else {
            serve(session, stop, CancellationToken::new()).await
        };
    }
    if !args.foreground {
        let device = match args.publish {
            true => publish::run(&args).await?,
            false => background::start(&args.how, &args.volume).await?,
        };
        return report(&args.volume, &format!("attached {} as {device}\n", args.volume))?.print(args.output);
    }
    let (session, stop) = attach(&args, &|| true).await?;
    let verb = if session.is_new() { "attached" } else { "took over" };
    let text = format!("{verb} {} as {}; Ctrl-C detaches it\n", args.volume, session.device());
    // The disk is attached and served, even if nobody reads this.
    let _ = report(&args.volume, &text).and_then(|report| report.print(args.output));
    quoin_service::notify::ready();
    serve(session, stop, CancellationToken::new()).await
}

/// Attaches the disk, and handles signals from then on: whoever hears that it is attached may send one at once. Before
/// that, a signal simply ends the process, which may be waiting for a gateway.
pub(super) async fn attach(
    args: &AttachArgs,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(Session, CancellationToken), Failure> {
    let options = args.how.options(&args.volume)?;
    let warning = roles::protect_relay();
    let log = || start_logging(args).map(|()| roles::warn(warning.clone()));
    let attached = if let Some(time) = args.how.wait {
        log()?;
        Session::attach_when_possible(&options, time_limit(time), is_wanted).await.map_err(
            |error| match error.is_transient() {
                true => Failure { kind: Kind::Unavailable, ..failure(&error) },
                false => failure(&error),
            },
        )
    } else {
        Session::attach(&options).await.map_err(|error| failure(&error))
    };
    let session = attached?.with_busy_poll(args.how.busy_poll.0);
    let stop = quoin_service::shutdown::on_signal();
    if args.how.wait.is_none() {
        log()?;
    }
    let (device, connections) = (session.device(), session.connections());
    tracing::info!(volume = args.volume, %device, connections, size_bytes = session.size_bytes(), "attached");
    Ok((session, stop))
}

pub(super) fn start_logging(args: &AttachArgs) -> Result<(), Failure> {
    roles::start_command_log("attach", &args.volume, LogFormat::Text)
}

/// Serves the disk until it is detached, or left to another process.
pub(super) async fn serve(
    session: Session,
    stop: CancellationToken,
    hand_over: CancellationToken,
) -> Result<(), Failure> {
    let device = session.device();
    match session.run(stop, hand_over.clone()).await {
        Ended::LeftInUse if hand_over.is_cancelled() => Ok(()),
        Ended::Detached => {
            tracing::info!(%device, "detached");
            Ok(())
        }
        Ended::LeftInUse => Err(Failure::failed(format!(
            "{device} is still in use, so it stays attached; its requests are blocked"
        ))
        .hint("run the same `quoin attach` again to serve them, or `quoin detach --force` to fail them")),
    }
}

/// What to print about a volume that is attached now.
pub(crate) fn report(volume: &str, text: &str) -> Result<Report, Failure> {
    let found = devices::of_volume(volume)?;
    let found = found.ok_or_else(|| Failure::failed(format!("volume {volume} has just been detached")))?;
    Ok(Report::new(text, attached::Attached::new(&found, &Users::find())))
}
