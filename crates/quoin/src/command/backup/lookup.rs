//! Finds backups by the names of their volumes.

use super::RepositoryArgs;
use crate::cli::Output;
use crate::command::keys::KeyFlags;
use crate::command::wait::Progress;
use crate::failure::Failure;
use crate::view::words;
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use quoin_backup::{Backup, Description, Error, Listing, Repository, Series};
use quoin_cipher::Cipher;
use quoin_types::WrappedKey;

/// How many series are read at once.
pub(super) const SERIES_AT_ONCE: usize = 16;
const LIST_HINT: &str = "`quoin backup list` shows the backups that exist";

#[derive(Debug, Args)]
pub(super) struct BackupName {
    /// VOLUME@BACKUP, or VOLUME@latest
    backup: String,
    /// The series, if several volumes have had that name
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    #[command(flatten)]
    repository: RepositoryArgs,
}

/// A backup in an open repository.
pub(super) struct Found {
    pub(super) repository: Repository,
    pub(super) series: Series,
    pub(super) backup: Backup,
    /// `VOLUME@BACKUP`, with the backup's real name.
    pub(super) name: String,
    /// Why the series' head could not be read.
    pub(super) head_damage: Option<Error>,
    /// The data key in the last backup of the series, which `volume rewrap` may have wrapped anew.
    last_key: Option<WrappedKey>,
}

/// The backups of one series or of all, and only of those whose volume has ever had this name. A volume's name is in its
/// series' head, so a series that cannot be read is an error even then.
pub(super) async fn listings(
    repository: &Repository,
    series: Option<Series>,
    volume: Option<&str>,
    output: Output,
) -> Result<Vec<(Series, Listing)>, Failure> {
    let all = async {
        let series = match series {
            Some(series) => [series].into(),
            None => repository.series().await?,
        };
        let read = stream::iter(series)
            .map(async |series| repository.backups(series).await.map(|listing| (series, listing)));
        let is_wanted = |listing: &Listing| {
            let has_name = |name| listing.backups.iter().any(|backup| backup.about.volume.name == name);
            volume.is_none_or(has_name) || listing.backups.is_empty() && listing.damage.is_some()
        };
        let wanted =
            read.buffered(SERIES_AT_ONCE).try_filter(|(_, listing)| std::future::ready(is_wanted(listing)));
        wanted.try_collect::<Vec<_>>().await
    };
    let all = Progress::spinner(output).during("reading the list of backups".to_owned(), all).await?;
    for damage in all.iter().filter_map(|(_, listing)| listing.damage.as_ref()) {
        eprintln!(
            "warning: {damage}; the backups of that series were found without it, and may include deleted ones"
        );
    }
    Ok(all)
}

impl BackupName {
    pub(super) async fn find(&self, output: Output) -> Result<Found, Failure> {
        let Some((volume, name)) = self.backup.split_once('@') else {
            return Err(
                Failure::bad_usage("name one backup, as VOLUME@BACKUP or VOLUME@latest").hint(LIST_HINT)
            );
        };
        let repository = self.repository.open().await?;
        let mut listings = listings(&repository, self.series, Some(volume), output).await?;
        listings.retain(|(_, listing)| !listing.backups.is_empty());
        // A new cluster's empty volume may have the name of the one that was lost, so the newest is no safe guess.
        if listings.len() > 1 {
            let choices: Vec<_> = listings.iter().map(|(series, listing)| choice(*series, listing)).collect();
            return Err(Failure::bad_usage(format!("{} volumes have had the name {volume}", choices.len()))
                .hint(format!("choose one: {}", choices.join(", or "))));
        }
        let none =
            |what: String| Failure::not_found(format!("the repository has no backup {what}")).hint(LIST_HINT);
        let (series, listing) = listings.pop().ok_or_else(|| none(format!("of a volume {volume}")))?;
        let backup = match name {
            Description::LATEST => latest(&listing),
            _ => listing.backups.iter().rfind(|backup| backup.about.name == name),
        };
        let backup = backup.cloned().ok_or_else(|| none(self.backup.clone()))?;
        let name = format!("{volume}@{}", backup.about.name);
        let last_key = listing.backups.last().and_then(|last| last.about.volume.data_key.as_ref()?.parse());
        Ok(Found { repository, series, backup, name, head_damage: listing.damage, last_key })
    }
}

impl Found {
    /// What the JSON of every command about one backup has, and these fields.
    pub(super) fn json(&self, mut fields: serde_json::Value) -> serde_json::Value {
        fields["volume"] = self.backup.about.volume.name.clone().into();
        fields["name"] = self.backup.about.name.clone().into();
        fields["series"] = self.series.to_string().into();
        fields["id"] = self.backup.id.to_string().into();
        fields["size_bytes"] = self.backup.size_bytes.into();
        fields
    }

    /// The cipher for its data, if its volume is encrypted.
    pub(super) async fn cipher(&self, keys: &KeyFlags) -> Result<Option<Cipher>, Failure> {
        let Some(stored) = &self.backup.about.volume.data_key else { return Ok(None) };
        let own = stored.parse().ok_or_else(|| {
            Failure::failed(format!("the data key of {} has an unknown form", self.name))
                .hint("use the version of Quoin that made the backup, or a later one")
        })?;
        // The key that wrapped it then may have been retired since.
        if let Some(last) = self.last_key.as_ref().filter(|last| last.id() == own.id() && **last != own)
            && let Ok(cipher) = keys.cipher(Some(last)).await
        {
            return Ok(cipher);
        }
        keys.cipher(Some(&own)).await
    }
}

fn latest(listing: &Listing) -> Option<&Backup> {
    listing.backups.iter().max_by_key(|backup| backup.about.created_unix_ms)
}

fn choice(series: Series, listing: &Listing) -> String {
    let time = latest(listing).and_then(|backup| words::time(backup.about.created_unix_ms));
    format!("--series {series} (last backup: {})", time.as_deref().unwrap_or("unknown"))
}
