//! `quoin backup restore`.

use super::lookup::split;
use super::movers;
use super::restore_all::{self, AllArgs};
use crate::client::{Client, Cluster};
use crate::command::terminal::Terminal;
use crate::command::volume::create::{SettingFlags, until_ready};
use crate::command::volume::flatten::{FillWait, filled_within};
use crate::command::volume::rollback::{RollbackFlags, roll_back};
use crate::command::wait::{Progress, while_pending};
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::{Report, json, words};
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_backup::{Backup, Series};
use quoin_mover::current::IfDamaged;
use quoin_restore::listing::reference;
use quoin_restore::one;
use quoin_restore::returning::Unbound;
use quoin_types::KeyName;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// How long to wait until all copies of a new volume have been created.
pub(super) const CREATED_WITHIN: Duration = Duration::from_secs(30);
/// The flags that only apply to a new volume, besides its settings, and those that only apply in place.
const FOR_NEW: [&str; 3] = ["size", "encrypt", "anywhere"];
const FOR_IN_PLACE: [&str; 2] = ["yes", "allow_data_loss"];
/// The arguments that only apply to a single backup.
const FOR_ONE: [&str; 6] = ["backup", "to", "in_place", "series", "size", "for_in_place"];

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("target").required(true).multiple(true).args(["to", "in_place", "all"]),
    group = ArgGroup::new("for_new").multiple(true).args(FOR_NEW).args(SettingFlags::IDS).conflicts_with("in_place"),
    group = ArgGroup::new("for_in_place").multiple(true).args(FOR_IN_PLACE).requires("in_place"),
    after_help = "A new volume has the backup's settings and labels, unless flags say otherwise."
)]
pub(crate) struct RestoreArgs {
    /// VOLUME@BACKUP, or VOLUME@latest
    #[arg(required_unless_present = "all")]
    backup: Option<String>,
    /// The name of the new volume. With --in-place: of the existing one [default: VOLUME]
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Roll an existing volume back to the backup. Only what differs is downloaded
    #[arg(long)]
    in_place: bool,
    /// Restore the newest backup of each volume of a cluster, under its own name. It is safe to repeat
    #[arg(long, conflicts_with_all = FOR_ONE)]
    all: bool,
    /// The series, if several volumes have had that name
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    pub(super) repository: Option<String>,
    #[command(flatten)]
    pub(super) wait: FillWait,
    /// Write nothing to the repository. If any cluster deletes the backup meanwhile, what is not copied yet is lost
    #[arg(long)]
    no_pin: bool,
    /// Do not make sure first that all the backup's objects exist. Reading what is lost then fails
    #[arg(long)]
    pub(super) allow_incomplete: bool,
    /// A larger size than the backup's
    #[arg(long, help_heading = "New volume")]
    size: Option<Size>,
    /// Encrypt it, with the key of this name at the gateways [default: as the backup]
    #[arg(long, value_name = "KEY", help_heading = "New volume")]
    encrypt: Option<KeyName>,
    /// Ignore the placement that the backup has recorded
    #[arg(long, help_heading = "New volume", conflicts_with_all = ["on", "local"])]
    anywhere: bool,
    #[command(flatten, next_help_heading = "New volume")]
    settings: SettingFlags,
    #[command(flatten, next_help_heading = "Checks")]
    pub(super) rollback: RollbackFlags,
    #[command(flatten, next_help_heading = "With --all")]
    pub(super) which: AllArgs,
}

impl RestoreArgs {
    /// What the flags say about a new volume.
    pub(super) fn request(&self, name: &str) -> Result<v1::CreateVolumeRequest, Failure> {
        let mut wanted = self.settings.request(name, self.size, self.encrypt.as_ref())?;
        wanted.placement = wanted.placement.or(self.anywhere.then(v1::Placement::default));
        Ok(wanted)
    }

    fn risks(&self) -> v1::RestoreRisks {
        v1::RestoreRisks { no_pin: self.no_pin, incomplete: self.allow_incomplete }
    }

    fn restoring(&self, wanted: v1::CreateVolumeRequest, backup: v1::BackupRef) -> v1::RestoreVolumeRequest {
        v1::RestoreVolumeRequest {
            volume: Some(wanted),
            backup: Some(backup),
            risks: Some(self.risks()),
            despite_space: self.rollback.ignore_space,
            ..Default::default()
        }
    }
}

pub(crate) async fn run(client: &Client, args: &RestoreArgs) -> Result<Report, Failure> {
    let Some(backup) = &args.backup else { return restore_all::run(client, args).await };
    let (volume, name) = split(backup)?;
    let (repository, mut listed) =
        movers::list(client, args.repository.as_deref(), args.series, Some(volume)).await?;
    let if_damaged = if args.allow_incomplete { IfDamaged::Take } else { IfDamaged::PassOver };
    let attempt =
        async |series: Series, backup: &Backup, _| restore(client, args, &repository, series, backup).await;
    one::carry_out(&Terminal::ASKING, &mut listed, (volume, name), if_damaged, attempt).await
}

