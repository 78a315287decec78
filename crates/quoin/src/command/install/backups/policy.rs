//! The policy that backs up all volumes every night.

use crate::client::{Client, Cluster};
use crate::command::install::host::Host;
use crate::command::install::membership;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use quoin_api::v1::{ListPoliciesRequest, SetPolicyRequest};
use quoin_cluster::codec::Codec;
use quoin_cluster::policy::{DAY_SECONDS, Policy, terms};
use tonic::Code;

const NAME: &str = "nightly";
const KEEP: &str = "daily=14,monthly=12";
/// In this machine's time zone. Summer time skips the next hour.
const AT: &str = "01:30";

#[derive(Default)]
pub(super) struct Schedule {
    /// The policy that backs up to the repository, if any does.
    pub(super) policy: Option<String>,
    /// Lines for the report.
    pub(super) text: String,
}

/// Creates it, unless some policy uses the repository already.
pub(super) async fn ensure(host: &Host, repository: &str, args: &ClientArgs) -> Result<Schedule, Failure> {
    // Other machines may only have the rights of a gateway, unless root has logged in.
    let client =
        if membership::authorities()?.is_empty() { Client::new(args)? } else { membership::as_admin(host)? };
    let listed = host.ask(&client, Cluster::list_policies, ListPoliciesRequest {}).await??.policies;
    let all: Vec<Policy> =
        listed.into_iter().filter_map(|one| Codec::from_message(one.policy).ok()).collect();
    if let Some(policy) = all.iter().find(|policy| policy.repository.as_deref() == Some(repository)) {
        return Ok(in_force(policy));
    }
    let is_taken = all.iter().any(|policy| policy.name == NAME);
    let policy = Policy {
        name: if is_taken {
            format!("{NAME}-{}", repository.replace(['.', '_'], "-"))
        } else {
            NAME.to_owned()
        },
        every_seconds: DAY_SECONDS,
        at_seconds: Some(at_night()?),
        keep: terms::read_keep(&Vec::from_iter(KEEP.split(',').map(str::to_owned)))
            .expect("the rules are valid"),
        prefix: Some(String::new()),
        repository: Some(repository.to_owned()),
        ..Policy::default()
    };
    let name = &policy.name;
    let by_hand = |why: &str| {
        let at = terms::at(&policy).unwrap_or_default();
        let command = format!(
            "quoin policy set NAME --every 1d --at {at} --keep {KEEP} --prefix '' --repository {repository}"
        );
        Failure::failed(format!("the mover works, but no policy makes backups yet: {why}")).hint(format!(
            "on a manager's machine, run `{command}`; then repeat this command, or add --no-policy"
        ))
    };
    if all.iter().any(|other| other.name == *name) {
        return Err(by_hand(&format!("the name {name} is taken")));
    }
    if host.step(format!("create policy {name}")) {
        match host.ask(&client, Cluster::set_policy, SetPolicyRequest { policy: policy.to_message() }).await?
        {
            Err(status) if status.code() == Code::PermissionDenied => {
                return Err(by_hand("this machine may not create one"));
            }
            answer => answer?,
        };
    }
    Ok(in_force(&policy))
}

fn in_force(policy: &Policy) -> Schedule {
    let name = &policy.name;
    let text = format!(
        "Policy {name}: {}.\n`quoin policy run {name}` makes its backups now, and `quoin policy set {name}` changes it.\n",
        terms::summary(policy)
    );
    Schedule { policy: Some(name.clone()), text }
}

/// The seconds after midnight in UTC.
fn at_night() -> Result<u64, Failure> {
    let printed = crate::command::install::output_of("date", &["--date", AT, "+%s"])?;
    let seconds: u64 =
        printed.trim().parse().map_err(|_| Failure::failed("cannot understand the output of `date`"))?;
    Ok(seconds % DAY_SECONDS)
}
