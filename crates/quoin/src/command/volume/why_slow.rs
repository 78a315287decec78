//! `quoin volume why-slow`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::view::{Report, json, performance};
use clap::Args;
use quoin_api::v1::{MeasureRequest, Volume};
use quoin_diagnosis::{KEPT_MAX, diagnose};
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct WhySlowArgs {
    /// The volume's name
    name: String,
    /// How far to look back, from 1s to 3h
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    last: Period,
}

pub(crate) async fn run(client: &Client, args: WhySlowArgs) -> Result<Report, Failure> {
    if !(Duration::from_secs(1)..=KEPT_MAX).contains(&args.last.0) {
        return Err(
            Failure::bad_usage("--last must be between 1s and 3h").hint("Prometheus can keep older figures")
        );
    }
    report(client, &lookup::get(client, &args.name).await?, args.last.0).await
}

/// Measures a volume, and explains the figures.
pub(crate) async fn report(client: &Client, volume: &Volume, last: Duration) -> Result<Report, Failure> {
    let last_ms = last.as_millis() as u64;
    let request = MeasureRequest { last_ms, volumes: vec![volume.id], detailed: true, ..Default::default() };
    let all = client.ask(Cluster::measure, request).await?;
    let diagnosis = diagnose(volume.id, &volume.name, volume.serving_gateway(), &all);
    Ok(Report::new(
        performance::why_slow(&diagnosis, &all),
        json::performance::why_slow(&volume.name, &diagnosis, &all),
    ))
}
