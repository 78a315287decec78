//! The load and the space of the whole cluster over the last hours.

use super::Visit;
use crate::view::{Chart, Link, Part, Section, Series};
use quoin_api::measured::per_second;
use quoin_api::v1::{ClusterSpace, Load, Usage, UsageSample};
use quoin_diagnosis::words::latency;

/// The times that the charts can cover, in minutes.
const PERIODS: [(&str, &str, u64); 3] = [("20m", "20 min", 20), ("", "3 h", 180), ("24h", "24 h", 1440)];

type Draw = fn(&Usage) -> Chart;

pub(super) async fn of_all(visit: &Visit<'_>) -> Section {
    const CHARTS: &[Draw] = &[requests, latencies, throughput, space];
    section(visit, "Load and space", "./", CHARTS)
        .await
        .note("Of the whole cluster, as far back as the managers have figures.")
}

pub(super) async fn of_space(visit: &Visit<'_>) -> Section {
    const CHARTS: &[Draw] = &[space];
    section(visit, "Over time", "space", CHARTS).await
}

async fn section(visit: &Visit<'_>, title: &'static str, screen: &str, charts: &[Draw]) -> Section {
    let (chosen, _, minutes) =
        PERIODS.into_iter().find(|period| period.0 == visit.params.text("last")).unwrap_or(PERIODS[1]);
    let known = visit.source.usage(minutes * 60_000).await;
    let part = match known.fresh() {
        None => Part::empty("No manager has sent these figures."),
        Some(usage) if usage.samples.is_empty() => Part::empty("There are no figures yet."),
        Some(usage) => {
            let is_gap: Vec<bool> = usage.samples.iter().map(|step| step.length_ms == 0).collect();
            Part::Charts(charts.iter().map(|draw| draw(usage).with_gaps(&is_gap)).collect())
        }
    };
    let periods = PERIODS.map(|(key, text, _)| {
        Link::new(text, visit.params.link(screen, &[], ("last", key))).current_if(key == chosen)
    });
    Section::new(title, [part]).links(periods)
}

fn steps_ms(usage: &Usage) -> Vec<u64> {
    vec![usage.step_ms; usage.samples.len()]
}

fn series(
    usage: &Usage,
    colour: &'static str,
    label: &str,
    value: impl Fn(&UsageSample) -> Option<u64>,
) -> Series {
    Series { colour, label: label.to_owned(), values: usage.samples.iter().map(value).collect() }
}

fn rate(usage: &Usage, colour: &'static str, label: &str, amount: fn(Load) -> u64) -> Series {
    series(usage, colour, label, |step| Some(per_second(amount(step.load?), step.length_ms)))
}

fn requests(usage: &Usage) -> Chart {
    let all = [
        rate(usage, "read", "reads", |load| load.reads),
        rate(usage, "write", "writes", |load| load.writes),
        rate(usage, "flush", "flushes", |load| load.flushes),
    ];
    Chart::new("Requests per second", &steps_ms(usage), &all, |count| count.to_string())
}

fn throughput(usage: &Usage) -> Chart {
    let all = [
        rate(usage, "read", "read", |load| load.read_bytes),
        rate(usage, "write", "written", |load| load.write_bytes),
    ];
    Chart::of_bytes("Bytes per second", &steps_ms(usage), &all)
}

fn latencies(usage: &Usage) -> Chart {
    let mean = series(usage, "other", "answered requests", |step| step.load?.mean_us());
    Chart::new("Mean latency", &steps_ms(usage), &[mean], latency)
}

fn space(usage: &Usage) -> Chart {
    let names = ClusterSpace::default().parts().map(|(name, _)| name);
    let part = |at: usize| series(usage, names[at], names[at], |step| Some(step.space?.parts()[at].1));
    let all: Vec<Series> = (0..names.len()).map(part).collect();
    Chart::of_bytes("Disk space", &steps_ms(usage), &all)
}
