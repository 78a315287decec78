//! Puts a cause and its evidence into words.

use crate::cause::{Cause, Diagnosis, Evidence, Trend, time_of};
use crate::processors::{DOUBT_PERCENT, Thread, is_limited, waited_percent};
use crate::words::{bandwidth, latency, list, node_name, percent, volume_name};
use quoin_api::v1::{DiskUser, Stage};
use quoin_types::units::duration::human;
use std::time::Duration;

/// How many threads are described. A large volume may have copies on every storage node.
const THREADS_MAX: usize = 4;

pub(crate) fn without_figures(diagnosis: &mut Diagnosis, name: &str, gateway: Option<&str>) {
    diagnosis.conclusion = match gateway {
        None => format!("{name} is not attached, so nothing is measured."),
        Some(gateway) => {
            format!("It is not known how fast {name} is, because gateway {gateway} sent no figures.")
        }
    };
    let advice = "That gateway may be unreachable.";
    diagnosis.details.extend(gateway.map(|_| advice.to_owned()));
}

pub(crate) fn with_figures(diagnosis: &mut Diagnosis, name: &str, evidence: &Evidence<'_>) {
    diagnosis.conclusion = conclusion(diagnosis, name, evidence);
    let lagging = diagnosis.lagging.iter().filter_map(|(node, cause)| lag(*node, *cause, evidence));
    let is_by_stage = !matches!(
        diagnosis.cause,
        Cause::Quick | Cause::Slowing | Cause::Stuck | Cause::Idle | Cause::Failing
    );
    let details = [
        failed(evidence.recent.failed_no_space, "its disks were full"),
        failed(evidence.recent.failed_damaged, "no copy in reach had the data undamaged"),
        if diagnosis.cause == Cause::Slowing { trend(name, evidence) } else { latencies(evidence) },
        share(diagnosis.cause, evidence).filter(|_| is_by_stage),
        full(evidence),
        unheard(diagnosis, evidence),
    ];
    let details = details.into_iter().flatten().chain(threads(diagnosis, evidence));
    diagnosis.details = details.chain(lagging).chain(advice(diagnosis.cause, name)).collect();
}

fn names(nodes: &[u64], evidence: &Evidence<'_>) -> String {
    let mut names: Vec<String> = nodes.iter().map(|node| node_name(evidence.all, *node)).collect();
    names.sort();
    if names.is_empty() { "its storage nodes".to_owned() } else { list(&names) }
}

/// The time that the figures cover: `the last minute`.
fn window(evidence: &Evidence<'_>) -> String {
    match evidence.recent.length_ms / 1000 {
        0 | 1 => "the last second".to_owned(),
        60 => "the last minute".to_owned(),
        seconds @ 0..=121 => format!("the last {seconds} seconds"),
        seconds => format!("the last {}", human(Duration::from_secs(seconds / 60 * 60))),
    }
}

fn conclusion(diagnosis: &Diagnosis, name: &str, evidence: &Evidence<'_>) -> String {
    let (figures, nodes) = (evidence.figures, names(&diagnosis.nodes, evidence));
    let (disks, are) = if diagnosis.nodes.len() == 1 { ("disk", "is") } else { ("disks", "are") };
    let because = match diagnosis.cause {
        Cause::Detached | Cause::Unknown | Cause::Idle => {
            return format!("{name} answered no requests in {}, and none is stuck.", window(evidence));
        }
        Cause::Slowing => {
            return format!("{name} was quick on average in {}, but has become slower.", window(evidence));
        }
        Cause::Failing => return format!("Some requests of {name} have failed in {}.", window(evidence)),
        Cause::Quick => return format!("Quoin answers the requests of {name} quickly."),
        Cause::NoMajority if !figures.unavailable.is_empty() => {
            return format!("{name} cannot answer: {}.", figures.unavailable);
        }
        Cause::Stuck => {
            let oldest = human(Duration::from_millis(figures.oldest_ms()));
            return format!("{name} is stuck: its oldest request has had no answer for {oldest}.");
        }
        Cause::Unexplained => {
            let between = format!("between gateway {} and {nodes}", figures.gateway);
            return format!("{name} loses its time {between}, but the figures do not show why.");
        }
        Cause::NoMajority => "too few of its copies could be reached for a while".to_owned(),
        Cause::Limit => "its own limits hold its clients back".to_owned(),
        Cause::Source => "it has to fetch data from the snapshot or backup that it was made from".to_owned(),
        Cause::Gateway => format!("its requests are held up within gateway {}", figures.gateway),
        Cause::Network => format!("of the network between gateway {} and {nodes}", figures.gateway),
        Cause::Processor if diagnosis.nodes.is_empty() => {
            format!("gateway {} is short of processor time", figures.gateway)
        }
        Cause::Processor => format!("{nodes} {are} short of processor time"),
        Cause::Disk if evidence.requests.us_in(Stage::HeldBack) > evidence.requests.total_us() / 2 => {
            format!("the {disks} of {nodes} cannot keep up with its writes")
        }
        Cause::Disk => format!("the {disks} of {nodes} {are} slow to answer"),
        Cause::Neighbour => {
            let neighbour = diagnosis.neighbour.unwrap_or_default();
            let (other, load) = (volume_name(evidence.all, neighbour.volume), load(&neighbour));
            format!("the volume {other} keeps the {disks} of {nodes} busy, with {load}")
        }
        Cause::Repairs => format!("repairs keep the {disks} of {nodes} busy"),
        Cause::NotReported => format!("of {nodes}, or of the network on the way there"),
    };
    format!("{name} is slow because {because}.")
}

