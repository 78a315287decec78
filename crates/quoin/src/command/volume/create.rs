//! `quoin volume create`.

use super::limit::LimitFlags;
use super::size::{size_text, whole_blocks};
use super::{as_asked, lookup};
use crate::client::{Client, Cluster};
use crate::command::labels;
use crate::command::repeat::{RepeatFlag, with_changed};
use crate::command::wait::{Progress, wait_until, while_pending};
use crate::failure::Failure;
use crate::options::value::PoolName;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::{self, CreateVolumeRequest, ReplicaState, Volume, VolumeState};
use quoin_api::{pools, zones};
use quoin_diagnosis::copies::RISK_OF_ONE_ALONE;
use quoin_types::limits::REPLICAS_MAX;
use quoin_types::{Durability, KeyName};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The volume's name, which is also the name of its NBD export
    name: String,
    /// Its size, for example 10GiB. It is rounded up to whole blocks of 4 KiB
    #[arg(long, required_unless_present = "from")]
    size: Option<Size>,
    /// Begin with the contents of this snapshot, or of this volume as it is now. Size, copies and durability default to its own
    #[arg(long, value_name = "VOLUME[@SNAPSHOT]", value_parser = origin)]
    from: Option<v1::SnapshotRef>,
    /// Copy those contents in the background, so that the volume does not need its source afterwards
    #[arg(long, requires = "from")]
    flatten: bool,
    /// Encrypt it, with the key of this name at the gateways. A clone then gets a new data key, and copies all its data [default: as its source]
    #[arg(long, value_name = "KEY")]
    encrypt: Option<KeyName>,
    #[command(flatten)]
    settings: SettingFlags,
    #[command(flatten)]
    repeat: RepeatFlag,
    /// How long to wait until its copies have been created
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(num_args = 0..=1, default_missing_value = "30s")]
    wait: Period,
}

impl CreateArgs {
    fn request(&self) -> Result<CreateVolumeRequest, Failure> {
        self.settings.request(&self.name, self.size, self.encrypt.as_ref())
    }

    /// Checks that a volume that exists is as asked.
    pub(super) fn check(&self, volume: &Volume) -> Result<(), Failure> {
        as_asked::check(volume, &self.request()?, self.from.as_ref(), self.flatten)
    }
}

/// The settings of a new volume.
#[derive(Debug, Args)]
pub(crate) struct SettingFlags {
    /// How many copies to keep, each on a different storage node [default: 3; on two servers with a witness, 2 with --min-copies 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    copies: Option<u32>,
    /// The fewest copies it needs to stay available; 1 lets a volume with two copies survive the loss of one [default: a majority]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    min_copies: Option<u32>,
    /// When writes survive a power failure: after the client's next flush (`flush`), or at once (`write-through`) [default: flush]
    #[arg(long)]
    durability: Option<Durability>,
    /// The pool of disks for its copies [default: that of its source or backup, or else the pool `default`]
    #[arg(long, value_name = "NAME")]
    pool: Option<PoolName>,
    /// Place copies only on storage nodes with these labels, for example ssd=true
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    on: Vec<String>,
    /// Place copies only on storage nodes in these zones
    #[arg(long, value_name = "ZONE,...", value_parser = zones::parse)]
    zones: Option<String>,
    /// Keep one copy on the machine where the volume is used, if that has a storage node
    #[arg(long)]
    local: bool,
    /// Labels of the volume, for example team=search
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    label: Vec<String>,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    /// Keep gateways from opening it until `quoin volume publish` names one
    #[arg(long)]
    pub(crate) guarded: bool,
    /// Let it be published to several gateways, which take turns, so that virtual machines can migrate. Implies --guarded
    #[arg(long)]
    pub(crate) shared: bool,
}

impl SettingFlags {
    /// For commands that do not always create a volume. Clap makes no group of flags that flatten others.
    pub(crate) const IDS: [&str; 13] = [
        "copies",
        "min_copies",
        "durability",
        "pool",
        "on",
        "zones",
        "local",
        "label",
        "iops",
        "bandwidth",
        "burst",
        "guarded",
        "shared",
    ];

    pub(crate) fn request(
        &self,
        name: &str,
        size: Option<Size>,
        encrypt: Option<&KeyName>,
    ) -> Result<CreateVolumeRequest, Failure> {
        let size = size.map(whole_blocks).transpose()?;
        let mut placement = v1::Placement { on: labels::parse(&self.on)?, local: self.local };
        if let Some(PoolName(pool)) = &self.pool {
            placement.on.insert(pools::LABEL.to_owned(), pool.clone());
        }
        if let Some(list) = &self.zones {
            placement.on.insert(zones::KEY.to_owned(), list.clone());
        }
        Ok(CreateVolumeRequest {
            name: name.to_owned(),
            size_bytes: size.map_or(0, |size| size.0),
            replicas: self.copies.unwrap_or(0),
            durability: self.durability.map(v1::Durability::from).unwrap_or_default().into(),
            segment_bytes: 0,
            min_replicas: self.min_copies.unwrap_or(0),
            placement: Some(placement).filter(|wanted| *wanted != v1::Placement::default()),
            labels: labels::parse(&self.label)?,
            limits: self.limits.for_new_volume()?,
            guarded: self.guarded,
            shared: self.shared,
            encrypt: encrypt.map(KeyName::to_string).unwrap_or_default(),
            wrapped_key: Vec::new(),
        })
    }
}

