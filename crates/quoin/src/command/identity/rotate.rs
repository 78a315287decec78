//! `quoin identity rotate-ca`. The managers decide each step; this asks for one after the other.

use super::next_ca;
use crate::client::{Client, Cluster};
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::view::Report;
use quoin_api::v1::{Identities, ListIdentitiesRequest, RotateAuthorityRequest};
use quoin_diagnosis::members::short_ca;
use quoin_rpc::Refusal;
use quoin_types::hex;
use quoin_types::identity::{Principal, list_some};
use std::time::Duration;
use tokio::time::Instant;

/// After this long, a pod that has not answered is taken to be gone. If it is not, it joins again by itself.
const PODS_ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// For how long no member may have answered before the command gives up.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn run(client: &Client, force: bool) -> Result<Report, Failure> {
    let mut spinner = Progress::spinner(client.output);
    let identities = client.ask(Cluster::list_identities, ListIdentitiesRequest {}).await?;
    let managers = next_ca::managers(client).await?;
    let (mut to, successor) = match &identities.trust {
        Some(trust) if trust.authorities.len() > 1 => (trust.newest().to_vec(), None),
        _ => next_ca::provide(client, &managers).await?,
    };
    let (mut awaited, mut since) = (Vec::new(), Instant::now());
    // The last step forgets those whom it shuts out, so its reply cannot name them. It may be the only one that is left.
    let mut people = people_behind(identities, &to);
    wait_until(async || {
        // Even then, those who are there get the time to follow.
        let without_transient = since.elapsed() >= PODS_ANSWER_WITHIN;
        let request =
            RotateAuthorityRequest { to: to.clone(), force: force && without_transient, without_transient };
        let reply = match (client.ask(Cluster::rotate_authority, request.clone()).await, &successor) {
            (Ok(reply), _) => reply,
            // The leader learns from the others what they were given.
            (Err(status), Some(_))
                if Refusal::from(&status).code == "ca_not_everywhere" && since.elapsed() < PATIENCE =>
            {
                return Ok(None);
            }
            // The last step shuts out the certificate that has asked for it.
            (Err(_), Some(successor)) => successor.ask(Cluster::rotate_authority, request).await?,
            (Err(status), None) => return Err(status.into()),
        };
        let trust = reply.trust.unwrap_or_default();
        to = trust.newest().to_vec();
        if trust.authorities.len() == 1 {
            return Ok(Some(()));
        }
        people = reply.people;
        if awaited != reply.awaited {
            (awaited, since) = (reply.awaited, Instant::now());
        }
        let names = list_some(&awaited);
        if since.elapsed() >= PATIENCE {
            return Err(Failure::unavailable(format!(
                "the old CA is still in use, because these do not answer: {names}"
            ))
            .hint(
                "start them, or revoke them, and run this again; with --force, they will have to join again",
            ));
        }
        spinner.say(format!("waiting for {names}"));
        Ok(None)
    })
    .await?;
    let id = hex::encode(&to);
    let left = next_ca::with_other_keys(successor.as_ref().unwrap_or(client), &managers, &to).await?;
    let mut text = format!("the cluster's CA is now {}\n", short_ca(&id));
    text += &match list_some(&Vec::from_iter(left.iter().map(|number| format!("manager {number}")))) {
        _ if left.is_empty() => {
            "the managers have removed the old key; replace any copy that you keep of their `ca` file\n"
                .to_owned()
        }
        names => format!("the old key no longer works; remove it from `ca` if it is still there: {names}\n"),
    };
    if !people.is_empty() {
        text.push_str(&format!("these need a new token, and must log in again: {}\n", people.join(", ")));
    }
    Ok(Report::new(text, serde_json::json!({ "ca": id, "must_log_in": people, "old_key_on": left })))
}

/// The people whose certificates are not from the new CA.
fn people_behind(all: Identities, new: &[u8]) -> Vec<String> {
    let is_person = |name: &String| name.parse::<Principal>().is_ok_and(|one| one.role.is_person());
    let behind = all.members.into_iter().filter(|member| member.issuer != new);
    behind.map(|member| member.principal).filter(is_person).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Member;

    #[test]
    fn a_rotation_that_is_resumed_knows_who_must_log_in() {
        let members = [("admin/ada", 1), ("admin/bob", 2), ("gateway/g", 1)].map(|(name, ca)| Member {
            principal: name.to_owned(),
            issuer: vec![ca],
            ..Member::default()
        });
        let all = Identities { members: members.into(), ..Identities::default() };
        assert_eq!(people_behind(all, &[2]), ["admin/ada"]);
    }
}
