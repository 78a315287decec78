//! `quoin drill --power-cut`: writes until the power fails (rule Q5).
//!
//! A replicated volume cannot tell which disk has lost a flushed write: any one copy may lag, and is brought up to date
//! before anybody looks. So each disk also gets a volume with a single copy.

use super::{Context, load, report, volumes};
use crate::client::Cluster;
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::view::{Report, words};
use futures_util::future::join_all;
use quoin_api::v1;
use quoin_disk::draft;
use quoin_drill::is_host;
use quoin_load::PowerCut;
use quoin_load_shell::power_cut::Recorder;
use quoin_load_shell::{Error, Export};
use quoin_types::{BLOCK_BYTES, hex};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Each disk takes a volume, a thread and a file.
const DISKS_MAX: usize = 64;
/// A volume that answers no request for this long has lost its power.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The same when the user ends the drill.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// For how long the other disks are written to after the first has stopped, since plugs are pulled one by one.
const STRAGGLERS_MAX: Duration = Duration::from_secs(60);

/// The contents of the user's file.
#[derive(Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) cluster: String,
    /// The disks' volumes, and then the replicated one.
    pub(super) parts: Vec<Part>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) volume: String,
    /// The storage node with its only copy.
    pub(super) node: Option<String>,
    /// How often that had started before the cut.
    pub(super) start_count: u64,
    /// Whether it still took writes when the drill ended. A later cut proves nothing.
    pub(super) kept_power: bool,
}

impl Index {
    fn save(&self, file: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).expect("the index has string keys only");
        draft::write(file, text.as_bytes(), draft::Options { may_replace: true, ..draft::Options::PRIVATE })
            .map_err(|error| Failure::io(format_args!("write {}", file.display()), &error))
    }
}

/// Where the flushed writes of a part are recorded.
pub(super) fn record_path(file: &Path, part: usize) -> PathBuf {
    file.with_added_extension((part + 1).to_string())
}

pub(super) fn recorder(path: &Path, bytes: u64, label: &str) -> Result<Recorder, Failure> {
    let blocks = (bytes / BLOCK_BYTES).min(PowerCut::BLOCKS_MAX);
    let record =
        PowerCut::new(load::new_id(), blocks, label).expect("the size and the label are within the limits");
    Recorder::create(path, record).map_err(|error| Failure::failed(error.to_string()))
}

pub(super) async fn run(cx: &Context<'_>, file: &Path) -> Result<(), Failure> {
    let mut index = plan(cx)?;
    let records = (0..index.parts.len()).map(|part| record_path(file, part));
    let files: Vec<PathBuf> = records.chain([file.to_owned()]).collect();
    if let Some(taken) = files.iter().find(|path| path.exists()) {
        return Err(
            Failure::failed(format!("{} exists", taken.display())).hint("name another file, or use --verify")
        );
    }
    index.save(file)?;
    if let Err(failure) = write(cx, &mut index, file).await {
        for part in &index.parts {
            volumes::delete(cx.client, &part.volume).await;
        }
        // Not all of them may have been created.
        files.iter().for_each(|path| drop(std::fs::remove_file(path)));
        return Err(failure);
    }
    index.save(file)?;
    let stopped: Vec<&String> =
        index.parts.iter().filter(|part| !part.kept_power).filter_map(|part| part.node.as_ref()).collect();
    let file = file.display().to_string();
    let disks = words::count(stopped.len(), "disk has", "disks have");
    let text = format!("{disks} stopped answering; when all is back, run `quoin drill --verify {file}`\n");
    Report::new(text, json!({ "file": file, "stopped_nodes": stopped })).print(cx.client.output)
}

fn plan(cx: &Context<'_>) -> Result<Index, Failure> {
    let settings = cx.args.settings();
    let machines = settings.chosen(&cx.status);
    let part = |volume, node, start_count| Part { volume, node, start_count, kept_power: false };
    let mut parts = Vec::new();
    for node in
        cx.status.nodes.iter().filter(|node| machines.iter().any(|one| one.nodes.contains(&node.name)))
    {
        if matches!(node.mode(), v1::NodeMode::Cordoned | v1::NodeMode::Draining) {
            eprintln!("warning: storage node {} takes no new copies, so it is left out", node.name);
        } else {
            parts.push(part(
                format!("{}-{}", cx.volume_name(), node.id),
                Some(node.name.clone()),
                node.start_count,
            ));
        }
    }
    if !(1..=DISKS_MAX).contains(&parts.len()) {
        return Err(Failure::bad_usage(format!(
            "a power cut tests 1 to {DISKS_MAX} disks, not {}",
            parts.len()
        ))
        .hint("name the machines that will lose power with --machines"));
    }
    if machines.iter().any(|one| !one.nodes.is_empty() && is_host(one, &settings.host)) {
        eprintln!(
            "warning: this machine has a copy; if it loses power, the record may lag, and then checks less"
        );
    }
    parts.push(part(cx.volume_name(), None, 0));
    Ok(Index { cluster: hex::encode(&cx.status.cluster_id), parts })
}

