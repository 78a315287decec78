//! What a drill prints, and its exit code.

use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::view::{self, Report, words};
use quoin_api::v1;
use quoin_diagnosis::words::latency;
use quoin_drill::{Outcome, Step, Trouble, Verdict};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Prints each step when it has ended, and shows progress below it.
pub(super) struct Table {
    output: Output,
    title_width: usize,
    has_heading: bool,
    progress: Progress,
}

impl Table {
    pub(super) fn new(output: Output, status: &v1::ClusterStatus) -> Self {
        let names = status.machines.iter().flat_map(|machine| machine.nodes.iter().chain([&machine.name]));
        let longest = names.map(|name| "freeze storage node ".len() + name.len());
        let title_width = longest.fold("freeze the leading manager".len(), usize::max);
        Self { output, title_width, has_heading: false, progress: Progress::spinner(output) }
    }

    pub(super) fn progress(&mut self, text: &str) {
        self.progress.say(text.to_owned());
    }

    pub(super) fn clear_progress(&mut self) {
        self.progress = Progress::spinner(self.output);
    }

    pub(super) fn add(&mut self, step: &Step) {
        self.clear_progress();
        let mut text = self.row(step);
        if !std::mem::replace(&mut self.has_heading, true) {
            text.insert_str(0, &self.line(["STEP", "NOTICED", "LONGEST REQUEST", "HEALTHY AFTER", "DATA"]));
        }
        if self.output == Output::Table {
            // Printing the verdict reports the same error, after the clean-up.
            let _ = view::print(&text);
        }
    }

    fn row(&self, step: &Step) -> String {
        if let Some(why) = &step.skipped {
            return format!("{:width$}  skipped: {why}\n", step.title, width = self.title_width);
        }
        let noticed = step.fault.as_ref().map_or("", |_| if step.is_noticed { "yes" } else { "no" });
        let longest = latency(step.figures.longest.as_micros() as u64);
        let healthy =
            step.healthy_after.map_or_else(String::new, |time| format!("{:.1} s", time.as_secs_f64()));
        let lossy = if step.figures.is_lossy { " (the attachment was lossy)" } else { "" };
        let broken = if step.figures.disconnects > 0 { " (clients had to reconnect)" } else { "" };
        self.line([&step.title, noticed, &longest, &healthy, &format!("{}{lossy}{broken}", data(step))])
    }

    fn line(&self, [title, noticed, longest, healthy, data]: [&str; 5]) -> String {
        let width = self.title_width;
        format!("{title:width$}  {noticed:7}  {longest:15}  {healthy:13}  {data}\n")
    }
}

fn data(step: &Step) -> &'static str {
    match Verdict::of(&step.troubles) {
        Verdict::WrongData => "wrong",
        _ if step.is_verified => "right",
        _ => "unknown",
    }
}

/// A drill that has ended.
pub(super) struct Ended {
    pub(super) outcome: Outcome,
    pub(super) requests: u64,
    pub(super) copies: u32,
    pub(super) is_run_cut_short: bool,
    pub(super) kept_volume: Option<String>,
    pub(super) history_file: Option<PathBuf>,
}

impl Ended {
    pub(super) fn print(&self, output: Output) -> Result<(), Failure> {
        let troubles = self.outcome.all_troubles();
        let history_file = self.history_file.as_ref().map(|path| path.display().to_string());
        let disks = self.outcome.disks.iter().map(|(node, why)| json!({ "node": node, "untested": why }));
        let json = json!({
            "requests": self.requests,
            "copies": self.copies,
            "steps": self.outcome.steps.iter().map(step_json).collect::<Vec<_>>(),
            "disks": disks.collect::<Vec<_>>(),
            "kept_volume": self.kept_volume,
            "history_file": history_file,
        });
        let hint = match (&self.kept_volume, self.outcome.verdict()) {
            (Some(volume), _) => {
                let history =
                    history_file.map_or_else(String::new, |file| format!(", and its history is in {file}"));
                format!(
                    "volume {volume} is kept{history}; `quoin support-bundle` collects the rest for a report"
                )
            }
            (None, Verdict::TooSlow) => "`quoin top` shows what else keeps the cluster busy".to_owned(),
            (None, _) => "`quoin status` and `quoin events` show what has happened to the cluster".to_owned(),
        };
        conclude(output, &troubles, &self.proven(), &self.gaps(), json).map_err(|failure| failure.hint(hint))
    }

