//! `quoin volume rewrap`.

use super::former_key::reasons_to_keep;
use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::{Progress, while_pending};
use crate::failure::Failure;
use crate::view::{Report, json, words};
use clap::{ArgGroup, Args};
use futures_util::{StreamExt, stream};
use quoin_api::v1::{ListVolumesRequest, RewrapVolumeRequest, Volume, VolumeState};
use quoin_rpc::Refusal;
use quoin_types::KeyName;
use tonic::Status;

/// How many volumes are rewrapped at once. Each waits for a heartbeat.
const AT_ONCE: usize = 16;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["name", "from_key"]))]
pub(crate) struct RewrapArgs {
    /// The volume's name
    name: Option<String>,
    /// Instead, all volumes that need this key now, including deleted ones that are kept for their snapshots
    #[arg(long, value_name = "KEY")]
    from_key: Option<KeyName>,
    /// The name of the new key. A gateway must have both
    #[arg(long, value_name = "KEY")]
    key: KeyName,
}

pub(crate) async fn run(client: &Client, args: RewrapArgs) -> Result<Report, Failure> {
    if let Some(former) = &args.from_key {
        return rewrap_all(client, former, &args.key).await;
    }
    let volume = lookup::get(client, &args.name.unwrap_or_default()).await?;
    let former = volume.key().map(|key| key.name().clone()).filter(|former| *former != args.key);
    let message = format!("waiting for a gateway to fetch key {}", args.key);
    let work = async { rewrap(client, &volume, &args.key).await.map_err(Failure::from) };
    let volume = Progress::spinner(client.output).during(message, work).await?;
    let mut text = format!("{} now needs key {}\n", volume.name, args.key);
    if let Some(former) = former {
        text += &format!(
            "If it has backups, keep key {former} until it is backed up again to each repository.\n"
        );
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

async fn rewrap(client: &Client, volume: &Volume, key: &KeyName) -> Result<Volume, Status> {
    let request = RewrapVolumeRequest { volume: Some(volume.reference()), key: key.to_string() };
    while_pending(async || client.ask(Cluster::rewrap_volume, request.clone()).await).await
}

/// Lists the volumes again until none is left, because a clone that is made meanwhile may still get the former key.
async fn rewrap_all(client: &Client, former: &KeyName, key: &KeyName) -> Result<Report, Failure> {
    if former == key {
        return Err(
            Failure::bad_usage("--from-key and --key name the same key").hint("a new key needs a new name")
        );
    }
    let needs_it = |volume: &Volume| {
        volume.state() != VolumeState::Deleting && volume.key().is_some_and(|own| own.name() == former)
    };
    let (mut bar, mut names) = (Progress::new(client.output, "{bar:30} {elapsed} {msg}"), Vec::new());
    loop {
        let all = ListVolumesRequest {
            without_segments: true,
            with_retained: true,
            with_bin: true,
            ..Default::default()
        };
        let left = client.volumes(all, needs_it).await?;
        if left.is_empty() {
            break;
        }
        let total = names.len() + left.len();
        let mut results = stream::iter(&left)
            .map(|one| async move { (one, rewrap(client, one, key).await) })
            .buffered(AT_ONCE);
        while let Some((volume, result)) = results.next().await {
            match result {
                Ok(_) => names.push(volume.name.clone()),
                Err(status) if Refusal::from(&status).code == "volume_gone" => {}
                Err(status) => {
                    let failure = Failure::from(status);
                    let message =
                        format!("volume {} still needs key {former}: {}", volume.name, failure.message);
                    return Err(Failure { message, ..failure });
                }
            }
            bar.show(names.len() as u64, total as u64, volume.name.clone());
        }
    }
    let count = words::count(names.len(), "volume", "volumes");
    drop(bar);
    let reasons = reasons_to_keep(client, former).await?;
    let advice = match reasons.is_empty() {
        true => format!("no volume needs key {former} now, and no backup in the movers' repositories"),
        false => format!(
            "keep key {former}:\n  {}\nOnce a volume is backed up again, its new key also opens its earlier backups. \
             Repeat this command to see what is left.",
            reasons.join("\n  ")
        ),
    };
    let text = format!("rewrapped {count} with key {key}; {advice}\n");
    let json = serde_json::json!({
        "from_key": former.as_str(),
        "key": key.as_str(),
        "volumes": names,
        "reasons_to_keep": reasons,
    });
    Ok(Report::new(text, json))
}