fn origin(text: &str) -> Result<v1::SnapshotRef, &'static str> {
    let (volume, snapshot) = text.split_once('@').map_or((text, None), |(volume, name)| (volume, Some(name)));
    if volume.is_empty() || snapshot == Some("") {
        return Err("write VOLUME@SNAPSHOT, or only VOLUME for what it contains now");
    }
    let (volume_name, name) = (volume.to_owned(), snapshot.unwrap_or_default().to_owned());
    Ok(v1::SnapshotRef { volume_name, name, ..Default::default() })
}

pub(crate) async fn run(client: &Client, args: CreateArgs) -> Result<Report, Failure> {
    let message = format!("creating the copies of {}", args.name);
    let (volume, is_new) =
        Progress::spinner(client.output).during(message, create_and_wait(client, &args)).await?;
    if !is_new {
        let text = format!("volume {} already exists, as asked\n", volume.name);
        return Ok(with_changed(Report::new(text, json::Volume::from(&volume)), false));
    }
    let size = size_text(args.size.unwrap_or(Size(volume.size_bytes)), Size(volume.size_bytes));
    let copies = words::count(volume.replicas as usize, "copy", "copies");
    let from = match &args.from {
        None => String::new(),
        Some(from) if from.name.is_empty() => format!(" from {}", from.volume_name),
        Some(from) => format!(" from {}@{}", from.volume_name, from.name),
    };
    let filling = if volume.fill.is_some() { "; it is being flattened in the background" } else { "" };
    let encrypted =
        volume.key().map(|key| format!(", encrypted with key {}", key.name())).unwrap_or_default();
    let pool =
        if volume.pool() == pools::DEFAULT { String::new() } else { format!(" in pool {}", volume.pool()) };
    let shared = if volume.shared { ", shared" } else { "" };
    let mut text =
        format!("created {}{from}: {size}, {copies}{pool}{shared}{encrypted}{filling}\n", volume.name);
    if args.settings.min_copies.is_none() && volume.min_replicas == 1 {
        text.extend([RISK_OF_ONE_ALONE, "\n"]);
    }
    Ok(with_changed(Report::new(text, json::Volume::from(&volume)), true))
}

/// Also returns whether the volume is new.
async fn create_and_wait(client: &Client, args: &CreateArgs) -> Result<(Volume, bool), Failure> {
    let start = Instant::now();
    let find = async || lookup::find(client, &args.name).await?.map(|found| args.check(&found)).transpose();
    let ((), is_new) = args.repeat.find_or_create(find, create(client, args)).await?;
    Ok((until_ready(client, &args.name, start, args.wait.0).await?, is_new))
}

/// Waits until a new volume can be used, and warns if it lacks copies.
pub(crate) async fn until_ready(
    client: &Client,
    name: &str,
    start: Instant,
    patience: Duration,
) -> Result<Volume, Failure> {
    wait_until(async || match lookup::get(client, name).await? {
        volume if volume.state() == VolumeState::Ready => Ok(Some(volume)),
        volume if start.elapsed() >= patience => Err(still_creating(&volume)),
        _ => Ok(None),
    })
    .await
    .inspect(warn_of_missing_copies)
}

/// Warns if segments have begun with fewer copies, because storage nodes are away.
pub(crate) fn warn_of_missing_copies(volume: &Volume) {
    let is_degraded = |segment: &&v1::Segment| {
        segment.replicas.iter().any(|copy| copy.reason() == v1::ReplicaReason::Degraded)
    };
    let fewest = volume
        .segments
        .iter()
        .filter(is_degraded)
        .flat_map(v1::Segment::halves)
        .map(|voters| voters.len())
        .min();
    if let Some(copies) = fewest.filter(|copies| *copies < volume.replicas as usize) {
        eprintln!(
            "warning: volume {} has only {copies} of its {} copies, because storage nodes are away; it is completed when \
             they are back or replaced",
            volume.name, volume.replicas
        );
    }
}

async fn create(client: &Client, args: &CreateArgs) -> Result<(), Failure> {
    let mut request = args.request()?;
    if let Some(from) = &args.from {
        inherit_pool(client, &from.volume_name, &mut request).await?;
    }
    let ask = async || match args.from.clone() {
        None => client.ask(Cluster::create_volume, request.clone()).await,
        from => {
            let request = v1::CloneVolumeRequest {
                volume: Some(request.clone()),
                from,
                flatten: args.flatten,
                may_share_data_key: false,
            };
            client.ask(Cluster::clone_volume, request).await
        }
    };
    match while_pending(ask).await {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::AlreadyExists => {
            Err(Failure::failed(format!("volume {} already exists", args.name))
                .hint(format!("choose another name, or see `quoin volume show {}`", args.name)))
        }
        Err(status) => Err(status.into()),
    }
}

/// A clone is in the pool of its source, unless it asks for one.
async fn inherit_pool(client: &Client, source: &str, clone: &mut CreateVolumeRequest) -> Result<(), Failure> {
    // If there is no such source, the request for the clone says better what is missing.
    if let Some(source) = lookup::find(client, source).await?.filter(|found| found.pool() != pools::DEFAULT) {
        let on = &mut clone.placement.get_or_insert_default().on;
        on.entry(pools::LABEL.to_owned()).or_insert_with(|| source.pool().to_owned());
    }
    Ok(())
}

fn still_creating(volume: &Volume) -> Failure {
    let replicas = || volume.segments.iter().flat_map(|segment| &segment.replicas);
    let missing = replicas().filter(|replica| replica.state() == ReplicaState::Creating).count();
    let all = words::count(replicas().count(), "copy", "copies");
    Failure::unavailable(format!(
        "volume {} exists, but is still waiting for {missing} of its {all} to be created",
        volume.name
    ))
    .hint("it will become ready when their storage nodes are online: see `quoin status`")
}
