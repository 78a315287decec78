//! The jobs of rule B15, which read backups back and note damage, and what the managers are told about that.

use quoin_api::v1;
use quoin_backup::{Damage, Error, Head, JobId, Order, Repository};

pub(crate) async fn read_back(
    repository: &Repository,
    order: Order,
    task: &v1::ReadBackTask,
) -> Result<v1::SeriesFindings, Error> {
    let part =
        quoin_backup::read_back(repository, order.series, order.accepted, &task.after, task.is_thorough)
            .await?;
    let newest = part.head.as_ref().and_then(|(_, head)| head.backups.last());
    let done = v1::ReadBackPart {
        last: part.last.unwrap_or_default(),
        read_bytes: part.read_bytes,
        total_bytes: part.total_bytes,
        refused: part.refused,
        refusal: part.refusal.map(|error| error.to_string()).unwrap_or_default(),
        volume: newest.map(|backup| backup.about.volume.name.clone()).unwrap_or_default(),
        backed_up_unix_ms: newest.map_or(0, |backup| backup.about.created_unix_ms),
    };
    Ok(v1::SeriesFindings {
        marks: part.head.as_ref().map(|(job, head)| marks(*job, head)),
        damage: part.damage.map(to_message),
        part: Some(done),
        volumes: Vec::new(),
    })
}

/// Finds the series of the order's cluster.
pub(crate) async fn search(repository: &Repository, order: Order) -> Result<v1::SeriesFindings, Error> {
    let own = repository.series().await?.into_iter().filter(|series| series.cluster == order.series.cluster);
    Ok(v1::SeriesFindings { volumes: own.map(|series| series.volume.0).collect(), ..Default::default() })
}

/// What the managers learn from a job that has written its head. That job is done even if the head cannot be read now.
pub(crate) async fn after_head(
    repository: &Repository,
    order: Order,
    damage: Option<Damage>,
) -> v1::SeriesFindings {
    let head = repository.head_of(order.series, order.job).await.ok();
    let marks = head.map(|head| marks(order.job, &head));
    v1::SeriesFindings { marks, damage: damage.map(to_message), ..Default::default() }
}

fn marks(job: JobId, head: &Head) -> v1::SeriesMarks {
    let marked = head.backups.iter().filter(|backup| backup.is_damaged);
    v1::SeriesMarks {
        head: job.number,
        backups: marked.map(|backup| backup.id.number).collect(),
        has_newest: head.backups.last().is_some_and(|newest| newest.is_damaged),
    }
}

fn to_message(Damage { backups, packs, has_more_packs, examined, cause }: Damage) -> v1::BackupDamage {
    let packs = packs.iter().map(ToString::to_string).collect();
    v1::BackupDamage { backups: backups.into_iter().collect(), packs, has_more_packs, examined, cause }
}

pub(crate) fn damage_in(message: v1::BackupDamage) -> Option<Damage> {
    let v1::BackupDamage { backups, packs, has_more_packs, examined, cause } = message;
    let packs = packs.iter().map(|pack| pack.parse().ok()).collect::<Option<_>>()?;
    Some(Damage { backups: backups.into_iter().collect(), packs, has_more_packs, examined, cause })
}