    fn proven(&self) -> String {
        let mut text = format!("{} requests were answered as one disk would", self.requests);
        if self.copies > 1 {
            text += &format!(", and the {} copies are equal", self.copies);
        }
        let tested = self.outcome.disks.iter().filter(|(_, why)| why.is_none()).count();
        format!("{text}; {tested} of {} tested", words::count(self.outcome.disks.len(), "disk", "disks"))
    }

    /// What the drill has not shown.
    fn gaps(&self) -> Vec<String> {
        let mut gaps = untested(self.outcome.disks.iter().filter_map(|(name, why)| Some((name, (*why)?))));
        for step in &self.outcome.steps {
            let gap = step.skipped.as_ref().map(|why| format!("skipped: {} ({why})", step.title));
            // Each round may skip the same steps.
            if let Some(gap) = gap.filter(|gap| !gaps.contains(gap)) {
                gaps.push(gap);
            }
        }
        if self.is_run_cut_short {
            gaps.push(
                "--run was stopped before its end, so its result is unknown; --for gives it more time"
                    .to_owned(),
            );
        }
        gaps
    }
}

/// Names the storage nodes whose disks were not tested, with one line for each reason.
pub(super) fn untested<'a>(nodes: impl Iterator<Item = (&'a String, &'a str)>) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    nodes.for_each(|(name, why)| by_reason.entry(why).or_default().push(name));
    by_reason.iter().map(|(why, names)| format!("not tested: {} ({why})", names.join(", "))).collect()
}

fn step_json(step: &Step) -> Value {
    let ms = |time: Duration| time.as_micros() as f64 / 1000.0;
    let fault = step.fault.as_ref().map(|fault| {
        json!({
            "kind": fault.kind.name(),
            "machine": fault.machine,
            "member": fault.member.to_string(),
            "noticed": step.is_noticed,
        })
    });
    json!({
        "step": step.title,
        "skipped": step.skipped,
        "fault": fault,
        "requests": step.figures.requests,
        "longest_request_ms": ms(step.figures.longest),
        "healthy_after_ms": step.healthy_after.map(ms),
        "lossy": step.figures.is_lossy,
        "unexpected_disconnects": step.figures.disconnects,
        "data": data(step),
    })
}

/// Prints the verdict, with `proven` and the `gaps` if it is a pass. Any other one is also returned as a failure.
pub(super) fn conclude(
    output: Output,
    troubles: &[Trouble],
    proven: &str,
    gaps: &[String],
    mut json: Value,
) -> Result<(), Failure> {
    let verdict = Verdict::of(troubles);
    let problems: Vec<&str> = troubles.iter().map(|trouble| trouble.text.as_str()).collect();
    json["verdict"] = json!(verdict.name());
    json["problems"] = json!(problems);
    json["gaps"] = json!(gaps);
    let (kind, summary) = match verdict {
        Verdict::Passed => return Report::new(passed(proven, gaps), json).print(output),
        Verdict::Inconclusive => (Kind::Failed, "the drill is inconclusive"),
        Verdict::TooSlow => (Kind::Failed, "the drill has missed its limit"),
        Verdict::Failed => (Kind::Failed, "the drill has not passed"),
        Verdict::WrongData => (Kind::Damaged, "the drill has found wrong or lost data"),
    };
    // The verdict matters more than an error in printing it.
    let _ = Report::new("\n", json).print(output);
    Err(Failure::new(kind, format!("{summary}\n{}", problems.join("\n"))))
}

fn passed(proven: &str, gaps: &[String]) -> String {
    match gaps {
        [] => format!("\npassed: {proven}\n"),
        _ => format!("\n{}\npassed in part: {proven}\n", gaps.join("\n")),
    }
}

pub(super) fn interrupted() -> Failure {
    Failure::failed("the drill was interrupted")
}

pub(super) fn cannot_open(gateway: &str, why: &str) -> Failure {
    Failure::failed(format!("cannot open the drill's volume at {gateway}: {why}"))
        .hint("a drill needs one of this cluster's gateways, without TLS; name it with --gateway")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_only_called_right_if_all_of_it_was_checked() {
        let table = Table::new(Output::Table, &v1::ClusterStatus::default());
        let mut step = Step::default();
        assert!(table.row(&step).ends_with("  unknown\n"));
        step.is_verified = true;
        step.figures.is_lossy = true;
        assert!(table.row(&step).ends_with("  right (the attachment was lossy)\n"));
        assert_eq!(step_json(&step)["lossy"], true);
        step.figures.disconnects = 8;
        assert!(table.row(&step).ends_with(" (clients had to reconnect)\n"));
        step.troubles.push(Verdict::WrongData.because("a copy has failed"));
        assert_eq!(step_json(&step)["data"], "wrong");
    }
}
