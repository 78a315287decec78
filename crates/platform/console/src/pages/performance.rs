//! Rates, latencies and the diagnosis. Stale measurements are not shown at all.

use super::{FEW_ROWS, Visit, roughly, to};
use crate::source::Question;
use crate::view::{Cell, Chart, Link, Part, Prose, Section, Series, Table};
use quoin_api::measured::{per_second, sum};
use quoin_api::v1::{CopyTimes, Measured, Measurements, RequestKind, Stage, Volume, VolumeFigures};
use quoin_diagnosis::states::Mood;
use quoin_diagnosis::words::{
    bandwidth, largest_stage, latency, latency_if_known, list, percent, rate, request, volume_name,
};
use quoin_diagnosis::{Cause, diagnose};
use std::time::Duration;

/// The times that a volume's screen can cover.
const PERIODS: [(&str, &str, u64); 5] = [
    ("10s", "10 s", 10),
    ("", "1 min", 60),
    ("10m", "10 min", 600),
    ("1h", "1 h", 3600),
    ("3h", "3 h", 10_800),
];
const REQUESTS_MAX: usize = 5;

pub(super) fn not_measured() -> Part {
    Part::empty("There are no current measurements.")
}

pub(super) fn rate_and_latency(figures: Option<&VolumeFigures>) -> [Cell; 2] {
    let Some((figures, recent)) = figures.and_then(|figures| Some((figures, figures.recent.as_ref()?)))
    else {
        return [Cell::faint("unknown"), Cell::faint("unknown")];
    };
    let io = recent.io();
    let latency = match io.mean_us() {
        None if !figures.unanswered.is_empty() => Cell::new("no answer"),
        _ if figures.failed() > 0 => Cell::state((Mood::Bad, "requests fail")),
        mean => Cell::new(latency_if_known(mean)),
    };
    [Cell::new(rate(io.count, recent.length_ms)), latency]
}

/// Names the members whose figures are missing.
pub(super) fn silent(all: &Measurements) -> Option<Part> {
    (!all.silent.is_empty()).then(|| {
        Part::Text(Prose::new(Mood::Watch, format!("There are no figures from {}.", list(&all.silent))))
    })
}

pub(super) fn slowest_volumes(all: Option<&Measurements>) -> Vec<Part> {
    let Some(all) = all else { return vec![not_measured()] };
    let is_active = |figures: &&VolumeFigures| {
        figures.oldest_ms() > 0
            || figures.failed() > 0
            || figures.recent.as_ref().is_some_and(|recent| recent.io().count > 0)
    };
    let rows = all.volumes.iter().filter(is_active).map(|figures| {
        let [rate, latency] = rate_and_latency(Some(figures));
        vec![
            Cell::new(volume_name(all, figures.volume))
                .to(to("volume", figures.volume))
                .note(&figures.gateway),
            rate,
            latency,
            Cell::new(largest_stage(figures)),
        ]
    });
    let table = Table::new(&["Volume", "#Requests/s", "#Latency", "#Largest stage"], rows);
    let table = if all.silent.is_empty() {
        Some(table.or("No volume is being read or written."))
    } else {
        table.part()
    };
    table.into_iter().chain(silent(all)).collect()
}

pub(super) async fn of_volume(visit: &Visit<'_>, volume: &Volume) -> Vec<Section> {
    let Some(gateway) = volume.serving_gateway().or(volume.silent_gateway()) else {
        return vec![Section::new(
            "Performance",
            [Part::empty("This volume has no clients, so there is nothing to measure.")],
        )];
    };
    let chosen =
        PERIODS.into_iter().find(|period| period.0 == visit.params.text("last")).unwrap_or(PERIODS[1]);
    let periods = PERIODS.map(|(key, text, _)| {
        Link::new(text, visit.params.link("volume", &["id"], ("last", key))).current_if(key == chosen.0)
    });
    let measured = visit.source.measure(Question::Volume { id: volume.id, last_ms: chosen.2 * 1000 }).await;
    let Some(all) = measured.fresh() else {
        return vec![Section::new("Performance", [not_measured()]).links(periods)];
    };
    let diagnosis = diagnose(volume.id, &volume.name, Some(gateway), all);
    let mood = match diagnosis.cause {
        Cause::Quick => Mood::Good,
        Cause::Idle | Cause::Detached => Mood::Plain,
        Cause::NoMajority | Cause::Stuck | Cause::Failing => Mood::Bad,
        _ => Mood::Watch,
    };
    let mut parts = vec![Part::Text(Prose::new(mood, diagnosis.conclusion))];
    parts.extend((!diagnosis.details.is_empty()).then(|| Part::text(diagnosis.details.join(" "))));
    parts.extend(silent(all));
    let mut evidence = Vec::new();
    if let Some((figures, recent)) =
        all.volumes.first().and_then(|figures| Some((figures, figures.recent.as_ref()?)))
    {
        if recent.io().count > 0 {
            parts.extend([totals(recent), Part::Charts(vec![rates(&figures.chart), stages(&figures.chart)])]);
        }
        let note = "The copy whose answer completes a request decides it.";
        evidence
            .extend(copies(visit, recent).map(|table| Section::new("Latency by copy", [table]).note(note)));
        evidence.extend(
            requests(visit, figures)
                .map(|table| Section::new("Slowest requests", [table]).note("Of the last ten minutes.")),
        );
    }
    [Section::new("Performance", parts).links(periods)].into_iter().chain(evidence).collect()
}

