//! `quoin mount`: attaches a volume unless it is attached, makes a filesystem if it is empty, and mounts it. A
//! snapshot or backup is mounted through a temporary clone.

use super::options::DiskArgs;
use super::publication::{GatewayName, WAIT_DEFAULT, keep_trying};
use super::source::BackupArgs;
use super::temporary::{self, ManagerArgs};
use super::{background, devices, error, permanent};
use crate::command::volume::lookup;
use crate::command::wait::Deadline;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_attach::device::{Attached, Places};
use quoin_attach::filesystem::{self, Kind, Plan, Refusal};
use quoin_attach::{Error, Probe, Tools};
use quoin_gateway::nbd::SHARED_SUFFIX;
use quoin_nbd::client::OpenError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the managers may take to say whether a volume is shared.
const ASK_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(crate) struct MountArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// The volume's name, or VOLUME@NAME to mount a snapshot or a backup read-only; VOLUME@latest is the newest backup
    #[arg(value_name = "VOLUME[@NAME]")]
    volume: String,
    /// Where to mount it; the directory is created if its parent exists
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The filesystem to create if the volume is empty, and to expect if it is not [default: create ext4, accept any]
    #[arg(long, value_name = "ext4|xfs")]
    fs: Option<Kind>,
    /// Also mount it at every boot, with a line in /etc/fstab. It may be mounted already
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    pub(super) how: DiskArgs,
    #[command(flatten)]
    backup: BackupArgs,
    #[command(flatten)]
    gateway_name: GatewayName,
    #[command(flatten)]
    managers: ManagerArgs,
    /// The filesystem's options, if this carries out a line of `/etc/fstab`.
    #[arg(skip)]
    pub(super) from_fstab: Option<Vec<String>>,
}

/// How a disk is mounted.
struct Mounting {
    /// The volume or snapshot that the user has named.
    name: String,
    directory: PathBuf,
    wanted: Option<Kind>,
    read_only: bool,
    from_fstab: Option<Vec<String>>,
    /// Whether to succeed if it is mounted there already.
    is_repeatable: bool,
}

pub(crate) async fn run(args: &MountArgs) -> Result<Report, Failure> {
    let is_new = match std::fs::create_dir(&args.directory) {
        Ok(()) => true,
        Err(error) if matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => false,
        Err(error)
            if error.kind() == ErrorKind::PermissionDenied && !rustix::process::geteuid().is_root() =>
        {
            return Err(error::failure(&Error::NotPermitted));
        }
        Err(error) => return Err(Failure::io(format!("create {}", args.directory.display()), &error)),
    };
    let mounted = mount_on_directory(args).await;
    if is_new && mounted.is_err() {
        // Programs must not take an empty directory for the volume. Report only the first failure.
        let _ = std::fs::remove_dir(&args.directory);
    }
    mounted
}

async fn mount_on_directory(args: &MountArgs) -> Result<Report, Failure> {
    // Mount points are listed by their real paths.
    let directory = args.directory.canonicalize().ok().filter(|path| path.is_dir()).ok_or_else(|| {
        Failure::not_found(format!("{} is not a directory", args.directory.display())).hint("create it first")
    })?;
    if args.backup.is_given() && !args.volume.contains('@') {
        return Err(
            Failure::bad_usage("--repository and --series are for a backup").hint("write VOLUME@BACKUP")
        );
    }
    if args.permanent {
        return mount_permanently(args, &directory).await;
    }
    let Some((volume, snapshot)) = args.volume.split_once('@') else {
        return attach_and_mount(args, &args.volume, &args.how, &directory).await;
    };
    let (client, mut how) = (args.managers.client(args.output)?, args.how.clone());
    // The filesystem is read-only in any case, but replaying its journal writes to the disk.
    how.read_only = false;
    let gateway = args.gateway_name.find(&client, &how.gateway.address()?).await?;
    let clone = temporary::create(&client, (volume, snapshot), &args.backup, gateway).await?;
    let mounted = attach_and_mount(args, &clone.name, &how, &directory).await;
    if mounted.is_err() {
        // Report only the first failure. The managers delete what is left.
        let _ = temporary::delete(&client, clone.reference()).await;
    }
    mounted
}

