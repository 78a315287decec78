//! `quoin volume limit`, and the flags that it shares with `quoin volume create`.

use super::{applied, lookup};
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::rate::Rate;
use crate::view::{Report, json};
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_cluster::commands::changed_limits;
use quoin_types::{IoLimits, IoLimitsChange};

#[derive(Debug, Args)]
pub(crate) struct LimitFlags {
    /// The most requests per second, at least 100; 0 for no limit
    #[arg(long, value_name = "N")]
    pub(crate) iops: Option<u32>,
    /// The most bytes per second, read and written together, at least 1MiB; 0 for no limit
    #[arg(long, value_name = "RATE")]
    bandwidth: Option<Rate>,
    /// For how long an unused allowance is saved up, from 10ms to 60s; at first 1s
    #[arg(long, value_name = "DURATION")]
    burst: Option<Period>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(["iops", "bandwidth", "burst", "none"]))]
pub(crate) struct LimitArgs {
    /// The volume's name
    name: String,
    #[command(flatten)]
    limits: LimitFlags,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["iops", "bandwidth", "burst"])]
    none: bool,
}

impl LimitFlags {
    fn change(&self) -> IoLimitsChange {
        IoLimitsChange {
            iops: self.iops,
            bytes_per_second: self.bandwidth.map(|rate| rate.0),
            burst_ms: self.burst.map(Period::saturating_ms),
        }
    }

    pub(super) fn for_new_volume(&self) -> Result<Option<v1::IoLimits>, Failure> {
        let limits = changed_limits(IoLimits::default(), self.change())
            .map_err(|refusal| Failure::bad_usage(refusal.to_string()).hint(refusal.hint()))?;
        Ok(v1::IoLimits::of(limits))
    }
}

pub(crate) async fn run(client: &Client, args: LimitArgs) -> Result<Report, Failure> {
    let none = IoLimitsChange { iops: Some(0), bytes_per_second: Some(0), burst_ms: None };
    let request = v1::LimitVolumeRequest {
        volume: Some(lookup::get(client, &args.name).await?.reference()),
        change: Some(if args.none { none } else { args.limits.change() }.into()),
    };
    let volume = client.ask(Cluster::limit_volume, request).await?;
    applied::check(client, &volume, "limits").await?;
    let text = match volume.io_limits() {
        limits if limits.any() => format!("limited {} to {limits}\n", volume.name),
        _ => format!("{} has no limits\n", volume.name),
    };
    Ok(Report::new(text, json::Volume::from(&volume)))
}
