//! Asks the movers what a repository holds, so that a command needs neither its credentials nor its key.

use crate::client::{Client, Cluster};
use crate::command::wait::Progress;
use crate::failure::Failure;
use quoin_api::v1::{FindRepositoryRequest, ListBackupsRequest};
use quoin_backup::Series;
use quoin_mover::Listed;
use quoin_rpc::{is_unreachable, list_backups};

/// The repository's name, and what [`quoin_mover::list`] finds in it.
pub(crate) async fn list(
    client: &Client,
    repository: Option<&str>,
    series: Option<Series>,
    volume: Option<&str>,
) -> Result<(String, Vec<Listed>), Failure> {
    let name = repository.unwrap_or_default().to_owned();
    let found = client.ask(Cluster::find_repository, FindRepositoryRequest { name }).await?;
    let request = ListBackupsRequest {
        repository_id: found.id,
        series: series.map(|series| series.to_string()).unwrap_or_default(),
        volume: volume.unwrap_or_default().to_owned(),
    };
    let managers = client.managers();
    let listing = list_backups(managers.security(), &found.addresses, request);
    let reply = match Progress::spinner(client.output)
        .during("reading the list of backups".to_owned(), listing)
        .await
    {
        Err(status) if is_unreachable(&status) => {
            return Err(Failure::unavailable(status.message()).hint(
                "this machine must reach the movers' addresses; `quoin backup list --config` needs no mover",
            ));
        }
        reply => reply?,
    };
    let listed: Option<Vec<_>> = reply.series.into_iter().map(Listed::from_message).collect();
    let listed = listed.ok_or_else(|| {
        Failure::failed("cannot understand the movers' list of backups")
            .hint("use their version of Quoin, or a later one")
    })?;
    Ok((found.name, listed))
}