async fn mount_permanently(args: &MountArgs, directory: &Path) -> Result<Report, Failure> {
    let mut flags = args.how.lasting_arguments(&args.volume)?;
    flags.extend(args.fs.map(|kind| format!("--fs={kind}")));
    let entry = permanent::plan(&args.volume, directory, &flags)?;
    let report = attach_and_mount(args, &args.volume, &args.how, directory).await?;
    permanent::add(directory, entry.as_ref()).map_err(|cause| Failure {
        message: format!("{} is mounted, but not permanently: {}", args.volume, cause.message),
        ..cause
    })?;
    Ok(report)
}

/// `volume` is the one that the user has named, or the clone of that snapshot.
async fn attach_and_mount(
    args: &MountArgs,
    volume: &str,
    how: &DiskArgs,
    directory: &Path,
) -> Result<Report, Failure> {
    let is_checked = volume != args.volume || check_not_shared(args).await?;
    let former = devices::find(volume)?.filter(|attached| attached.backend.volume == volume);
    let is_attended = former.as_ref().is_some_and(|former| former.pid.is_some());
    if !is_attended {
        background::start(how, volume).await?;
    }
    let attached = devices::named(volume)?;
    let mounting = Mounting {
        name: args.volume.clone(),
        directory: directory.to_owned(),
        wanted: args.fs,
        read_only: how.read_only || attached.read_only || volume != args.volume,
        from_fstab: args.from_fstab.clone(),
        is_repeatable: args.permanent || args.from_fstab.is_some(),
    };
    let mounted = async {
        // A server that names no attachment has no shared volumes.
        if !is_checked && attached.backend.origin.is_some() {
            check_at_gateway(&attached, how).await?;
        }
        let disk = attached.clone();
        let done = tokio::task::spawn_blocking(move || mount(&disk, &mounting)).await;
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
    };
    let mounted = mounted.await;
    match mounted {
        Ok((kind, formatted)) => Ok(report(&attached, args, directory, &kind, formatted)),
        Err(failure) => {
            if former.is_none() {
                // Report only the first failure.
                let _ = quoin_attach::detach(attached, false).await;
            }
            Err(failure)
        }
    }
}

/// Returns whether the managers have answered. Mounting must also work on machines that only reach a gateway.
async fn check_not_shared(args: &MountArgs) -> Result<bool, Failure> {
    let name = &args.volume;
    let Ok(client) = args.managers.client(args.output) else { return Ok(false) };
    match tokio::time::timeout(ASK_MAX, lookup::get(&client, name)).await {
        Ok(Ok(volume)) if volume.shared => Err(refused_as_shared(name)),
        answer => Ok(matches!(answer, Ok(Ok(_)))),
    }
}

/// The same check at a disk's gateway, which only knows the answer once the volume is attached.
async fn check_at_gateway(disk: &Attached, how: &DiskArgs) -> Result<(), Failure> {
    let name = &disk.backend.volume;
    let export = format!("{name}{SHARED_SUFFIX}");
    let ask = async || {
        let mut answer = Probe::open(&disk.backend.gateway, &export).await;
        if matches!(answer, Err(Error::NoGateway { .. })) {
            // A disk keeps its first address, even if it was taken over with another.
            answer = Probe::open(&how.options(name)?.gateway, &export).await;
        }
        match answer {
            Ok(_) => Err(refused_as_shared(name)),
            Err(Error::Open { error: OpenError::Unknown(_), .. }) => Ok(()),
            Err(cause) => {
                Err(Failure::unavailable(format!("cannot tell whether volume {name} is shared: {cause}"))
                    .hint("`quoin devices` shows whether its disk works"))
            }
        }
    };
    keep_trying(Deadline::after(how.wait.unwrap_or(Some(WAIT_DEFAULT))), ask).await
}

