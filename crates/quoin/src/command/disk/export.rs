//! `quoin disk export`: lists or copies the volumes on disks that no process uses, without changing those.

use super::offline;
use crate::command::image::{self, Image};
use crate::command::keys::KeyFlags;
use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use crate::view::table::table;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::Snapshot;
use quoin_diagnosis::words::list;
use quoin_storage_node::export::{Disks, Found, Lost, Plan, Reader, Unfit};
use quoin_storage_node_shell::inventory;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// How many lost ranges are listed for people. JSON has all of them.
const LISTED_MAX: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The directories of the disks. Give all that you have: together they may have more of a volume, or a newer state
    #[arg(value_name = "DIR", required = true)]
    directories: Vec<PathBuf>,
    /// What to export [default: only list what the disks have]
    #[arg(long, value_name = "VOLUME[@SNAPSHOT]", requires = "to")]
    volume: Option<String>,
    /// The raw image to create
    #[arg(long, value_name = "FILE", requires = "volume")]
    to: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long, requires = "to")]
    force: bool,
    /// Write zeros in place of what is damaged or not on these disks, and list those ranges
    #[arg(long, requires = "to")]
    skip_damaged: bool,
    #[command(flatten)]
    keys: KeyFlags,
}

pub(crate) async fn run(args: &ExportArgs, output: Output) -> Result<Report, Failure> {
    let disks = open(&args.directories)?;
    let Some((name, to)) = args.volume.as_deref().zip(args.to.as_deref()) else { return Ok(listing(&disks)) };
    let (found, snapshot) = find(&disks, name)?;
    let plan = disks.plan(found, snapshot).map_err(|error| Failure::failed(error.to_string()))?;
    if let Some(flaw) =
        plan.gaps().chain(plan.doubts.iter().map(String::as_str)).next().filter(|_| !args.skip_damaged)
    {
        return Err(incomplete(&disks, flaw));
    }
    let cipher = args.keys.cipher(plan.key.as_ref()).await?;
    let source_cipher = if plan.source_key == plan.key {
        cipher.clone()
    } else {
        args.keys.cipher(plan.source_key.as_ref()).await?
    };
    let (size_bytes, may_be_behind, doubts) = (plan.size_bytes(), plan.may_be_behind, plan.doubts.clone());
    let interrupted = quoin_service::shutdown::on_signal();
    let mut image = Image::create(to, size_bytes, args.force)?;
    let mut reader = Reader::new(&disks, plan, cipher, source_cipher);
    let mut bar = Progress::new(output, "{bar:30} {percent:>3} %, {msg}, {elapsed}");
    let mut read_bytes = 0;
    while let Some((offset, data)) = reader.step() {
        image.write(offset, data)?;
        read_bytes += data.len() as u64;
        bar.show(offset, size_bytes, format!("{} read", Size(read_bytes)));
        if let Some(Lost { range, why }) = reader.lost().first().filter(|_| !args.skip_damaged) {
            return Err(incomplete(&disks, &format!("cannot read {name} at byte {}: {why}", range.start)));
        }
        tokio::task::yield_now().await;
        if interrupted.is_cancelled() {
            return Err(Failure::failed("the export was interrupted; no file was created"));
        }
    }
    drop(bar);
    let (data_bytes, file, lost) = (image.finish()?, to.display().to_string(), reader.lost());
    let mut text = lost_lines(lost);
    text.extend(doubts.iter().map(|doubt| format!("in doubt: {doubt}\n")));
    text += &format!("exported {name} to {file}: {}, with {} of data\n", Size(size_bytes), Size(data_bytes));
    if may_be_behind {
        text += &format!("It may lack the latest writes, which other disks may have{}.\n", others(&disks));
    } else if snapshot.is_none() {
        text += "No other disk had later writes when these stopped.\n";
    }
    let ranges = Vec::from_iter(lost.iter().map(|one| one.range.clone()));
    let json = json!({
        "volume": found.volume.name,
        "snapshot": snapshot.map(|snapshot| &snapshot.name),
        "file": file,
        "size_bytes": size_bytes,
        "data_bytes": data_bytes,
        "may_be_behind": may_be_behind,
        "doubts": doubts,
        "damage": image::damage(&ranges),
    });
    let report = Report::new(text, json);
    if lost.is_empty() && doubts.is_empty() {
        return Ok(report);
    }
    report.print(output)?;
    Err(match lost.is_empty() {
        true => Failure::new(Kind::Damaged, format!("{file} may have old blocks or zeros in place of data"))
            .hint("check its filesystem before you use it"),
        false => image::has_zeros(&file, &ranges),
    })
}