/// Writes until the cut. It fails only if there is nothing to verify.
async fn write(cx: &Context<'_>, index: &mut Index, file: &Path) -> Result<(), Failure> {
    let stop = quoin_service::shutdown::on_signal();
    let started = Progress::spinner(cx.client.output)
        .during("preparing the volumes".to_owned(), start(cx, index, file));
    let writers = stop.run_until_cancelled(Box::pin(started)).await.ok_or_else(report::interrupted)??;
    let of_disks = &writers[..writers.len() - 1];
    eprintln!("Writing to {}. Now cut the power.", words::count(of_disks.len(), "disk", "disks"));
    let mut first_end = None;
    let cut = wait_until(async || {
        let ended = of_disks.iter().filter(|writer| writer.task.is_finished()).count();
        let is_late = ended > 0 && first_end.get_or_insert_with(Instant::now).elapsed() >= STRAGGLERS_MAX;
        Ok((is_late || ended == of_disks.len()).then_some(()))
    });
    stop.run_until_cancelled(cut).await.transpose()?;
    let ends = join_all(writers.into_iter().map(Writer::stop)).await;
    let running = if ends.contains(&End::Disconnected) { still_running(cx).await } else { Vec::new() };
    for (part, end) in index.parts.iter_mut().zip(ends) {
        let is_it =
            |node: &v1::Node| part.node.as_ref() == Some(&node.name) && part.start_count == node.start_count;
        part.kept_power = end == End::Stopped || (end == End::Disconnected && running.iter().any(is_it));
    }
    if index.parts.iter().all(|part| part.kept_power || part.node.is_none()) {
        return Err(Failure::failed("the drill is inconclusive: it has ended before any disk lost power"));
    }
    Ok(())
}

/// The storage nodes that are known to have reported since now.
async fn still_running(cx: &Context<'_>) -> Vec<v1::Node> {
    tokio::time::sleep(2 * STALLED_AFTER).await;
    let status =
        tokio::time::timeout(STALLED_AFTER, volumes::status(cx.client)).await.ok().and_then(Result::ok);
    // A new leader does not know yet who is silent.
    let nodes =
        status.into_iter().filter(|now| now.raft_term == cx.status.raft_term).flat_map(|now| now.nodes);
    let is_fresh = |node: &v1::Node| Duration::from_millis(node.last_heartbeat_age_ms) < STALLED_AFTER;
    nodes.filter(|node| node.health() == v1::NodeHealth::Online && is_fresh(node)).collect()
}

/// Returns when every volume has a flushed write on record, and will outlast this process.
async fn start(cx: &Context<'_>, index: &Index, file: &Path) -> Result<Vec<Writer>, Failure> {
    let mut writers = Vec::new();
    for (number, part) in index.parts.iter().enumerate() {
        create(cx, part).await?;
        let recorder = recorder(&record_path(file, number), cx.args.size_bytes(), &part.volume)?;
        let writer = Writer::start(cx, &part.volume, recorder).await;
        writers.push(writer.map_err(|why| report::cannot_open(cx.gateway, &why))?);
    }
    for (part, writer) in index.parts.iter().zip(&writers) {
        if writer.task.is_finished() {
            return Err(Failure::failed(format!("writing to {} has failed before the cut", part.volume))
                .hint("`quoin status` shows what is wrong"));
        }
        volumes::keep(cx.client, &part.volume).await?;
    }
    Ok(writers)
}

async fn create(cx: &Context<'_>, part: &Part) -> Result<(), Failure> {
    let wanted = volumes::wanted(cx, &part.volume, cx.args.size_bytes())?;
    let Some(node) = &part.node else { return volumes::create(cx.client, wanted).await.map(drop) };
    let labels =
        cx.status.nodes.iter().filter(|known| known.name == *node).flat_map(|known| known.labels.clone());
    let on = labels.filter(|(key, _)| key == quoin_api::pools::LABEL).collect();
    let placement = Some(v1::Placement { on, local: false });
    volumes::create(cx.client, v1::CreateVolumeRequest { replicas: 1, min_replicas: 0, placement, ..wanted })
        .await?;
    if let Some(request) =
        volumes::look(cx.client, &part.volume).await?.move_to(node).filter(|one| one.from != one.to)
    {
        cx.client.ask(Cluster::move_replica, request).await?;
    }
    let what = format!("its move to {node}");
    volumes::until(cx.client, &part.volume, &what, |sight| {
        sight.is_settled() && sight.copy_on(node).is_some()
    })
    .await?;
    Ok(())
}

/// Why a writer has ended.
#[derive(PartialEq, Eq)]
enum End {
    /// Its volume took writes to the last.
    Stopped,
    /// Its volume no longer did.
    Stalled,
    /// Perhaps only the gateway has gone.
    Disconnected,
}

/// A thread that writes to one volume until that fails.
struct Writer {
    export: Export,
    last_flush: watch::Receiver<Instant>,
    task: JoinHandle<Error>,
}

impl Writer {
    /// Returns after the first flush.
    async fn start(cx: &Context<'_>, volume: &str, recorder: Recorder) -> Result<Self, String> {
        let export = Export::new(cx.gateway, volume, SILENCE_MAX).map_err(|error| error.to_string())?;
        let (flushed, mut last_flush) = watch::channel(Instant::now());
        let own = export.clone();
        let iops = cx.iops;
        let task = tokio::task::spawn_blocking(move || match own.open() {
            Ok(mut disk) => {
                recorder.run(&mut disk, iops, &mut |_| flushed.send_modify(|at| *at = Instant::now()))
            }
            Err(error) => error,
        });
        if last_flush.changed().await.is_err() {
            return Err(task.await.expect("the writer does not panic").to_string());
        }
        Ok(Self { export, last_flush, task })
    }

    async fn stop(self) -> End {
        let is_stalled = self.last_flush.borrow().elapsed() >= STALLED_AFTER;
        self.export.cancel();
        match self.task.await.expect("the writer does not panic") {
            Error::Cancelled if !is_stalled => End::Stopped,
            Error::Broken(_) => End::Disconnected,
            error @ Error::File { .. } => {
                eprintln!("warning: {error}");
                End::Stopped
            }
            _ => End::Stalled,
        }
    }
}