fn refused_as_shared(name: &str) -> Failure {
    Failure::failed(format!(
        "cannot mount volume {name}: it is shared, and a filesystem is destroyed if two machines mount it"
    ))
    .hint(format!("mount a snapshot of it, or make it a guest's disk with `quoin attach {name} --publish`"))
}

/// Returns the filesystem, and whether it was created.
fn mount(attached: &Attached, how: &Mounting) -> Result<(String, bool), Failure> {
    let (device, volume) = (attached.device.path(), &attached.backend.volume);
    let failure = |cause| error::failure(&cause);
    let tools = Tools::lock(&Places::default().run, volume).map_err(failure)?;
    let content = filesystem::look(&device).map_err(failure)?;
    let plan = filesystem::plan(&content, how.wanted, how.read_only);
    let (kind, formatted) = match plan.map_err(|refusal| refused(attached, &how.name, &refusal))? {
        Plan::Mount(kind) => (kind, false),
        // A database would start afresh, and nobody might notice.
        Plan::Format(_) if how.from_fstab.is_some() => {
            return Err(Failure::failed(format!("cannot mount volume {volume}: it is empty")).hint(format!(
                "if it is new, `quoin mount {volume} {}` creates a filesystem",
                how.directory.display()
            )));
        }
        Plan::Format(kind) => {
            tools.format(&device, kind, false).map_err(failure)?;
            (kind.to_string(), true)
        }
    };
    if how.is_repeatable && attached.mounted_at.contains(&how.directory) {
        return Ok((kind, false));
    }
    if how.from_fstab.is_some() && !how.read_only && attached.mounted_at.is_empty() {
        tools.check(&device, &kind).map_err(failure)?;
    }
    let options = how.from_fstab.as_deref().unwrap_or_default();
    tools.mount(&device, &kind, &how.directory, how.read_only, options).map_err(failure)?;
    Ok((kind, formatted))
}

fn report(attached: &Attached, args: &MountArgs, directory: &Path, kind: &str, formatted: bool) -> Report {
    let (name, volume, device) = (&args.volume, &attached.backend.volume, attached.device);
    let (made, directory) = (if formatted { "a new " } else { "" }, directory.display());
    let json = serde_json::json!({
        "volume": volume,
        "device": device.to_string(),
        "directory": directory.to_string(),
        "filesystem": kind,
        "formatted": formatted,
        "snapshot": (name != volume).then_some(name),
        "permanent": args.permanent,
    });
    let mut text = format!("mounted {name} ({made}{kind} on {device}) on {directory}\n");
    if args.permanent {
        text += &format!(
            "every boot mounts it again; a service waits for it with RequiresMountsFor={directory}\n"
        );
    }
    Report::new(text, json)
}

fn refused(attached: &Attached, name: &str, refusal: &Refusal) -> Failure {
    let (volume, device) = (&attached.backend.volume, attached.device);
    if name != volume {
        return Failure::failed(format!("cannot mount snapshot {name}: {refusal}")).hint(match refusal {
            Refusal::OtherKind { .. } => "mount it without --fs".to_owned(),
            _ => format!("`quoin attach {name}` makes it a read-only disk"),
        });
    }
    let failure = Failure::failed(format!("cannot mount volume {volume}: {refusal}"));
    match refusal {
        Refusal::OtherKind { found, .. } => failure.hint(format!("mount it as it is, with --fs {found} or without --fs")),
        Refusal::NotMountable(_) => {
            failure.hint(format!("run `quoin attach {volume}`, then use {device} with the tools it was made with"))
        }
        Refusal::Unknown => failure.hint(format!(
            "a volume that holds data is never formatted; to erase it, run `quoin attach {volume}`, then `wipefs -a` and \
             mkfs, or `blkdiscard`"
        )),
        Refusal::EmptyReadOnly => failure.hint("mount it without --read-only once, so that a filesystem can be created"),
    }
}