/// What a volume asks of a disk in a second.
fn load(user: &DiskUser) -> String {
    let writes = DiskUser { reads: 0, read_bytes: 0, ..*user };
    let (count, what, bytes) = match writes.load() >= user.load() / 2 {
        true => (user.writes, "writes", user.write_bytes),
        false => (user.reads, "reads", user.read_bytes),
    };
    format!("{count} {what} a second ({})", bandwidth(bytes, 1000))
}

fn failed(count: u64, because: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} of its requests failed because {because}."))
}

fn latencies(evidence: &Evidence<'_>) -> Option<String> {
    let (kind, mean) = (evidence.kind.plural(), latency(evidence.requests.mean_us()?));
    let before = evidence.before_us().map(|us| format!(", and {} before that", latency(us)));
    Some(format!("Its {kind} took {mean} on average in {}{}.", window(evidence), before.unwrap_or_default()))
}

fn trend(name: &str, evidence: &Evidence<'_>) -> Option<String> {
    let Trend { first_us, last_us, last_ms } = evidence.trend()?;
    let (first, last, seconds) = (latency(first_us), latency(last_us), last_ms / 1000);
    Some(format!(
        "Its requests took {first} at first, and {last} lately. `quoin volume why-slow {name} --last {seconds}s` explains that."
    ))
}

fn share(cause: Cause, evidence: &Evidence<'_>) -> Option<String> {
    let stage = Stage::largest(&evidence.requests.stage_us)?;
    let what = match stage {
        Stage::Limit => "waiting for the volume's limits",
        Stage::Majority => "waiting for a majority of the copies",
        Stage::Backlog => "waiting until the copies had worked off earlier requests",
        Stage::Source => "waiting for the volume's source",
        Stage::Gateway => "in the gateway",
        Stage::Network if cause == Cause::Processor => {
            "between the gateway and the storage nodes, which includes waiting for a processor"
        }
        Stage::Network => "on the way between the gateway and the storage nodes",
        Stage::HeldBack => "held back by storage nodes whose disks do not keep up",
        Stage::Disk => "waiting for a disk to read or write",
        Stage::Journal => "waiting for writes to a journal",
        Stage::Sync => "waiting for a disk to sync",
        Stage::NotReported => "waiting for storage nodes that did not say for what",
    };
    let percent = percent(evidence.requests.us_in(stage), evidence.requests.total_us());
    Some(format!("They spent {percent} % of that time {what}."))
}

fn full(Evidence { recent, .. }: &Evidence<'_>) -> Option<String> {
    let percent = percent(recent.full_us / 1000, recent.length_ms);
    (percent >= 5).then(|| {
        format!(
            "For {percent} % of the time, the gateway took no further requests because of `in_flight_max`, so clients waited longer than that."
        )
    })
}

/// Without the figures of a slow disk, a neighbour there cannot be ruled out.
fn unheard(diagnosis: &Diagnosis, evidence: &Evidence<'_>) -> Option<String> {
    let mut nodes = diagnosis.nodes.clone();
    nodes.retain(|node| evidence.disks(&[*node]).next().is_none());
    (diagnosis.cause == Cause::Disk && !nodes.is_empty()).then(|| {
        format!("It is not known what else uses the disks: {} sent no figures.", names(&nodes, evidence))
    })
}

