//! Finds backups by the names of their volumes.

use super::RepositoryArgs;
use crate::command::keys::KeyFlags;
use crate::command::terminal::Terminal;
use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use clap::Args;
use quoin_backup::{Backup, Error, Repository, Series};
use quoin_cipher::Cipher;
use quoin_mover::current::IfDamaged;
use quoin_mover::wrappings;
use quoin_restore::listing::{self, LIST_HINT};
use quoin_restore::one;
use quoin_types::WrappedKey;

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
    /// Its data key in all the forms that `volume rewrap` has given it.
    keys: Vec<WrappedKey>,
}

/// Says that a series could not be read completely.
pub(crate) fn warn_of(damage: &impl std::fmt::Display) {
    listing::warn_of(&Terminal::ASKING, damage);
}

/// The two parts of `VOLUME@BACKUP`.
pub(super) fn split(text: &str) -> Result<(&str, &str), Failure> {
    let parts = text.split_once('@').filter(|(volume, _)| !volume.is_empty());
    parts.ok_or_else(|| Failure::bad_usage("name one backup, as VOLUME@BACKUP").hint(LIST_HINT))
}

impl BackupName {
    pub(super) async fn find(&self, output: Output, if_damaged: IfDamaged) -> Result<Found, Failure> {
        let (volume, name) = split(&self.backup)?;
        let repository = self.repository.open().await?;
        let reading = quoin_mover::list(&repository, self.series, Some(volume));
        let mut listed =
            Progress::spinner(output).during("reading the list of backups".to_owned(), reading).await?;
        let check = async |series: Series, backup: &Backup, has_fallback: bool| {
            // Reading it needs no listing, and verifies everything anyway.
            if has_fallback
                && let Ok(Some(error)) = quoin_backup::lacking(&repository, series, backup.id).await
            {
                let why = format!("backup {volume}@{} is incomplete: {error}", backup.about.name);
                return Err(Failure::new(Kind::Damaged, why));
            }
            Ok((series, backup.clone()))
        };
        let (series, backup) =
            one::carry_out(&Terminal::ASKING, &mut listed, (volume, name), if_damaged, check).await?;
        let own = listed.iter().find(|one| one.series == series).expect("it was chosen from these");
        let keys = wrappings(&backup, &own.backups);
        let name = format!("{volume}@{}", backup.about.name);
        Ok(Found {
            repository,
            series,
            backup,
            name,
            head_damage: own.damage.clone().map(Error::Refused),
            keys,
        })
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
        for other in self.keys.iter().filter(|key| !key.has_same_wrapper(&own)) {
            if let Ok(cipher) = keys.cipher(Some(other)).await {
                return Ok(cipher);
            }
        }
        keys.cipher(Some(&own)).await
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use quoin_backup::{Description, JobId, Volume};
    use quoin_types::{ClusterId, VolumeId};

    pub(crate) const SERIES: Series = Series { cluster: ClusterId([1; 16]), volume: VolumeId(1) };

    /// Backups with these volume names and times. Each is named after its snapshot.
    pub(crate) fn backups(series: &[(&str, u64)]) -> Vec<Backup> {
        let backup = |(snapshot, &(volume, created_unix_ms)): (u64, &(&str, u64))| {
            let volume = Volume { name: volume.to_owned(), ..Volume::default() };
            let about =
                Description { name: snapshot.to_string(), created_unix_ms, volume, ..Description::default() };
            let id = JobId { number: snapshot, random: [0; 16] };
            Backup { id, snapshot, size_bytes: 0, data_bytes: 0, uploaded_bytes: 0, is_damaged: false, about }
        };
        (1..).zip(series).map(backup).collect()
    }
}
