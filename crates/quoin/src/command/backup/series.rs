//! `quoin backup delete --series` and `quoin backup repair`, which concern all backups of a volume.

use super::jobs::Job;
use super::movers;
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::volume::lookup;
use crate::command::wait::NoWaitArgs;
use crate::failure::{Failure, Kind};
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::{DeleteSeriesRequest, RepairSeriesRequest, SeriesRef};
use quoin_backup::Series;
use quoin_mover::Listed;

const LIST_HINT: &str = "`quoin backup list` shows the series";

#[derive(Debug, Args)]
pub(crate) struct RepairArgs {
    /// The volume, which may be deleted
    #[arg(required_unless_present = "series", conflicts_with = "series")]
    volume: Option<String>,
    /// The series
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(super) async fn repair(client: &Client, args: &RepairArgs) -> Result<Report, Failure> {
    let repository = args.repository.as_deref();
    let series = match args.series {
        Some(series) => find(client, repository, series).await?.0,
        None => named(client, repository, args.volume.as_deref().unwrap_or_default()).await?,
    };
    let job =
        Job::from(client.ask(Cluster::repair_series, RepairSeriesRequest { series: Some(series) }).await?);
    let what = format!("{} in repository {}", job.object(), job.job.repository);
    if args.wait.no_wait {
        return Ok(Report::new(format!("job {} repairs {what}\n", job.job.id), job.json()));
    }
    let text = format!(
        "repaired {what}\nSee `quoin backup list`: if the list was lost, deleted backups may have come back.\n"
    );
    Ok(Report::new(text, job.wait_within(client, args.wait.deadline()).await?.json()))
}

pub(super) async fn delete(
    client: &Client,
    repository: Option<&str>,
    series: Series,
    yes: bool,
    wait: &NoWaitArgs,
) -> Result<Report, Failure> {
    let (series, listed) = find(client, repository, series).await?;
    if !yes {
        insist(&consequences(&series.volume, &listed), "Delete them?").await?;
    }
    let job =
        Job::from(client.ask(Cluster::delete_series, DeleteSeriesRequest { series: Some(series) }).await?);
    let what = format!("{} from repository {}", job.object(), job.job.repository);
    if wait.no_wait {
        return Ok(Report::new(format!("job {} deletes {what}\n", job.job.id), job.json()));
    }
    let mut text = format!("deleted {what}\n");
    if !listed.pins.is_empty() {
        text += "Pinned backups stay readable, and keep their space. Repeat this when their pins are gone.\n";
    }
    Ok(Report::new(text, job.wait_within(client, wait.deadline()).await?.json()))
}

fn consequences(volume: &str, listed: &Listed) -> String {
    let all = || listed.backups.iter().chain(&listed.unconfirmed);
    let unread = match listed.damage {
        Some(_) => {
            "Part of the series cannot be read, so there may be more, and newer ones. They are deleted too.\n"
        }
        None => "",
    };
    let last = all().map(|backup| backup.about.created_unix_ms).max().and_then(words::time);
    format!(
        "This deletes {} of volume {volume}{}.\n{unread}If another cluster has made them, it must never run again.\n",
        words::count(all().count(), "backup", "backups"),
        last.map(|time| format!(", the last from {time}")).unwrap_or_default(),
    )
}

/// The series of the volume with this name, or else of the only one that had it.
async fn named(client: &Client, repository: Option<&str>, name: &str) -> Result<SeriesRef, Failure> {
    let (cluster_id, volume_id) = match lookup::get(client, name).await {
        Ok(volume) => (volume.cluster_id, volume.id),
        Err(gone) if gone.kind == Kind::NotFound => {
            match movers::list(client, repository, None, Some(name)).await.map(|(_, all)| all).as_deref() {
                Ok([only]) => (only.series.cluster.0.to_vec(), only.series.volume.0),
                Ok([_, _, ..]) => {
                    return Err(gone.hint(format!("name a deleted one with --series; {LIST_HINT}")));
                }
                _ => return Err(gone),
            }
        }
        Err(failure) => return Err(failure),
    };
    Ok(SeriesRef {
        repository: repository.unwrap_or_default().to_owned(),
        cluster_id,
        volume_id,
        volume: name.to_owned(),
    })
}

/// What the repository has of a series, and how the managers know it.
async fn find(
    client: &Client,
    repository: Option<&str>,
    series: Series,
) -> Result<(SeriesRef, Listed), Failure> {
    // A series that is asked for by its id is listed even if it does not exist.
    let (repository, all) = movers::list(client, repository, None, None).await?;
    let listed = all.into_iter().find(|listed| listed.series == series).ok_or_else(|| {
        Failure::not_found(format!("repository {repository} has no series {series}")).hint(LIST_HINT)
    })?;
    let volume =
        listed.backups.last().map_or_else(|| series.to_string(), |last| last.about.volume.name.clone());
    let named =
        SeriesRef { repository, cluster_id: series.cluster.0.to_vec(), volume_id: series.volume.0, volume };
    Ok((named, listed))
}

#[cfg(test)]
mod tests {
    use super::super::lookup::tests::{SERIES, backups};
    use super::*;

    #[test]
    fn the_question_includes_unconfirmed_and_unreadable_backups() {
        let listed = Listed {
            series: SERIES,
            backups: backups(&[("db", 10)]),
            unconfirmed: backups(&[("db", 20)]),
            damage: Some("a head is damaged".to_owned()),
            pins: Vec::new(),
            stray_pin: None,
            notices: Vec::new(),
        };
        let text = consequences("db", &listed);
        assert!(text.contains("2 backups") && text.contains("there may be more"), "{text}");
    }
}
