//! Gives every manager a new CA for `quoin identity rotate-ca`, and sees that they remove the old one.

use crate::client::{Client, Cluster};
use crate::command::wait::wait_until;
use crate::failure::Failure;
use crate::identity::Identity;
use quoin_api::v1::{HandAuthorityReply, HandAuthorityRequest, ListManagersRequest, Manager, ManagerRole};
use quoin_identity::Authority;
use quoin_rpc::Refusal;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn managers(client: &Client) -> Result<Vec<Manager>, Failure> {
    let mut all = client.ask(Cluster::list_managers, ListManagersRequest::default()).await?.managers;
    all.retain(|manager| manager.role() != ManagerRole::Waiting);
    Ok(all)
}

async fn ask(client: &Client, manager: &Manager, file: &str) -> Result<HandAuthorityReply, Status> {
    let mut only = client.managers().only(&manager.address)?;
    let answer =
        tokio::time::timeout(ANSWER_WITHIN, only.hand_authority(HandAuthorityRequest { file: file.into() }));
    Ok(answer.await.map_err(|_| Status::unavailable("it does not answer"))??.into_inner())
}

/// Returns the id of the next CA, which is empty if the managers are too old to say. If nobody has given them one, it
/// is made here, and comes with a client that it has certified.
pub(super) async fn provide(client: &Client, all: &[Manager]) -> Result<(Vec<u8>, Option<Client>), Failure> {
    // For a CA that they already have, it is enough to reach one of them.
    match client.ask(Cluster::hand_authority, HandAuthorityRequest::default()).await {
        Ok(reply) if reply.prepared.is_empty() => {}
        Err(status) if status.code() == Code::Unimplemented => return Ok((Vec::new(), None)),
        answer => return Ok((answer?.prepared, None)),
    }
    // Nothing begins unless all of them answer.
    for manager in all {
        let reply = ask(client, manager, "").await.map_err(|status| refused(manager, &status))?;
        if !reply.prepared.is_empty() {
            return Ok((reply.prepared, None));
        }
    }
    let file = Authority::generate()?;
    for manager in all {
        ask(client, manager, &file).await.map_err(|status| refused(manager, &status))?;
    }
    let next = [Authority::from_pem(file.as_bytes())?];
    let successor =
        Client::with(client.managers().addresses(), Some(Identity::owning(&next)?), client.output)?;
    successor.insist_on_tls()?;
    Ok((next[0].id().to_vec(), Some(successor)))
}

fn refused(manager: &Manager, status: &Status) -> Failure {
    let Refusal { message, hint, .. } = Refusal::from(status);
    let message = format!("cannot give a new CA to manager {} at {}: {message}", manager.id, manager.address);
    match hint.is_empty() {
        true => Failure::unavailable(message)
            .hint("all managers must run, in this version; start, upgrade or remove it, and run this again"),
        false => Failure::failed(message).hint(hint),
    }
}

/// The numbers of the managers that are not known to have only this CA, after they have had the time to remove others.
pub(super) async fn with_other_keys(
    client: &Client,
    all: &[Manager],
    id: &[u8],
) -> Result<Vec<u64>, Failure> {
    let (start, mut left) = (Instant::now(), Vec::new());
    for manager in all {
        let is_alone = wait_until(async || {
            Ok(match ask(client, manager, "").await {
                Ok(reply) if reply.trusted == [id] => Some(reply.held == [id]),
                Err(status) if status.code() == Code::Unimplemented => Some(false),
                _ => (start.elapsed() >= ANSWER_WITHIN).then_some(false),
            })
        });
        left.extend((!is_alone.await?).then_some(manager.id));
    }
    Ok(left)
}