async fn restore(
    client: &Client,
    args: &RestoreArgs,
    repository: &str,
    series: Series,
    backup: &Backup,
) -> Result<Report, Failure> {
    let volume = backup.about.volume.name.as_str();
    let title = format!("backup {volume}@{}", backup.about.name);
    if backup.is_damaged {
        eprintln!("warning: a check has found damage in {title}; reading the lost parts will fail");
    }
    let unbound = Unbound::Copy.label(&backup.about.volume.labels);
    let (backup, to) = (reference(repository, series, backup), args.to.as_deref().unwrap_or(volume));
    if !args.in_place && args.rollback.dry_run {
        return dry_run(client, args, backup, to, &title).await;
    }
    if !args.in_place {
        let mut wanted = args.request(to)?;
        wanted.labels.extend(unbound);
        return to_new_volume(client, args, backup, wanted, &title).await;
    }
    let to = vec![v1::SnapshotRef { volume_name: to.to_owned(), ..Default::default() }];
    let request =
        v1::RollBackRequest { to, backup: Some(backup), risks: Some(args.risks()), ..Default::default() };
    roll_back(client, request, &title, &args.rollback, args.wait).await
}

/// Restores a backup to a new volume, and returns as soon as that can be used.
pub(super) async fn create(
    client: &Client,
    args: &RestoreArgs,
    wanted: v1::CreateVolumeRequest,
    backup: v1::BackupRef,
) -> Result<v1::Volume, Failure> {
    let name = wanted.name.clone();
    let request = args.restoring(wanted, backup);
    while_pending(async || client.ask(Cluster::restore_volume, request.clone()).await).await?;
    until_created(client, &name).await
}

/// Fails as [`create`] would, but creates nothing. Only a backup that lacks objects gives the kind `Damaged`.
pub(super) async fn rehearse(
    client: &Client,
    args: &RestoreArgs,
    wanted: v1::CreateVolumeRequest,
    backup: v1::BackupRef,
) -> Result<v1::RestorePlan, Status> {
    let request = v1::PlanRestoreRequest { restore: Some(args.restoring(wanted, backup)) };
    while_pending(async || client.ask(Cluster::plan_restore, request.clone()).await).await
}

pub(super) async fn until_created(client: &Client, name: &str) -> Result<v1::Volume, Failure> {
    until_ready(client, name, Instant::now(), CREATED_WITHIN).await
}

async fn dry_run(
    client: &Client,
    args: &RestoreArgs,
    backup: v1::BackupRef,
    name: &str,
    title: &str,
) -> Result<Report, Failure> {
    let backup_name = backup.name.clone();
    let checking = rehearse(client, args, args.request(name)?, backup);
    let plan = Progress::spinner(client.output).during("checking".to_owned(), checking).await?;
    let key = Some(plan.key.as_str()).filter(|key| !key.is_empty());
    let text = format!(
        "would restore {name} from {title}: {}\n  that takes {} of the {} that are free\nnothing was changed\n",
        in_words(plan.size_bytes, plan.replicas, key),
        Size(plan.space_bytes),
        Size(plan.free_bytes)
    );
    let json = serde_json::json!({
        "volume": name,
        "backup": backup_name,
        "size_bytes": plan.size_bytes,
        "replicas": plan.replicas,
        "key": key,
        "space_bytes": plan.space_bytes,
        "free_bytes": plan.free_bytes,
    });
    Ok(Report::new(text, json))
}

fn in_words(size_bytes: u64, replicas: u32, key: Option<&str>) -> String {
    let encrypted = key.map(|key| format!(", encrypted with key {key}")).unwrap_or_default();
    format!("{}, {}{encrypted}", Size(size_bytes), words::count(replicas as usize, "copy", "copies"))
}

async fn to_new_volume(
    client: &Client,
    args: &RestoreArgs,
    backup: v1::BackupRef,
    wanted: v1::CreateVolumeRequest,
    title: &str,
) -> Result<Report, Failure> {
    let name = wanted.name.clone();
    let creating = create(client, args, wanted, backup);
    let mut volume = Progress::spinner(client.output).during(format!("creating {name}"), creating).await?;
    if let Some(deadline) = args.wait.deadline() {
        volume = filled_within(client, &volume, true, deadline).await?;
    }
    let key = volume.key().map(|key| key.name().to_string());
    let about =
        format!("{name} from {title}: {}", in_words(volume.size_bytes, volume.replicas, key.as_deref()));
    let text = match volume.source {
        None => format!("restored {about}\n"),
        Some(_) => format!(
            "restoring {about}\nIt can be used now, and is filled in the background: see `quoin volume show {name}`\n"
        ),
    };
    Ok(Report::new(text, json::Volume::from(&volume)))
}