fn lag(node: u64, cause: Cause, evidence: &Evidence<'_>) -> Option<String> {
    let copy = evidence.recent.copies.iter().find(|copy| copy.node == node)?;
    let time = latency(time_of(copy, evidence.lags_in(copy)?));
    let node = node_name(evidence.all, node);
    let what = match cause {
        Cause::Network => format!("The network to {node}"),
        Cause::Disk => format!("The disk of {node}"),
        Cause::Processor => format!("{node} is short of processor time and"),
        _ => format!("The round trip to {node}"),
    };
    let hidden = if evidence.is_waited_for(copy) { "" } else { ", but the majority hides that" };
    Some(format!("{what} takes {time}, far longer than the others{hidden}."))
}

/// What is known about the threads that are to blame or in doubt, and about any other that often waits. Those matter
/// even if the volume looks quick, because a request that waits for the gateway's thread has not arrived yet.
fn threads(diagnosis: &Diagnosis, evidence: &Evidence<'_>) -> Vec<String> {
    let is_unexplained = diagnosis.cause == Cause::Unexplained;
    let is_about_threads = is_unexplained || diagnosis.cause == Cause::Processor;
    let gateway = format!("Gateway {}", evidence.figures.gateway);
    let mut all = vec![(gateway, evidence.gateway_thread(), is_unexplained || diagnosis.nodes.is_empty())];
    for node in evidence.recent.copies.iter().map(|copy| copy.node) {
        all.push((
            node_name(evidence.all, node),
            evidence.node_thread(node),
            diagnosis.nodes.contains(&node),
        ));
    }
    all.retain(|(_, thread, is_named)| {
        (is_about_threads && *is_named)
            || thread.waits.is_some_and(|waits| waited_percent(waits) >= DOUBT_PERCENT)
    });
    all.sort_by_key(|(.., is_named)| !is_named);
    all.into_iter().take(THREADS_MAX).map(|(who, thread, _)| about_thread(&who, thread)).collect()
}

fn about_thread(who: &str, thread: Thread) -> String {
    if thread.is_only_busy() {
        return format!("{who} kept its thread busy {} % of the time.", thread.busy_percent);
    }
    let Some(waits) = thread.waits else {
        return format!("{who} has not reported how long it waits for a processor.");
    };
    if waits.paused_us > waits.waited_us {
        return format!("{who} was paused or blocked for at least {}.", latency(waits.paused_us));
    }
    let how = match is_limited(waits) {
        true => "because it had used up its CPU limit".to_owned(),
        false => format!("{} at a time", latency(waits.waited_us / waits.turns.max(1))),
    };
    format!("{who} waited for a processor {} % of the time, {how}.", waited_percent(waits))
}

fn advice(cause: Cause, name: &str) -> Option<String> {
    Some(match cause {
        Cause::Quick | Cause::Idle => {
            "If it seems slow, look at the client: its filesystem, its queue depth, and its way to the gateway.".to_owned()
        }
        Cause::NoMajority | Cause::Stuck => "`quoin status` shows which copies do not answer.".to_owned(),
        Cause::Failing => "`quoin status` shows which disks are full or damaged.".to_owned(),
        Cause::Limit => format!("`quoin volume limit {name}` changes the limits."),
        Cause::Source => format!("That ends when it is filled; for a clone, `quoin volume flatten {name}` does that."),
        Cause::Gateway => {
            "The usual reasons are writes that cover only parts of 4 KiB blocks, and very long trims.".to_owned()
        }
        Cause::Network => "The processes at both ends were ready for their messages, so check the links between them.".to_owned(),
        Cause::Processor => "Raise the CPU limit if there is one, or move some work to other machines.".to_owned(),
        Cause::Unexplained => "Check both the links and the machines: their load, swapping, and time stolen by a hypervisor.".to_owned(),
        Cause::Neighbour => "`quoin volume limit` can hold the neighbour back, and `quoin volume move` can separate the two.".to_owned(),
        Cause::Repairs => "The storage nodes' `resync_rate` limits repairs.".to_owned(),
        Cause::NotReported => "Their answers had no times, so the two cannot be told apart.".to_owned(),
        Cause::Detached | Cause::Unknown | Cause::Slowing | Cause::Disk => return None,
    })
}
