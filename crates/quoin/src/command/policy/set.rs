//! `quoin policy set`.

use super::{Listed, all, terms};
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::options::policy::{SetArgs, read};
use crate::view::Report;
use quoin_api::v1::{FindRepositoryRequest, ListVolumesRequest, SetPolicyRequest};
use quoin_cluster::codec::Codec;
use quoin_cluster::rules::GROUP_MEMBERS_MAX;

pub(crate) async fn run(client: &Client, args: SetArgs) -> Result<Report, Failure> {
    let policy = read(args)?;
    let former = all(client).await?.into_iter().find(|listed| listed.policy.name == policy.name);
    let request = ListVolumesRequest { without_segments: true, ..Default::default() };
    let volumes = client.volumes(request, |volume| super::show::is_under(&policy, volume)).await?.len();
    if policy.group && volumes > GROUP_MEMBERS_MAX {
        let message =
            format!("the group would have {volumes} volumes, but at most {GROUP_MEMBERS_MAX} are allowed");
        return Err(
            Failure::failed(message).hint("give each application a policy of its own, or leave out --group")
        );
    }
    client.ask(Cluster::set_policy, SetPolicyRequest { policy: policy.to_message() }).await?;
    let (name, summary) = (&policy.name, terms::summary(&policy));
    if policy.repository.is_none() && former.as_ref().is_some_and(|former| former.policy.repository.is_some())
    {
        eprintln!("warning: policy {name} no longer makes backups, because --repository was left out");
    }
    let mut text = format!("set policy {name}: {summary}\n");
    if let Some(former) =
        former.map(|former| terms::summary(&former.policy)).filter(|former| *former != summary)
    {
        text += &format!("it was: {former}\n");
    }
    text += &match volumes {
        0 => format!("it applies to no volume yet: `quoin volume set VOLUME --policy {name}` adds one\n"),
        1 => "it applies to 1 volume\n".to_owned(),
        _ => format!("it applies to {volumes} volumes\n"),
    };
    if policy.drill_every_seconds.is_some() {
        text += &format!("for its drills, run `quoin backup drill --policy {name}` from a timer\n");
    }
    // It is set all the same, because the movers may come later.
    if let Some(name) = policy.repository.clone()
        && let Err(status) = client.ask(Cluster::find_repository, FindRepositoryRequest { name }).await
    {
        eprintln!("warning: the policy cannot make backups now: {}", Failure::from(status).message);
    }
    Ok(Report::new(text, Listed { policy, status: None }.json()))
}
