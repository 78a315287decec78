//! `quoin top` and `quoin volume why-slow` for people.

use super::table::table;
use crate::units::duration::human;
use quoin_api::measured::sum;
use quoin_api::v1::{
    CopyTimes, DiskWork, Measured, Measurements, RequestKind, Stage, TimedRequest, VolumeFigures,
};
use quoin_diagnosis::words::{
    bandwidth, largest_stage, latency, latency_if_known, list, node_name, percent, rate, volume_name,
};
use quoin_diagnosis::{Diagnosis, words};
use std::time::Duration;

/// How many slow or unanswered requests are listed. JSON has all.
const REQUESTS_MAX: usize = 5;

/// Replaces control characters except for line ends. Members choose some of these texts, and terminals act on them.
fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

fn with_silent(text: &str, all: &Measurements) -> String {
    match all.silent.is_empty() {
        true => printable(text),
        false => printable(&format!("{text}\nno figures from {}: no answer in time\n", list(&all.silent))),
    }
}

/// One row for each volume.
pub(crate) fn volumes(all: &Measurements) -> String {
    let row = |figures: &VolumeFigures| {
        let recent = figures.recent.clone().unwrap_or_default();
        let (reads, writes, ms) =
            (recent.of(RequestKind::Read), recent.of(RequestKind::Write), recent.length_ms);
        vec![
            volume_name(all, figures.volume),
            figures.gateway.clone(),
            rate(reads.count, ms),
            rate(writes.count, ms),
            bandwidth(reads.bytes, ms),
            bandwidth(writes.bytes, ms),
            latency_if_known(recent.io().mean_us()),
            latency_if_known(recent.p99_us()),
            largest_stage(figures),
        ]
    };
    let heading =
        ["VOLUME", "GATEWAY", "READS/S", "WRITES/S", "READ", "WRITTEN", "MEAN", "P99", "LARGEST STAGE"];
    let empty = if all.silent.is_empty() { "no volume is in use" } else { "no volume was reported" };
    with_silent(&table(&heading, all.volumes.iter().map(row).collect(), 0, empty), all)
}

/// One row for each storage node.
pub(crate) fn disks(all: &Measurements) -> String {
    let rows = all.disks.iter().map(|disk| {
        let work = disk.recent.clone().unwrap_or_default();
        let mut row = vec![node_name(all, disk.node)];
        row.extend([work.reads, work.writes].map(|count| rate(count, work.length_ms)));
        row.extend(
            [work.read_bytes, work.write_bytes, work.repair_bytes]
                .map(|bytes| bandwidth(bytes, work.length_ms)),
        );
        row.extend(DiskWork::STAGES.map(|stage| latency_if_known(work.waits(stage).mean_us())));
        row.push(work.users.first().map_or_else(|| "-".to_owned(), |user| volume_name(all, user.volume)));
        row
    });
    let heading = [
        "NODE",
        "READS/S",
        "WRITES/S",
        "READ",
        "WRITTEN",
        "REPAIRS",
        "HELD BACK",
        "DISK",
        "JOURNAL",
        "SYNC",
        "BUSIEST VOLUME",
    ];
    with_silent(&table(&heading, rows.collect(), 0, "no storage node was reported"), all)
}

/// The conclusion, and then the evidence.
pub(crate) fn why_slow(diagnosis: &Diagnosis, all: &Measurements) -> String {
    let mut parts = vec![format!("{}\n", diagnosis.conclusion)];
    parts.push(diagnosis.details.iter().map(|sentence| format!("{sentence}\n")).collect());
    if let Some(figures) = all.volumes.first() {
        let recent = figures.recent.clone().unwrap_or_default();
        parts.extend([
            stages(&recent),
            copies(&recent, all),
            slowest(&figures.slowest, all),
            unanswered(&figures.unanswered),
        ]);
    }
    parts.retain(|part| !part.is_empty());
    with_silent(&parts.join("\n"), all)
}

/// A table, or nothing if it has no rows.
fn evidence(first: &[&str], stages: &[Stage], rows: Vec<Vec<String>>) -> String {
    let stages: Vec<String> = stages.iter().map(|stage| stage.label().to_uppercase()).collect();
    let heading: Vec<&str> = first.iter().copied().chain(stages.iter().map(String::as_str)).collect();
    if rows.is_empty() { String::new() } else { table(&heading, rows, 0, "") }
}

fn stages(recent: &Measured) -> String {
    let used = recent.stages();
    let rows = RequestKind::ALL.into_iter().filter_map(|kind| {
        let requests = recent.of(kind);
        let mut row = vec![
            kind.plural().to_owned(),
            rate(requests.count, recent.length_ms),
            latency(requests.mean_us()?),
        ];
        row.extend(used.iter().map(|stage| latency_if_known(requests.mean_us_in(*stage))));
        Some(row)
    });
    evidence(&["REQUESTS", "PER SECOND", "MEAN"], &used, rows.collect())
}

fn copies(recent: &Measured, all: &Measurements) -> String {
    let rows = recent.copies.iter().map(|copy| {
        let mut row =
            vec![node_name(all, copy.node), format!("{} %", percent(copy.decided, recent.decided()))];
        row.extend(CopyTimes::STAGES.map(|stage| latency_if_known(copy.mean_us(stage).filter(|us| *us > 0))));
        row
    });
    let mut rows: Vec<Vec<String>> = rows.collect();
    rows.sort();
    evidence(&["COPY ON", "DECIDED"], &CopyTimes::STAGES, rows)
}

fn slowest(requests: &[TimedRequest], all: &Measurements) -> String {
    let rows = requests.iter().take(REQUESTS_MAX).map(|request| {
        vec![
            words::request(request),
            latency(sum(&request.stage_us)),
            format!("{} ago", human(Duration::from_secs(request.age_ms.div_ceil(1000)))),
            Stage::largest(&request.stage_us).map_or_else(|| "-".to_owned(), Stage::label),
            if request.node == 0 { "-".to_owned() } else { node_name(all, request.node) },
        ]
    });
    evidence(&["SLOWEST REQUESTS", "TOOK", "WHEN", "LARGEST STAGE", "DECIDED BY"], &[], rows.collect())
}

fn unanswered(requests: &[TimedRequest]) -> String {
    // A busy volume always has some that have only just arrived.
    let rows = requests.iter().filter(|request| request.age_ms >= 1000).take(REQUESTS_MAX).map(|request| {
        let reason = if request.waits_for_limit { "the volume's limit" } else { "the copies" };
        vec![words::request(request), latency(request.age_ms.saturating_mul(1000)), reason.to_owned()]
    });
    evidence(&["OLDEST UNANSWERED", "SO FAR", "WAITS FOR"], &[], rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_members_say_cannot_control_the_terminal() {
        let figures = VolumeFigures { gateway: "a\x1b[2J\u{9b}b".to_owned(), ..VolumeFigures::default() };
        let all = Measurements {
            volumes: vec![figures],
            silent: vec!["c\x07".to_owned()],
            ..Measurements::default()
        };
        let text = volumes(&all);
        assert!(
            text.contains("a\u{fffd}[2J\u{fffd}b") && text.contains("no figures from c\u{fffd}"),
            "{text}"
        );
    }

    #[test]
    fn silence_is_not_shown_as_idleness() {
        let all = Measurements { silent: vec!["gateway/a".to_owned()], ..Measurements::default() };
        assert!(volumes(&all).starts_with("no volume was reported\n"));
        assert_eq!(volumes(&Measurements::default()), "no volume is in use\n");
    }
}