fn open(directories: &[PathBuf]) -> Result<Disks, Failure> {
    let mut all = Vec::new();
    for (index, path) in directories.iter().enumerate() {
        let is_same = |other: &PathBuf| {
            other.canonicalize().is_ok_and(|it| path.canonicalize().is_ok_and(|own| it == own))
        };
        if directories[..index].iter().any(is_same) {
            return Err(Failure::bad_usage(format!("{} is given twice", path.display())));
        }
        all.push(
            inventory::open_stopped(&offline::open(path)?).map_err(|error| offline::failure(path, &error))?,
        );
    }
    Disks::new(all).map_err(|unfit| {
        let (Unfit::OtherCluster(index) | Unfit::Twice(index) | Unfit::Damaged(index, _)) = unfit;
        let path: &Path = &directories[index];
        Failure::failed(format!("{}: {unfit}", path.display())).hint("leave that disk out")
    })
}

fn find<'a>(disks: &'a Disks, name: &str) -> Result<(&'a Found, Option<&'a Snapshot>), Failure> {
    let (volume, snapshot) = name.split_once('@').map_or((name, None), |(volume, it)| (volume, Some(it)));
    let missing = || {
        Failure::not_found(format!("these disks have no copy of {name}"))
            .hint("without --volume and --to, the command lists what they have")
    };
    let found = disks.volumes().find(|found| found.volume.name == volume).ok_or_else(missing)?;
    let snapshot = snapshot.map(|name| found.snapshots().find(|one| one.name == name).ok_or_else(missing));
    Ok((found, snapshot.transpose()?))
}

/// The storage nodes whose disks were not given, in brackets.
fn others(disks: &Disks) -> String {
    if disks.unseen().is_empty() { String::new() } else { format!(" ({})", list(disks.unseen())) }
}

fn incomplete(disks: &Disks, why: &str) -> Failure {
    Failure::new(Kind::Damaged, format!("{why}; no file was created")).hint(format!(
        "add more of the cluster's disks{}; --skip-damaged exports what is there",
        others(disks)
    ))
}

fn lost_lines(lost: &[Lost]) -> String {
    let line = |Lost { range, why }: &Lost| {
        format!("lost: {} bytes at byte {}: {why}\n", range.end - range.start, range.start)
    };
    let more = lost.len().checked_sub(LISTED_MAX).filter(|more| *more > 0);
    let more = more.map(|more| format!("and {more} more; `--output json` lists all\n"));
    lost.iter().take(LISTED_MAX).map(line).chain(more).collect()
}

/// What is known about an export before any data is read.
fn state(plan: &Plan) -> (&'static str, Option<&str>) {
    match (plan.gaps().next().or(plan.source_gap()), plan.doubts.first()) {
        (Some(gap), _) => ("incomplete", Some(gap)),
        (None, Some(doubt)) => ("in doubt", Some(doubt)),
        (None, None) if plan.may_be_behind => ("may be behind", None),
        (None, None) => ("complete", None),
    }
}

fn listing(disks: &Disks) -> Report {
    let mut all = Vec::from_iter(disks.volumes());
    all.sort_by_key(|found| &found.volume.name);
    let (mut rows, mut shapes) = (Vec::new(), Vec::<Value>::new());
    for found in all {
        for snapshot in std::iter::once(None).chain(found.snapshots().map(Some)) {
            let Ok(plan) = disks.plan(found, snapshot) else { continue };
            let volume = &found.volume.name;
            let name = snapshot.map_or_else(|| volume.clone(), |one| format!("{volume}@{}", one.name));
            let (key, (state, detail)) = (plan.key.as_ref().map(|key| key.name().to_string()), state(&plan));
            let taken = snapshot.and_then(|one| words::time(one.created_unix_ms));
            let claim = words::claim(&found.volume.labels);
            shapes.push(json!({
                "name": name,
                "size_bytes": plan.size_bytes(),
                "taken": taken,
                "claim": claim,
                "key": key,
                "state": state.replace(' ', "_"),
                "detail": detail,
            }));
            let state = detail.map_or_else(|| state.to_owned(), |detail| format!("{state}: {detail}"));
            let optional = [taken, claim, key].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            rows.push([&[name, Size(plan.size_bytes()).to_string()][..], &optional, &[state]].concat());
        }
    }
    let mut text =
        table(&["NAME", "SIZE", "TAKEN", "CLAIM", "KEY", "STATE"], rows, 0, "these disks have no volumes");
    if !disks.unseen().is_empty() {
        text += &format!("The cluster's other disks are those of {}.\n", list(disks.unseen()));
    }
    Report::new(text, json!({ "volumes": shapes, "other_disks": disks.unseen() }))
}
