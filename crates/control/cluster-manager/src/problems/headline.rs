//! Says what is absent on a machine, since when, and what to try first.

use crate::machines::{Machine, title};
use crate::view::View;
use crate::view::absence::{Absence, Absences};
use quoin_api::v1;
use quoin_cluster::Process;
use quoin_diagnosis::causes::{on_machine, time_of_day};
use quoin_diagnosis::words::list;

pub(super) struct Headline {
    pub(super) cause: v1::Cause,
    /// The name of the machine, or the titles of the processes.
    pub(super) absent: Vec<String>,
}

impl Headline {
    /// `processes` are absent, and on this machine.
    pub(super) fn new(
        view: &View<'_>,
        machine: &Machine,
        processes: &[Process],
        absences: &Absences,
    ) -> Self {
        let each = || processes.iter().map(|process| absences[process]);
        let together = Absence {
            was_stopped: each().all(|absence| absence.was_stopped),
            is_maintenance: each().any(|absence| absence.is_maintenance),
            since_unix_ms: each().map(|absence| absence.since_unix_ms).max().unwrap_or(0),
        };
        let name = &machine.name;
        // The silence of a single process says little about its machine.
        let is_whole = processes.len() > 1 && processes.len() == machine.processes.len();
        let absent: Vec<String> = match is_whole {
            true => vec![name.clone()],
            false => processes.iter().map(|process| title(view.state, process)).collect(),
        };
        let who = if is_whole { name.clone() } else { on_machine(&list_titles(&absent), name) };
        let is_one = absent.len() == 1;
        let them = if is_one { "it" } else { "them" };
        let only_nodes = processes.iter().all(|process| matches!(process, Process::Node(_)));
        let machine_answers = machine.processes.iter().any(|process| !absences.contains_key(process));
        let disk_failure = match processes {
            [Process::Node(id)] => {
                view.live.node_report(&view.state.nodes()[id]).and_then(|last| last.disk_failure.as_ref())
            }
            _ => None,
        };
        let disks = if is_one { "its disk" } else { "their disks" };
        let advice = match together {
            _ if disk_failure.is_some() => format!("check that disk, its cable and `dmesg` on {name}"),
            Absence { is_maintenance: true, .. } => String::new(),
            Absence { was_stopped: true, .. } => format!("start {them} again"),
            _ if is_whole => format!("check that {name} is on, can be reached, and runs its services"),
            // A node that waits for a stalled disk cannot even send heartbeats.
            _ if only_nodes && machine_answers => {
                format!("{name} still answers, so start {them}, or check {disks} and the logs there")
            }
            _ if only_nodes => format!("start {them}, or check {disks}, the logs and the network of {name}"),
            _ => format!("start {them}, or check the logs and the network of {name}"),
        };
        let text = match disk_failure {
            Some(failure) => format!("the disk of {who} {failure}"),
            None => format!("{who} {}", what_happened(together, is_one, view.live.surroundings().unix_ms)),
        };
        let cause = v1::Cause {
            text,
            machine: name.clone(),
            key: format!("machine/{name}"),
            node: if let [Process::Node(id)] = processes { id.0 } else { 0 },
            since_unix_ms: together.since_unix_ms,
            advice,
            ..v1::Cause::default()
        };
        Self { cause, absent }
    }
}

/// Lists machines or processes. Several storage nodes share their title.
pub(super) fn list_titles(titles: &[String]) -> String {
    let nodes: Option<Vec<String>> =
        titles.iter().map(|title| title.strip_prefix("storage node ").map(str::to_owned)).collect();
    match nodes {
        Some(names) if names.len() > 1 => format!("storage nodes {}", list(&names)),
        _ => list(titles),
    }
}

fn what_happened(absence: Absence, is_one: bool, now_unix_ms: u64) -> String {
    let [is, was, has] = if is_one { ["is", "was", "has"] } else { ["are", "were", "have"] };
    let why = if absence.is_maintenance { " for maintenance" } else { "" };
    match (absence.was_stopped, time_of_day(absence.since_unix_ms, now_unix_ms)) {
        (true, Some(time)) => format!("{was} stopped{why} at {time}"),
        (true, None) => format!("{was} stopped{why}"),
        (false, Some(time)) => format!("{has} been down{why} since {time}"),
        (false, None) => format!("{is} down{why}"),
    }
}
