//! `quoin policy run`.

use super::get;
use crate::client::{Client, Cluster};
use crate::command::wait::{NoWaitArgs, Progress, wait_until};
use crate::failure::{Failure, Kind};
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::{GetPolicyRunRequest, PolicyRunStatus, RunPolicyRequest};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// For how long a wait continues while no manager answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The policy's name
    name: String,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, RunArgs { name, wait }: RunArgs) -> Result<Report, Failure> {
    let repository = get(client, &name).await?.policy.repository;
    let run = client.ask(Cluster::run_policy, RunPolicyRequest { name: name.clone() }).await?;
    let request = GetPolicyRunRequest { name: name.clone(), run: Some(run) };
    let first = client.ask(Cluster::get_policy_run, request.clone()).await?;
    // Whoever is about to tear a cluster down must not take this for a backup.
    if first.volumes == 0 {
        return Err(Failure::failed(format!("policy {name} applies to no volume"))
            .hint(format!("`quoin volume set VOLUME --policy {name}` adds one")));
    }
    let json = |volumes: u64| json!({ "policy": name, "repository": repository, "volumes": volumes, "done": !wait.no_wait });
    if wait.no_wait {
        return Ok(Report::new(
            format!("policy {name} runs for {}\n", count(first.volumes)),
            json(first.volumes),
        ));
    }
    let late = || {
        Failure::unavailable(format!("the run of policy {name} is not done yet"))
            .hint("it continues: see `quoin backup jobs` and `quoin status`")
    };
    let last = wait.deadline().limit(until_over(client, &request), late).await?;
    if last.failed > 0 {
        let lines: String =
            last.first_failed.iter().map(|one| format!("\n  {}: {}", one.name, one.detail)).collect();
        return Err(Failure::failed(format!(
            "policy {name} has failed for {} of {}{lines}",
            last.failed,
            count(last.volumes)
        ))
        .hint("mend that, and run it again"));
    }
    // A deleted claim stops counting when it has its last backup.
    let volumes = first.volumes.max(last.volumes);
    let text = match &repository {
        Some(repository) => {
            format!("policy {name} has backed up {} to repository {repository}\n", count(volumes))
        }
        None => format!("policy {name} has taken a snapshot of {}\n", count(volumes)),
    };
    Ok(Report::new(text, json(volumes)))
}

fn count(volumes: u64) -> String {
    words::count(volumes as usize, "volume", "volumes")
}

/// Waits until each volume is done or has failed.
async fn until_over(client: &Client, request: &GetPolicyRunRequest) -> Result<PolicyRunStatus, Failure> {
    let mut bar = Progress::new(client.output, "{bar:30} {pos} of {len} volumes, {elapsed}");
    let (mut answered_at, mut last_warning) = (Instant::now(), String::new());
    wait_until(async || {
        let status = match client.ask(Cluster::get_policy_run, request.clone()).await.map_err(Failure::from) {
            Err(failure) if failure.kind == Kind::Unavailable && answered_at.elapsed() < SILENCE_MAX => {
                return Ok(None);
            }
            answer => answer?,
        };
        answered_at = Instant::now();
        if status.done + status.failed >= status.volumes {
            return Ok(Some(status));
        }
        if !status.waits_for.is_empty() && status.waits_for != last_warning && !client.is_json() {
            eprintln!("warning: {}; the run waits", status.waits_for);
            last_warning = status.waits_for;
        }
        bar.show(status.done, status.volumes, String::new());
        Ok(None)
    })
    .await
}
