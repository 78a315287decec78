//! Which backups of a listing count, and how requests and messages name them.

use crate::{Caller, Obstacle, Question};
use quoin_api::v1;
use quoin_backup::{Backup, Notice, NoticeId, Series};
use quoin_diagnosis::states::time;
use quoin_mover::Listed;
use quoin_mover::current::{Contender, is_unreadable};
use quoin_types::units::size::Size;

/// The hint for a backup that was not found.
pub const LIST_HINT: &str = "`quoin backup list` shows the backups that exist";

/// Says that a series could not be read completely.
pub fn warn_of(caller: &impl Caller, damage: &impl std::fmt::Display) {
    caller.warn(&format!("{damage}; the list of that series may lack backups, or include deleted ones"));
}

/// For a restore, the unconfirmed backups count too. Warns of all that is in doubt.
pub(crate) fn for_restore(caller: &impl Caller, listed: &mut [Listed]) {
    for one in listed {
        one.damage.iter().for_each(|damage| warn_of(caller, damage));
        admit_unconfirmed(caller, one);
    }
}

/// Moves the backups of a series that no head lists to the others, and says so.
pub(crate) fn admit_unconfirmed(caller: &impl Caller, listed: &mut Listed) {
    for Backup { about, .. } in &listed.unconfirmed {
        caller.warn(&format!(
            "backup {}@{} is unconfirmed: its head is lost or not written yet, but it can be used",
            about.volume.name, about.name
        ));
    }
    listed.backups.append(&mut listed.unconfirmed);
}

/// What a plan for all volumes lists among its failures for the series of which nothing can be read.
pub(crate) fn unreadable<E: From<Question>>(all: &[Listed]) -> Vec<(String, E)> {
    let failure = |Listed { series, .. }: &Listed| {
        let message =
            format!("no backup of series {series} can be read, so a volume may be missing or outdated");
        let hint = "let the movers read its objects, or restore those from the bucket's versions";
        (format!("series {series}"), Question::new(Obstacle::Other, message).hint(hint).into())
    };
    all.iter().filter(|one| is_unreadable(one)).map(failure).collect()
}

/// How a request names a backup.
pub fn reference(repository: &str, series: Series, backup: &Backup) -> v1::BackupRef {
    v1::BackupRef {
        repository_id: Vec::new(),
        repository: repository.to_owned(),
        cluster_id: series.cluster.0.to_vec(),
        volume_id: series.volume.0,
        volume: backup.about.volume.name.clone(),
        name: backup.about.name.clone(),
        id: Some(quoin_mover::head_of(backup.id)),
    }
}

/// A series, and what tells it from others.
pub(crate) fn describe(one: Contender<'_>) -> String {
    let Backup { about, data_bytes, size_bytes, .. } = one.last;
    let time = time(about.created_unix_ms).unwrap_or_else(|| "an unknown time".to_owned());
    let sizes = format!("{} of data in {}", Size(*data_bytes), Size(*size_bytes));
    format!("{} ({}@{} of {time}, {sizes})", one.series(), one.name(), about.name)
}

/// The choices, each with the flag that makes it.
pub(crate) fn offer<'a>(flag: &str, all: impl Iterator<Item = Contender<'a>>) -> String {
    Vec::from_iter(all.map(|one| format!("{flag} {}", describe(one)))).join(", or ")
}

pub(crate) fn outdated(flag: &str, one: Contender<'_>, successor: Series) -> Question {
    Question::new(
        Obstacle::Replaced,
        format!("{} has moved to series {successor}, which cannot be read", one.name()),
    )
    .hint(format!("make that readable, or go back to before the move with {flag} {}", describe(one)))
}

/// The last of the promotions that count, in words.
pub fn last_promotion(listed: &Listed, counts: impl Fn(NoticeId) -> bool) -> Option<String> {
    let notices = listed.notices.iter().filter(|(id, _)| counts(*id)).map(|(_, notice)| notice.as_ref());
    Some(match notices.max_by_key(|notice| notice.map(|one| one.created_unix_ms))? {
        Some(Notice { series, volume, created_unix_ms }) => {
            let time = time(*created_unix_ms).unwrap_or_else(|| "an unknown time".to_owned());
            format!("standby {volume} (series {series}) was promoted at {time}")
        }
        None => "a standby was promoted".to_owned(),
    })
}
