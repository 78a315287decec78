//! `quoin policy set`.

use super::show::is_under;
use super::{Listed, all, losses, terms};
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::options::policy::{Setting, Terms};
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{FindRepositoryRequest, SetPolicyRequest};
use quoin_cluster::codec::Codec;
use quoin_cluster::policy::Policy;
use quoin_cluster::rules::GROUP_MEMBERS_MAX;

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    terms: Terms,
    /// Remove these settings; the others keep their values unless you give new ones
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    unset: Vec<Setting>,
    /// Do not ask before a change that deletes snapshots or backups, or leaves volumes without them
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(client: &Client, SetArgs { terms, unset, yes }: SetArgs) -> Result<Report, Failure> {
    if unset.iter().any(|setting| terms.has(*setting)) {
        return Err(Failure::bad_usage("a setting is both given and named in --unset"));
    }
    let former =
        all(client).await?.into_iter().map(|listed| listed.policy).find(|one| one.name == terms.name);
    let without = |mut policy: Policy| {
        unset.iter().for_each(|setting| setting.remove_from(&mut policy));
        policy
    };
    let policy = terms.over(former.clone().map(without))?;
    let all_volumes = lookup::without_segments(client).await?;
    let volumes = all_volumes.iter().filter(|volume| is_under(&policy, volume)).count();
    if policy.group && volumes > GROUP_MEMBERS_MAX {
        let message =
            format!("the group would have {volumes} volumes, but at most {GROUP_MEMBERS_MAX} are allowed");
        return Err(
            Failure::failed(message).hint("give each application a policy of its own, or make it no group")
        );
    }
    // The managers' refusal of an invalid policy is better than a question about it.
    if !yes && policy.check().is_ok() {
        let losses = losses::of(client, former.as_ref(), &policy, &all_volumes).await;
        if !losses.is_empty() {
            let lines: String =
                losses.iter().map(|loss| format!("policy {} {loss}\n", policy.name)).collect();
            insist(&lines, "Set it all the same?").await?;
        }
    }
    client.ask(Cluster::set_policy, SetPolicyRequest { policy: policy.to_message() }).await?;
    let (name, summary) = (&policy.name, terms::summary(&policy));
    let mut text = format!("set policy {name}: {summary}\n");
    if let Some(former) = former.map(|former| terms::summary(&former)).filter(|former| *former != summary) {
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
