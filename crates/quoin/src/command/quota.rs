//! `quoin quota`.

use super::answer;
use crate::client::Cluster;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::{Report, table};
use clap::{Args, Subcommand};
use quoin_api::v1::{GetQuotasRequest, Quota, Quotas, SetOvercommitRequest, SetQuotaRequest};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the quotas and the overcommit limit
    List,
    /// Limit the total size of volumes with a name prefix
    Set(SetArgs),
    /// Remove the quota of a name prefix
    Remove(RemoveArgs),
    /// Limit the total size of all volumes, including their copies, relative to the disks' capacity
    Overcommit(OvercommitArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// The name prefix, such as `team/`, or "" for all volumes
    prefix: String,
    /// The limit, for example 10TiB
    size: Size,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The name prefix
    prefix: String,
}

#[derive(Debug, Args)]
pub(crate) struct OvercommitArgs {
    /// A percentage of the total capacity, such as 200%, or `none` for no limit
    #[arg(value_parser = percent)]
    limit: Limit,
}

/// A limit in percent, if there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Limit(Option<u32>);

fn percent(text: &str) -> Result<Limit, String> {
    if text == "none" {
        return Ok(Limit(None));
    }
    let number = text.strip_suffix('%').unwrap_or(text).trim_end().parse();
    number.map(|percent| Limit(Some(percent))).map_err(|_| "give a number such as 200%, or none".to_owned())
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| {
        let set =
            async |prefix, bytes| client.ask(Cluster::set_quota, SetQuotaRequest { prefix, bytes }).await;
        let quotas = match args.command {
            Command::List => client.ask(Cluster::get_quotas, GetQuotasRequest {}).await?,
            Command::Set(SetArgs { prefix, size: Size(bytes) }) => set(prefix, Some(bytes)).await?,
            Command::Remove(RemoveArgs { prefix }) => set(prefix, None).await?,
            Command::Overcommit(OvercommitArgs { limit: Limit(percent) }) => {
                client.ask(Cluster::set_overcommit, SetOvercommitRequest { percent }).await?
            }
        };
        Ok(Report::new(render(&quotas), json(&quotas)))
    })
}

fn render(quotas: &Quotas) -> String {
    let row = |quota: &Quota| {
        let name = if quota.prefix.is_empty() { "(all)" } else { &quota.prefix };
        vec![name.to_owned(), Size(quota.used_bytes).to_string(), Size(quota.limit_bytes).to_string()]
    };
    let rows = quotas.quotas.iter().map(row).collect();
    let limit =
        quotas.overcommit_percent.map_or("no limit".to_owned(), |percent| format!("limit {percent} %"));
    let line = |place: &str, provisioned: u64, capacity: u64| {
        let share = provisioned.saturating_mul(100) / capacity.max(1);
        let (provisioned, capacity) = (Size(provisioned), Size(capacity));
        format!("provisioned{place}, including copies: {provisioned} of {capacity} ({share} %, {limit})\n")
    };
    let lines: String = match quotas.pools.as_slice() {
        [] | [_] => line("", quotas.provisioned_bytes, quotas.capacity_bytes),
        pools => pools
            .iter()
            .map(|pool| line(&format!(" in pool {}", pool.name), pool.provisioned_bytes, pool.capacity_bytes))
            .collect(),
    };
    let table = table::table(&["PREFIX", "PROVISIONED", "QUOTA"], rows, 0, "there are no quotas");
    format!("{table}\n{lines}")
}

fn json(quotas: &Quotas) -> serde_json::Value {
    let quota = |quota: &Quota| {
        serde_json::json!({
            "prefix": quota.prefix,
            "limit_bytes": quota.limit_bytes,
            "used_bytes": quota.used_bytes,
        })
    };
    serde_json::json!({
        "quotas": quotas.quotas.iter().map(quota).collect::<Vec<_>>(),
        "overcommit_percent": quotas.overcommit_percent,
        "provisioned_bytes": quotas.provisioned_bytes,
        "capacity_bytes": quotas.capacity_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_percentage_or_none() {
        assert_eq!(percent("250%"), Ok(Limit(Some(250))));
        assert_eq!(percent("80"), Ok(Limit(Some(80))));
        assert_eq!(percent("none"), Ok(Limit(None)));
        assert!(percent("lots").is_err() && percent("-5%").is_err());
    }
}
