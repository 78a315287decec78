//! A drill with steps, from its question to its clean-up. If this process is killed, its volumes lose their clients, and
//! the managers delete them (rule D1).

use super::load::Checked;
use super::report::{self, Ended};
use super::site::RealSite;
use super::{Context, MIB, volumes, warning};
use crate::command::backup::drill::check::Check;
use crate::failure::Failure;
use quoin_drill::{Drill, Settings, Trouble, Verdict};
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(super) async fn run(cx: &Context<'_>) -> Result<(), Failure> {
    let settings = cx.args.settings();
    if let Some(source) = &cx.args.faults {
        source.check(cx.client)?;
        warning::confirm(cx, &settings).await?;
    }
    let ended = drill(cx, settings, &quoin_service::shutdown::on_signal()).await;
    if !ended.as_ref().is_ok_and(|ended| ended.kept_volume.is_some()) {
        volumes::delete(cx.client, &cx.volume_name()).await;
    }
    if cx.args.run.is_some() {
        volumes::delete(cx.client, &second_volume(cx)).await;
    }
    ended?.print(cx.client.output)
}

fn second_volume(cx: &Context<'_>) -> String {
    format!("{}-run", cx.volume_name())
}

async fn drill(cx: &Context<'_>, settings: Settings, stop: &CancellationToken) -> Result<Ended, Failure> {
    let (site, copies) = stop.run_until_cancelled(prepare(cx)).await.ok_or_else(report::interrupted)??;
    let mut drill = Drill::new(site, settings);
    let steps = async {
        stop.run_until_cancelled(drill.run()).await;
        stop.cancel();
        drill.finish().await
    };
    let ((mut outcome, site), of_command) = tokio::join!(Box::pin(steps), run_command(cx, stop));
    let is_run_cut_short = of_command == Ok(false);
    outcome.troubles.extend(of_command.err());
    let requests = site.checked.answered();
    outcome.troubles.extend(site.checked.check_answers().err());
    let mut ended =
        Ended { outcome, requests, copies, is_run_cut_short, kept_volume: None, history_file: None };
    if ended.outcome.verdict() == Verdict::WrongData {
        let name = cx.volume_name();
        if let Err(Failure { message, .. }) = volumes::keep(cx.client, &name).await {
            eprintln!("warning: volume {name} will be deleted after ten minutes without clients: {message}");
        }
        ended.history_file = save_history(&site.checked, &name);
        ended.kept_volume = Some(name);
    }
    Ok(ended)
}

/// Creates the volumes and starts the load. Also returns the number of copies.
async fn prepare<'a>(cx: &'a Context<'a>) -> Result<(RealSite<'a>, u32), Failure> {
    // One step grows it to its full size.
    let wanted = volumes::wanted(cx, &cx.volume_name(), cx.args.size_bytes() / 2)?;
    let volume = volumes::create(cx.client, wanted).await?;
    if cx.args.run.is_some() {
        let bytes = cx.args.run_size.map_or(1024 * MIB, |size| size.0);
        volumes::create(cx.client, volumes::wanted(cx, &second_volume(cx), bytes)?).await?;
    }
    let site = RealSite::start(cx, &volume)
        .await
        .map_err(|trouble| report::cannot_open(cx.gateway, &trouble.text))?;
    Ok((site, volume.replicas))
}

/// Runs the user's own load until it ends or the drill does. If it fails, it ends the drill. Returns `false` if it
/// was cut short.
async fn run_command(cx: &Context<'_>, stop: &CancellationToken) -> Result<bool, Trouble> {
    let Some(command) = &cx.args.run else { return Ok(true) };
    let volume = second_volume(cx);
    let variables = [("VOLUME", volume.as_str())];
    let check = Check {
        command,
        timeout: Duration::MAX,
        gateway: cx.gateway,
        temporary: &volume,
        variables: &variables,
    };
    check.run_until(stop).await.map_err(|failure| {
        stop.cancel();
        Verdict::Failed.because(format!("--run: {}", failure.message))
    })
}

/// Saves it in the working directory, or else in the one for temporary files.
fn save_history(checked: &Checked, volume: &str) -> Option<PathBuf> {
    let dirs = std::env::current_dir().into_iter().chain([std::env::temp_dir()]);
    dirs.map(|dir| dir.join(format!("{volume}.jsonl"))).find(|path| {
        checked.load.save_history(path).inspect_err(|error| eprintln!("warning: {error}")).is_ok()
    })
}
