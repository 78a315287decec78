//! `quoin volume demote`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::backup::jobs::Job;
use crate::command::standby::notices::{own_series, summary};
use crate::command::wait::NoWaitArgs;
use crate::failure::{Failure, Kind};
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{self, Volume};
use quoin_restore::listing::last_promotion;

#[derive(Debug, Args)]
pub(crate) struct DemoteArgs {
    /// The volume's name
    name: String,
    /// The repository that its standby follows [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Admit clients again, unless a standby was promoted
    #[arg(long, conflicts_with_all = ["repository", "no_wait", "wait"])]
    undo: bool,
    /// With --undo: do without the repository. The other site may then believe that promoting loses nothing
    #[arg(long, requires = "undo")]
    force: bool,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: DemoteArgs) -> Result<Report, Failure> {
    let name = &args.name;
    if args.undo {
        return undo(client, &lookup::get(client, name).await?, args.force).await;
    }
    let request =
        v1::DemoteVolumeRequest { volume: name.clone(), repository: args.repository.unwrap_or_default() };
    let job = Job::from(lookup::ask_about(client, name, Cluster::demote_volume, request).await?);
    let what = format!("backup {} in repository {}", job.backup(), job.job.repository);
    if args.wait.no_wait {
        return Ok(Report::new(
            format!("demoted {name}; job {} creates the final {what}\n", job.job.id),
            job.json(),
        ));
    }
    let job = job.wait_within(client, args.wait.deadline()).await.map_err(|failure| {
        let advice = match failure.kind {
            Kind::Unavailable => "`quoin backup jobs --all` shows when its final backup is done",
            _ => "repeat the command for another final backup, or use --undo",
        };
        failure.hint(format!("{name} stays demoted: {advice}"))
    })?;
    let text = format!("demoted {name}, and created the final {what}\nIts standby can be promoted now.\n");
    Ok(Report::new(text, job.json()))
}

async fn undo(client: &Client, volume: &Volume, force: bool) -> Result<Report, Failure> {
    let name = &volume.name;
    let v1::Demotion { repositories, withdrawn } =
        volume.demotion.clone().filter(|_| !force).unwrap_or_default();
    // A job would fail, too, but without naming the standby, and perhaps after those in other repositories.
    for repository in &repositories {
        check_not_promoted(client, volume, repository).await?;
    }
    for repository in repositories.iter().filter(|repository| !withdrawn.contains(repository)) {
        let request = v1::WithdrawDemotionRequest { volume: name.clone(), repository: repository.clone() };
        Job::from(client.ask(Cluster::withdraw_demotion, request).await?).wait(client).await?;
    }
    let volume = match repositories.is_empty() {
        true => client.ask(Cluster::undo_demotion, v1::UndoDemotionRequest { volume: name.clone() }).await?,
        false => lookup::get(client, name).await?,
    };
    if volume.demotion.is_some() || volume.standby.is_some() {
        return Err(Failure::failed(format!("meanwhile, {name} was demoted again or made a standby"))
            .hint("`quoin events` shows by whom"));
    }
    let advice =
        if force { "Back it up soon: until then, its newest backup may count as final.\n" } else { "" };
    Ok(Report::new(format!("{name} admits clients again\n{advice}"), json::Volume::from(&volume)))
}

async fn check_not_promoted(client: &Client, volume: &Volume, repository: &str) -> Result<(), Failure> {
    let listed = own_series(client, Some(repository), volume).await?;
    let news = listed.filter(|listed| !volume.dismissed_notices.contains(&summary(listed)));
    match news.and_then(|listed| last_promotion(&listed, |_| true)) {
        None => Ok(()),
        Some(promotion) => Err(Failure::failed(format!("{} stays demoted: {promotion}", volume.name))
            .hint("fail back with `quoin standby create --in-place`; if that volume is not in use, run `quoin standby dismiss` first")),
    }
}
