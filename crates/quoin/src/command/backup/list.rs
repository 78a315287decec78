//! `quoin backup list`.

use super::lookup::warn_of;
use super::{RepositoryArgs, movers};
use crate::client::Client;
use crate::command::volume::lookup;
use crate::command::wait::Progress;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::table::table;
use crate::view::{Report, lists, words};
use clap::Args;
use quoin_backup::{Backup, Pin, PinId, Series};
use quoin_mover::Listed;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only list the backups of volumes that have this name or have had it, or one backup
    #[arg(value_name = "VOLUME[@BACKUP]")]
    volume: Option<String>,
    /// Only list this series
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    /// The repository [default: the only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Read the repository without a cluster, with the settings in this file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// With --config: how long to repeat a request while the repository does not answer
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(num_args = 0..=1, default_missing_value = "60s")]
    wait: Period,
}

async fn read(args: ListArgs, client: &ClientArgs) -> Result<Vec<Listed>, Failure> {
    let ListArgs { volume, series, repository, config, wait } = args;
    let Some(config) = config else {
        let (client, repository) = (&Client::new(client)?, repository.as_deref());
        let (_, mut listed) = movers::list(client, repository, series, volume.as_deref()).await?;
        // A volume that was renamed may have no backup under its present name yet.
        if let Some(name) = volume.filter(|_| series.is_none())
            && let Some(own) =
                lookup::find(client, &name).await?.and_then(|it| Series::from_ids(&it.cluster_id, it.id))
            && listed.iter().all(|one| one.series != own)
        {
            listed.extend(movers::list(client, repository, Some(own), None).await?.1);
        }
        return Ok(listed);
    };
    let repository = RepositoryArgs { config, repository, wait }.open().await?;
    let reading = quoin_mover::list(&repository, series, volume.as_deref());
    Ok(Progress::spinner(client.output).during("reading the list of backups".to_owned(), reading).await?)
}

pub(super) async fn run(mut args: ListArgs, client: &ClientArgs) -> Result<Report, Failure> {
    let given = args.volume.clone().unwrap_or_default();
    let name = given.split_once('@').map(|(volume, name)| {
        args.volume = Some(volume.to_owned());
        name
    });
    let mut listed = read(args, client).await?;
    for backups in listed.iter_mut().flat_map(|one| [&mut one.backups, &mut one.unconfirmed]) {
        backups.retain(|backup| name.is_none_or(|name| backup.about.name == name));
    }
    listed.iter().filter_map(|one| one.damage.as_ref()).for_each(warn_of);
    for object in listed.iter().filter_map(|one| one.stray_pin.as_ref()) {
        eprintln!(
            "warning: {} is not a pin or cannot be read, so the pins of that series are not shown",
            object.escape_debug()
        );
    }
    let pins: Vec<Pinned> = listed
        .iter()
        .flat_map(|one| one.pins.iter().map(|(id, pin)| (one.series, *id, pin.clone())))
        .collect();
    let mut backups: Vec<(Series, &Backup)> =
        listed.iter().flat_map(|one| one.backups.iter().map(|backup| (one.series, backup))).collect();
    backups
        .sort_by_key(|(series, backup)| (&backup.about.volume.name, *series, backup.about.created_unix_ms));

    let has_claims = backups.iter().any(|(_, backup)| words::claim(&backup.about.volume.labels).is_some());
    let mut heading =
        vec!["VOLUME", "BACKUP", "CREATED", "SIZE", "DATA", "UPLOADED", "STATE", "KEY", "SERIES"];
    heading.extend(has_claims.then_some("CLAIM"));
    let unconfirmed: Vec<(Series, &Backup)> =
        listed.iter().flat_map(|one| one.unconfirmed.iter().map(|backup| (one.series, backup))).collect();
    let rows = backups.iter().map(|&(series, backup)| row(series, backup, state(backup)));
    let rows = rows.chain(unconfirmed.iter().map(|&(series, backup)| row(series, backup, "unconfirmed")));
    let mut text = table(&heading, rows.map(|row| row[..heading.len()].to_vec()).collect(), 0, "no backups");
    if !pins.is_empty() {
        text += &format!(
            "\n{}",
            table(&["PINNED", "BY", "SINCE", "PIN"], pins.iter().map(pin_row).collect(), 0, "")
        );
    }
    let unlisted = listed.iter().filter(|one| one.damage.is_some()).map(|one| one.series.to_string());
    let trouble = |one: &Listed| {
        one.damage.as_ref().map(|error| json!({ "series": one.series.to_string(), "error": error }))
    };
    let json = json!({
        "backups": backups.iter().map(shape).collect::<Vec<_>>(),
        "unconfirmed": unconfirmed.iter().map(shape).collect::<Vec<_>>(),
        "unreadable": listed.iter().filter_map(trouble).collect::<Vec<_>>(),
        "pins": pins.iter().map(pin_shape).collect::<Vec<_>>(),
        "series_without_head": unlisted.collect::<Vec<_>>(),
    });
    Ok(Report::new(text, json))
}

/// A pin, and what it says unless it is damaged.
type Pinned = (Series, PinId, Option<Pin>);

fn time(unix_ms: u64) -> String {
    words::time(unix_ms).unwrap_or_else(|| "unknown".to_owned())
}

fn key_name(backup: &Backup) -> Option<String> {
    Some(backup.about.volume.data_key.as_ref()?.parse()?.name().to_string())
}

fn state(backup: &Backup) -> &'static str {
    let sound = if backup.about.is_final { "final" } else { "complete" };
    if backup.is_damaged { "damaged" } else { sound }
}

fn row(series: Series, backup: &Backup, state: &str) -> Vec<String> {
    let about = &backup.about;
    let mut row = vec![about.volume.name.clone(), about.name.clone(), time(about.created_unix_ms)];
    row.extend(
        [backup.size_bytes, backup.data_bytes, backup.uploaded_bytes].map(|bytes| Size(bytes).to_string()),
    );
    row.push(state.to_owned());
    row.push(key_name(backup).unwrap_or_else(|| "-".to_owned()));
    row.push(series.to_string());
    row.push(lists::reported(&words::claim(&about.volume.labels).unwrap_or_default()));
    row
}

fn shape(&(series, backup): &(Series, &Backup)) -> Value {
    let about = &backup.about;
    json!({
        "volume": about.volume.name,
        "name": about.name,
        "series": series.to_string(),
        "id": backup.id.to_string(),
        "created": words::time(about.created_unix_ms),
        "size_bytes": backup.size_bytes,
        "data_bytes": backup.data_bytes,
        "uploaded_bytes": backup.uploaded_bytes,
        "damaged": backup.is_damaged,
        "final": about.is_final,
        "policy": about.policy,
        "claim": words::claim(&about.volume.labels),
        "labels": about.volume.labels,
        "key": key_name(backup),
    })
}

fn pin_row((series, id, pin): &Pinned) -> Vec<String> {
    let cells = match pin {
        Some(Pin { owner, created_unix_ms, backup }) => [
            format!("{}@{}", backup.about.volume.name, backup.about.name),
            owner.clone(),
            time(*created_unix_ms),
        ],
        None => ["unknown"; 3].map(str::to_owned),
    };
    cells.into_iter().chain([format!("{series}/{id}")]).collect()
}

fn pin_shape((series, id, pin): &Pinned) -> Value {
    json!({
        "series": series.to_string(),
        "id": id.to_string(),
        "backup_id": id.backup.to_string(),
        "owner": pin.as_ref().map(|pin| &pin.owner),
        "created": pin.as_ref().and_then(|pin| words::time(pin.created_unix_ms)),
    })
}
