//! Finds backups by the names of their volumes.

use super::RepositoryArgs;
use super::movers::admit_unconfirmed;
use super::passes::Passes;
use crate::cli::Output;
use crate::command::keys::KeyFlags;
use crate::command::wait::Progress;
use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use crate::view::words;
use clap::Args;
use quoin_backup::{Backup, Error, Repository, Series};
use quoin_cipher::Cipher;
use quoin_mover::current::{self, Contender, IfDamaged, Undecided};
use quoin_mover::{Listed, wrappings};
use quoin_types::WrappedKey;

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
    /// Its data key in all the forms that `volume rewrap` has given it.
    keys: Vec<WrappedKey>,
}

/// Says that a series could not be read completely.
pub(crate) fn warn_of(damage: &impl std::fmt::Display) {
    eprintln!("warning: {damage}; the list of that series may lack backups, or include deleted ones");
}

/// What a command for all volumes lists among its failures for a series of which nothing can be read.
pub(crate) fn unreadable_series(series: Series) -> (String, Failure) {
    let message = format!("no backup of series {series} can be read, so a volume may be missing or outdated");
    let hint = "let the movers read its objects, or restore those from the bucket's versions";
    (format!("series {series}"), Failure::failed(message).hint(hint))
}

/// The two parts of `VOLUME@BACKUP`.
pub(super) fn split(text: &str) -> Result<(&str, &str), Failure> {
    let parts = text.split_once('@').filter(|(volume, _)| !volume.is_empty());
    parts.ok_or_else(|| Failure::bad_usage("name one backup, as VOLUME@BACKUP").hint(LIST_HINT))
}

/// What [`current::choose`] decides. Its warnings are printed.
pub(crate) fn choose<'a>(
    all: &'a [Listed],
    volume: &str,
    name: &str,
    if_damaged: IfDamaged,
) -> Result<(Series, &'a Backup), Failure> {
    let none =
        |what: String| Failure::not_found(format!("the repository has no backup {what}")).hint(LIST_HINT);
    let chosen = current::choose(all, volume, name, if_damaged).map_err(|undecided| match undecided {
        Undecided::NoVolume => none(format!("of a volume {volume}")),
        Undecided::NoBackup => none(format!("{volume}@{name}")),
        Undecided::Several(all) => {
            Failure::bad_usage(format!("{} volumes have had the name {volume}", all.len()))
                .hint(format!("choose one: {}", offer("--series", all.into_iter())))
        }
        Undecided::Outdated(one, successor) => outdated("--series", one, successor),
    })?;
    chosen.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    Ok((chosen.listed.series, chosen.backup))
}

/// A series, and what tells it from others.
pub(crate) fn describe(one: Contender<'_>) -> String {
    let Backup { about, data_bytes, size_bytes, .. } = one.last;
    let time = words::time(about.created_unix_ms).unwrap_or_else(|| "an unknown time".to_owned());
    let sizes = format!("{} of data in {}", Size(*data_bytes), Size(*size_bytes));
    format!("{} ({}@{} of {time}, {sizes})", one.series(), one.name(), about.name)
}

/// The choices, each with the flag that makes it.
pub(super) fn offer<'a>(flag: &str, all: impl Iterator<Item = Contender<'a>>) -> String {
    Vec::from_iter(all.map(|one| format!("{flag} {}", describe(one)))).join(", or ")
}

pub(super) fn outdated(flag: &str, one: Contender<'_>, successor: Series) -> Failure {
    Failure::failed(format!("{} has moved to series {successor}, which cannot be read", one.name()))
        .hint(format!("make that readable, or go back to before the move with {flag} {}", describe(one)))
}

impl BackupName {
    pub(super) async fn find(&self, output: Output, if_damaged: IfDamaged) -> Result<Found, Failure> {
        let (volume, name) = split(&self.backup)?;
        let repository = self.repository.open().await?;
        let reading = quoin_mover::list(&repository, self.series, Some(volume));
        let mut listed =
            Progress::spinner(output).during("reading the list of backups".to_owned(), reading).await?;
        for one in &mut listed {
            one.damage.iter().for_each(warn_of);
            admit_unconfirmed(&mut one.backups, &mut one.unconfirmed);
        }
        let mut passes = Passes::for_name(name, if_damaged);
        let (series, backup) = loop {
            let (series, backup) = choose(&listed, volume, name, if_damaged)?;
            let backup = backup.clone();
            let lacking = match passes.may_pass(series, &backup) {
                // Reading it needs no listing, and verifies everything anyway.
                true => quoin_backup::lacking(&repository, series, backup.id).await.ok().flatten(),
                false => None,
            };
            let Some(error) = lacking else { break (series, backup) };
            let why = format!("backup {volume}@{} is incomplete: {error}", backup.about.name);
            passes.pass_over(listed.iter_mut(), &[(series, backup.id)], Failure::new(Kind::Damaged, why))?;
        };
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

    fn chosen(series: &[(&str, u64)], volume: &str, name: &str) -> Option<u64> {
        let listed = [Listed::of(SERIES, backups(series))];
        choose(&listed, volume, name, IfDamaged::Take).ok().map(|(_, backup)| backup.snapshot)
    }

    #[test]
    fn a_name_does_not_reach_the_backups_that_its_volume_got_after_a_rename() {
        let series = [("db", 10), ("db-old", 20)];
        assert_eq!(["latest", "1", "2"].map(|name| chosen(&series, "db", name)), [Some(1), Some(1), None]);
        assert_eq!(chosen(&series, "db-old", "latest"), Some(2));
    }

    #[test]
    fn the_latest_backup_is_that_of_the_newest_snapshot_even_if_the_clock_went_back_or_its_time_is_unknown() {
        for times in [[20, 10], [10, 0], [0, 10]] {
            assert_eq!(chosen(&times.map(|time| ("db", time)), "db", "latest"), Some(2), "{times:?}");
        }
    }
}
