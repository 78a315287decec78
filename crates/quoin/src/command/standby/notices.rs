//! The notices that a volume's standbys were promoted, and `quoin standby dismiss`.

use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{DismissNoticesRequest, Volume};
use quoin_backup::Series;
use quoin_mover::Listed;
use quoin_restore::listing::last_promotion;
use serde_json::json;

#[derive(Debug, Args)]
pub(crate) struct DismissArgs {
    /// The volume whose standby was promoted
    volume: String,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
}

/// What a repository holds of a volume's own series, if anything.
pub(crate) async fn own_series(
    client: &Client,
    repository: Option<&str>,
    volume: &Volume,
) -> Result<Option<Listed>, Failure> {
    let own = Series::from_ids(&volume.cluster_id, volume.id);
    let (_, listed) = movers::list(client, repository, own, None).await?;
    Ok(listed.into_iter().find(|one| Some(one.series) == own))
}

pub(crate) fn summary(listed: &Listed) -> u64 {
    quoin_mover::summary(listed.notices.iter().map(|(id, _)| *id))
}

/// Dismisses the notices in a series, and returns the last of them in words.
async fn dismiss_in(
    client: &Client,
    volume: &Volume,
    listed: Option<&Listed>,
) -> Result<Option<String>, Failure> {
    let Some(listed) = listed.filter(|one| !one.notices.is_empty()) else { return Ok(None) };
    let request = DismissNoticesRequest { volume: volume.name.clone(), notices: summary(listed) };
    client.ask(Cluster::dismiss_notices, request).await?;
    Ok(last_promotion(listed, |_| true))
}

/// B10: dismisses the notices about the volumes that this one has replaced in its cluster.
pub(super) async fn dismiss_inherited(
    client: &Client,
    repository: Option<&str>,
    volume: &Volume,
) -> Result<Option<String>, Failure> {
    let mut last = None;
    for ancestor in volume.ancestors.iter().filter(|one| one.volume == volume.name) {
        let series = ancestor.series.parse::<Series>().ok();
        if series.is_some_and(|series| volume.cluster_id == series.cluster.0) {
            let (_, listed) = movers::list(client, repository, series, None).await?;
            last = last.or(dismiss_in(client, volume, listed.first()).await?);
        }
    }
    Ok(last)
}

pub(super) async fn dismiss(client: &Client, args: &DismissArgs) -> Result<Report, Failure> {
    let volume = lookup::get(client, &args.volume).await?;
    let listed = own_series(client, args.repository.as_deref(), &volume).await?;
    let inherited = dismiss_inherited(client, args.repository.as_deref(), &volume).await?;
    let Some(last) = dismiss_in(client, &volume, listed.as_ref()).await?.or(inherited) else {
        return Err(Failure::not_found(format!("no standby of {} was promoted", volume.name))
            .hint("if it is backed up to several repositories, name the right one with --repository"));
    };
    let text = format!("dismissed the notice that {last}\nThe two volumes are independent of each other.\n");
    Ok(Report::new(text, json!({ "volume": volume.name, "dismissed": last })))
}
