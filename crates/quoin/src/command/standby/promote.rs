//! `quoin standby promote`. It reads the repository afresh, because the managers may not have seen the last backup yet.

use super::{Results, manifests, standbys};
use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::command::terminal::Terminal;
use crate::command::volume::lookup;
use crate::command::wait::{Progress, wait_until, while_pending};
use crate::failure::{Failure, Kind};
use crate::view::{Report, words};
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_diagnosis::standbys::{age, name_of};
use quoin_restore::promote::{Choice, Ended, Wish, carry_out};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait until a promoted volume admits clients.
const OPEN_WITHIN: Duration = Duration::from_secs(60);
const INCOMPLETE_HINT: &str =
    "bring back what is lost; otherwise --force --offline uses the last backup that the standby has copied";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["names", "all"]))]
pub(crate) struct PromoteArgs {
    /// The standbys
    names: Vec<String>,
    /// Promote all standbys
    #[arg(long)]
    all: bool,
    /// Do without a final backup. What the other site has written since its last backup is lost
    #[arg(long)]
    force: bool,
    /// Use the last backup that was copied completely, as if the repository were out of reach
    #[arg(long, requires = "force")]
    offline: bool,
    /// Use each volume's newest backup, even if the others of its group lack that one
    #[arg(long, requires = "force")]
    ignore_groups: bool,
    /// Promote a standby even if another volume has replaced the one that it follows
    #[arg(long)]
    ignore_replacement: bool,
    /// Do not ask for confirmation if the repository is out of reach
    #[arg(long, short)]
    yes: bool,
    /// Print PersistentVolumes for the original claims, for `kubectl apply -f -`
    #[arg(long)]
    manifests: bool,
}

pub(super) async fn run(client: &Client, args: &PromoteArgs) -> Result<Report, Failure> {
    let PromoteArgs { force, offline, ignore_groups, ignore_replacement, yes, .. } = *args;
    let wish = Wish { names: &args.names, force, offline, ignore_groups, ignore_replacement };
    let list = async |repository: &str| match movers::list(client, Some(repository), None, None).await {
        Ok((_, listed)) => Ok(listed),
        Err(failure) => Err(failure.message),
    };
    let attempt = async |request: v1::PromoteStandbysRequest| {
        let names = Vec::from_iter(request.choices.iter().map(|choice| choice.volume.as_str())).join(" ");
        match Progress::spinner(client.output)
            .during(format!("promoting {names}"), promote(client, request))
            .await
        {
            Err(failure) if failure.kind == Kind::Damaged => Err(failure.hint(INCOMPLETE_HINT)),
            ended => ended,
        }
    };
    let all = standbys(client).await?;
    let Ended { promoted, failures } = carry_out(&Terminal { yes }, &all, &wish, list, attempt).await?;
    let mut results = Results { failures, ..Results::default() };
    promoted.iter().for_each(|choice| note(&mut results, choice));
    if args.manifests {
        manifests::add(client, &mut results, &promoted).await;
    }
    results.report(client)
}

async fn promote(client: &Client, request: v1::PromoteStandbysRequest) -> Result<(), Failure> {
    while_pending(async || client.ask(Cluster::promote_standbys, request.clone()).await).await?;
    let start = Instant::now();
    for name in request.choices.iter().map(|choice| &choice.volume) {
        wait_until(async || match lookup::get(client, name).await? {
            volume if volume.rollback.is_none() && volume.state() == v1::VolumeState::Ready => Ok(Some(())),
            _ if start.elapsed() < OPEN_WITHIN => Ok(None),
            _ => Err(Failure::unavailable(format!("{name} was promoted, but admits no clients yet"))
                .hint("it does so as soon as it can: `quoin status` says what it waits for")),
        })
        .await?;
    }
    Ok(())
}

fn note(results: &mut Results, Choice { status, point, offline, .. }: &Choice<'_>) {
    let (name, backup, created) = (&status.volume, name_of(point), words::time(point.created_unix_ms));
    let age_ms = quoin_os::clock::unix_ms().saturating_sub(point.created_unix_ms);
    let about = match offline {
        Some(_) => format!("without the repository; its data is {} old", age(age_ms)),
        None if point.is_final => "which is final: no write is lost".to_owned(),
        None => format!("whose data is {} old", age(age_ms)),
    };
    results.text += &format!("promoted {name} to backup {backup}, {about}\n");
    results.done.push(json!({
        "volume": name,
        "backup": backup,
        "created": created,
        "age_seconds": age_ms / 1000,
        "final": point.is_final,
        "offline": offline.is_some(),
    }));
}