fn totals(recent: &Measured) -> Part {
    let of = |kind| {
        let requests = recent.of(kind);
        Cell::new(format!("{}/s", rate(requests.count, recent.length_ms)))
            .note(bandwidth(requests.bytes, recent.length_ms))
    };
    Part::Figures(vec![
        ("Reads", of(RequestKind::Read)),
        ("Writes", of(RequestKind::Write)),
        ("Mean latency", Cell::known(recent.io().mean_us().map(latency))),
        ("99th percentile", Cell::known(recent.p99_us().map(latency))),
    ])
}

fn lengths(steps: &[Measured]) -> Vec<u64> {
    steps.iter().map(|step| step.length_ms).collect()
}

fn rates(steps: &[Measured]) -> Chart {
    let series = [RequestKind::Read, RequestKind::Write, RequestKind::Flush].map(|kind| Series {
        colour: kind.name(),
        label: kind.plural().to_owned(),
        values: steps
            .iter()
            .map(|step| (step.length_ms > 0).then(|| per_second(step.of(kind).count, step.length_ms)))
            .collect(),
    });
    Chart::new("Requests per second", &lengths(steps), &series, |rate| rate.to_string())
}

fn stages(steps: &[Measured]) -> Chart {
    let io: Vec<_> = steps.iter().map(Measured::io).collect();
    let used = Stage::ALL.into_iter().filter(|stage| io.iter().any(|step| step.us_in(*stage) > 0));
    let series = used.map(|stage| Series {
        colour: stage.name(),
        label: stage.label(),
        values: io.iter().map(|step| step.us_in(stage).checked_div(step.count)).collect(),
    });
    Chart::new("Mean latency by stage", &lengths(steps), &series.collect::<Vec<_>>(), latency)
}

fn copies(visit: &Visit<'_>, recent: &Measured) -> Option<Part> {
    let mut copies: Vec<&CopyTimes> = recent.copies.iter().collect();
    copies.sort_by_key(|copy| !copy.decided_us);
    copies.truncate(FEW_ROWS);
    copies.sort_by_cached_key(|copy| visit.node_cell(copy.node).text);
    let rows = copies.into_iter().map(|copy| {
        let mut row = vec![
            visit.node_cell(copy.node),
            Cell::new(format!("{} %", percent(copy.decided, recent.decided()))),
        ];
        row.extend(
            CopyTimes::STAGES
                .map(|stage| Cell::new(latency_if_known(copy.mean_us(stage).filter(|us| *us > 0)))),
        );
        row
    });
    Table::new(&["Copy on", "#Decided", "#Network", "#Held back", "#Disk", "#Journal", "#Sync"], rows).part()
}

fn requests(visit: &Visit<'_>, figures: &VolumeFigures) -> Option<Part> {
    let ago = |ms| Cell::new(format!("{} ago", roughly(Duration::from_millis(ms))));
    let unanswered =
        figures.unanswered.iter().filter(|one| one.age_ms >= 1000).take(REQUESTS_MAX).map(|one| {
            let stage = if one.waits_for_limit { "limit" } else { "-" };
            vec![
                Cell::new(request(one)),
                ago(one.age_ms),
                Cell::new(stage),
                Cell::new("-"),
                Cell::new("no answer yet"),
            ]
        });
    let answered = figures.slowest.iter().take(REQUESTS_MAX).map(|one| {
        let stage = Cell::new(Stage::largest(&one.stage_us).map_or_else(|| "-".to_owned(), Stage::label));
        let node = if one.node == 0 { Cell::new("-") } else { visit.node_cell(one.node) };
        vec![Cell::new(request(one)), ago(one.age_ms), stage, node, Cell::new(latency(sum(&one.stage_us)))]
    });
    Table::new(&["Request", "Arrived", "Largest stage", "Decided by", "#Took"], unanswered.chain(answered))
        .part()
}
