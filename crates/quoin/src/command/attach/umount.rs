//! `quoin umount`: unmounts a volume and detaches it. The temporary clone of a snapshot is deleted.

use super::devices::{self, named};
use super::error::failure;
use super::permanent::{self, SOURCE_PREFIX};
use super::temporary::{self, ManagerArgs};
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::fstab;
use crate::view::Report;
use clap::Args;
use quoin_attach::device::Attached;
use quoin_attach::freeze::Target;
use quoin_attach::mounts;
use quoin_input::fstab::Entry;
use std::path::Path;
use tokio::task::spawn_blocking;

#[derive(Debug, Args)]
pub(crate) struct UmountArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// The mount point, the volume or snapshot, or its device
    #[arg(value_name = "DIR|VOLUME|/dev/nbdN")]
    name: String,
    /// Keep it attached
    #[arg(long)]
    keep: bool,
    /// Also remove its line from /etc/fstab, even if it is not mounted now
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    managers: ManagerArgs,
}

pub(crate) async fn run(args: &UmountArgs) -> Result<Report, Failure> {
    let found = match find(&args.name) {
        Err(absent) if args.permanent && absent.kind == Kind::NotFound => {
            let entry = permanent::find(&args.name)?.ok_or(absent)?;
            permanent::cancel(&entry);
            // It may have got its volume just now.
            match devices::of_volume(permanent::volume_of(&entry))? {
                Some(attached) => attached,
                None => return remove_line(&entry),
            }
        }
        found => found?,
    };
    unmount(args, found).await
}

fn find(name: &str) -> Result<Attached, Failure> {
    let of_snapshot = name.split_once('@').map(|(volume, snapshot)| temporary::find(volume, snapshot));
    match of_snapshot.transpose()?.flatten().or(devices::find(name)?) {
        Some(attached) => Ok(attached),
        // The directory may be given by another path than that of its mount point.
        None => match Path::new(name).canonicalize() {
            Ok(path) if name.contains('/') => named(&path.display().to_string()),
            _ => named(name),
        },
    }
}

/// For a permanent mount whose volume is not attached.
fn remove_line(entry: &Entry) -> Result<Report, Failure> {
    permanent::remove(entry)?;
    let json = serde_json::json!({
        "volume": permanent::volume_of(entry),
        "device": null,
        "unmounted": [],
        "detached": false,
        "deleted": false,
        "removed_from_fstab": true,
    });
    Ok(Report::new(removed(entry), json))
}

fn removed(entry: &Entry) -> String {
    format!("removed {} from {}\n", entry.point.display(), fstab::PATH)
}

/// Says which of these directories the next boot mounts again.
fn still_listed(points: &[String]) -> String {
    let note = |point: &String| {
        let entry = fstab::at(Path::new(point)).ok()??;
        let how = if entry.source.starts_with(SOURCE_PREFIX) { "; --permanent removes it" } else { "" };
        Some(format!("{} still has a line for {point}{how}\n", fstab::PATH))
    };
    points.iter().filter_map(note).collect()
}

async fn unmount(args: &UmountArgs, attached: Attached) -> Result<Report, Failure> {
    let (device, volume) = (attached.device, attached.backend.volume.clone());
    let (points, clone) = (attached.mounted_at.clone(), temporary::behind(&attached));
    let target = Target::from(&attached);
    let unmounted = spawn_blocking(move || {
        // If this fails, unmounting or detaching says what is in the way.
        let _thawed = target.keep_thawed();
        for point in &points {
            mounts::unmount(point, false).map_err(|error| failure(&error))?;
        }
        Ok::<Vec<String>, Failure>(points.iter().map(|point| point.display().to_string()).collect())
    });
    let unmounted = unmounted.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
    let entry = if args.permanent { permanent::find(&volume)? } else { None };
    entry.iter().try_for_each(permanent::remove)?;
    if !args.keep {
        quoin_attach::detach(attached, false).await.map_err(|error| failure(&error))?;
    }
    let deleted = match clone.filter(|_| !args.keep) {
        Some(clone) => {
            async { temporary::delete(&args.managers.client(args.output)?, clone).await }.await.map(Some)
        }
        None => Ok(None),
    };
    if let (Err(failure), Output::Table) = (&deleted, args.output) {
        eprintln!(
            "warning: {volume} is left to the managers, which delete it after a day: {}",
            failure.message
        );
    }
    let deleted = deleted.unwrap_or(None);
    let mut text = match args.keep {
        true => format!("unmounted {volume}; it is still attached as {device}\n"),
        false => detached(&volume, &device.to_string(), deleted),
    };
    text.extend(entry.iter().map(removed));
    text += &still_listed(&unmounted);
    let json = serde_json::json!({
        "volume": volume,
        "device": device.to_string(),
        "unmounted": unmounted,
        "detached": !args.keep,
        "deleted": deleted == Some(true),
        "removed_from_fstab": entry.is_some(),
    });
    Ok(Report::new(text, json))
}

/// `deleted` says whether a snapshot's clone was deleted or is wanted, if the managers were asked about one.
fn detached(volume: &str, device: &str, deleted: Option<bool>) -> String {
    match deleted {
        None => format!("unmounted {volume} and detached it from {device}\n"),
        Some(true) => format!("unmounted the snapshot and deleted its temporary clone {volume}\n"),
        Some(false) => format!(
            "unmounted the snapshot; its clone stays, because it was flattened, guarded or snapshotted, or has \
             lost its label\nto delete it: quoin volume delete {volume}\n"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_that_stays_is_pointed_out() {
        let says = |deleted| detached("clone", "/dev/nbd0", deleted).contains("quoin volume delete clone");
        assert_eq!([None, Some(true), Some(false)].map(says), [false, false, true]);
    }
}
