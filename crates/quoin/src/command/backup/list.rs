//! `quoin backup list`.

use super::RepositoryArgs;
use super::lookup::{SERIES_AT_ONCE, listings};
use crate::cli::Output;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::table::table;
use crate::view::{Report, words};
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use quoin_backup::{Backup, Error, Pin, PinId, Repository, Series};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Only list the backups of volumes that have had this name
    volume: Option<String>,
    /// Only list this series
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    #[command(flatten)]
    repository: RepositoryArgs,
}

pub(super) async fn run(args: &ListArgs, output: Output) -> Result<Report, Failure> {
    let repository = args.repository.open().await?;
    let listings = listings(&repository, args.series, args.volume.as_deref(), output).await?;
    let pins = stream::iter(&listings).map(|(series, _)| pins(&repository, *series));
    let pins = pins.buffered(SERIES_AT_ONCE).try_concat().await?;
    let mut backups: Vec<(Series, &Backup)> = listings
        .iter()
        .flat_map(|(series, listing)| listing.backups.iter().map(|backup| (*series, backup)))
        .collect();
    backups
        .sort_by_key(|(series, backup)| (&backup.about.volume.name, *series, backup.about.created_unix_ms));

    let heading = ["VOLUME", "BACKUP", "CREATED", "SIZE", "DATA", "UPLOADED", "STATE", "KEY", "SERIES"];
    let mut text = table(&heading, backups.iter().map(row).collect(), 0, "no backups");
    if !pins.is_empty() {
        text += &format!(
            "\n{}",
            table(&["PINNED", "BY", "SINCE", "PIN"], pins.iter().map(pin_row).collect(), 0, "")
        );
    }
    let unlisted =
        listings.iter().filter(|(_, listing)| listing.damage.is_some()).map(|(series, _)| series.to_string());
    let json = json!({
        "backups": backups.iter().map(shape).collect::<Vec<_>>(),
        "pins": pins.iter().map(pin_shape).collect::<Vec<_>>(),
        "series_without_head": unlisted.collect::<Vec<_>>(),
    });
    Ok(Report::new(text, json))
}

/// A pin, and what it says unless it is damaged.
type Pinned = (Series, PinId, Option<Pin>);

async fn pins(repository: &Repository, series: Series) -> Result<Vec<Pinned>, Error> {
    let ids = match quoin_backup::pins(repository, series).await {
        // A stray file stops collections, but must not hide the backups from somebody who needs one.
        Err(Error::StrangePin { object }) => {
            eprintln!(
                "warning: {} is not a pin, so the pins of that series are not shown",
                object.escape_debug()
            );
            Vec::new()
        }
        ids => ids?,
    };
    let mut pins = Vec::new();
    for id in ids {
        match quoin_backup::read_pin(repository, series, id).await {
            Err(Error::Missing { .. }) => {}
            Err(Error::Damaged { .. }) => pins.push((series, id, None)),
            pin => pins.push((series, id, Some(pin?))),
        }
    }
    Ok(pins)
}

fn time(unix_ms: u64) -> String {
    words::time(unix_ms).unwrap_or_else(|| "unknown".to_owned())
}

fn row(&(series, backup): &(Series, &Backup)) -> Vec<String> {
    let about = &backup.about;
    let mut row = vec![about.volume.name.clone(), about.name.clone(), time(about.created_unix_ms)];
    row.extend(
        [backup.size_bytes, backup.data_bytes, backup.uploaded_bytes].map(|bytes| Size(bytes).to_string()),
    );
    let key = about.volume.data_key.as_ref().map_or("-", |key| &key.key_name);
    row.extend([if backup.is_damaged { "damaged" } else { "complete" }, key].map(str::to_owned));
    row.push(series.to_string());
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
        "policy": about.policy,
        "labels": about.volume.labels,
        "key": about.volume.data_key.as_ref().map(|key| &key.key_name),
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
