//! The metrics about requests and their stages. They are only put into words when somebody fetches them.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use quoin_api::v1::{Measured, RequestKind, Requests, Stage};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// The requests of all volumes together, and of single ones by their names.
#[derive(Clone, Default, Debug)]
pub(super) struct Totals {
    pub(super) all: Measured,
    pub(super) volumes: Vec<(String, Measured)>,
}

/// The totals of the last heartbeat.
#[derive(Clone, Default, Debug)]
pub(super) struct StageMetrics(Arc<Mutex<Totals>>);

/// Some requests, with the labels that select them.
type Series<'a> = (Vec<(&'static str, &'a str)>, Requests);

impl StageMetrics {
    pub(super) fn set(&self, totals: Totals) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = totals;
    }
}

impl Collector for StageMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Totals { all, volumes } = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let by_kind = RequestKind::ALL.map(|kind| (vec![("kind", kind.name())], all.of(kind)));
        encode(&mut encoder, "", &by_kind)?;
        let mut by_volume = Vec::new();
        for (name, totals) in &volumes {
            let series =
                |kind: RequestKind| (vec![("volume", name.as_str()), ("kind", kind.name())], totals.of(kind));
            by_volume.extend(RequestKind::ALL.map(series));
        }
        if by_volume.is_empty() { Ok(()) } else { encode(&mut encoder, "volume_", &by_volume) }
    }
}

fn encode(encoder: &mut DescriptorEncoder<'_>, prefix: &str, all: &[Series<'_>]) -> fmt::Result {
    type Figure = fn(&Requests) -> u64;
    let counts: [(&str, &str, Figure); 2] = [
        ("requests", "Requests answered", |requests| requests.count),
        ("request_bytes", "Bytes that they covered", |requests| requests.bytes),
    ];
    for (name, help, figure) in counts {
        let name = format!("{prefix}{name}");
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
        for (labels, requests) in all {
            ConstCounter::new(figure(requests)).encode(family.encode_family(labels)?)?;
        }
    }
    let (name, help) = (format!("{prefix}stage_seconds"), "Time that they spent in each stage");
    let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
    for (labels, requests) in all {
        for stage in Stage::ALL {
            let labels = [&labels[..], &[("stage", stage.name())]].concat();
            ConstCounter::new(requests.us_in(stage) as f64 / 1e6).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}
