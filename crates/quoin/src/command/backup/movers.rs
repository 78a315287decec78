//! Asks the movers what a repository holds, so that a command needs neither its credentials nor its key.

use crate::client::{Client, Cluster};
use crate::command::wait::Progress;
use crate::failure::Failure;
use quoin_api::v1::{FindRepositoryRequest, ListBackupsReply, ListBackupsRequest};
use quoin_backup::Series;
use quoin_mover::Listed;
use quoin_rpc::{Refusal, is_unreachable, mover_client};
use tonic::{Response, Status};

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
    let mut troubles = Vec::new();
    for address in &found.addresses {
        let spinner = Progress::spinner(client.output);
        match spinner.during("reading the list of backups".to_owned(), ask(address, request.clone())).await {
            Err(status) if is_unreachable(&status) => {
                troubles.push(format!("{address}: {}", Refusal::from(&status).message));
            }
            reply => {
                let listed: Option<Vec<_>> = reply?.series.into_iter().map(Listed::from_message).collect();
                let listed = listed.ok_or_else(|| {
                    Failure::failed(format!("cannot understand the mover at {address}"))
                        .hint("use its version of Quoin, or a later one")
                })?;
                return Ok((found.name, listed));
            }
        }
    }
    Err(Failure::unavailable(format!("no mover could list the backups ({})", troubles.join("; ")))
        .hint("this machine must reach the movers' addresses; `quoin backup list --config` needs no mover"))
}

async fn ask(address: &str, request: ListBackupsRequest) -> Result<ListBackupsReply, Status> {
    let mut mover = mover_client(address).ok_or_else(|| Status::unavailable("that is not an address"))?;
    mover.list_backups(request).await.map(Response::into_inner)
}
