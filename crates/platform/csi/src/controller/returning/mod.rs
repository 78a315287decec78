//! Claims whose class has `restoreFrom` get the data of the last claim with their name. [`quoin_restore::returning`]
//! decides which that is; this asks the managers and the movers, and carries it out.

mod deletion;
mod listings;

pub(super) use deletion::{kept_volumes, release_snapshot, take_last_snapshot};

use super::order::{Order, restoring};
use super::source::Contents;
use super::{ask, names};
use crate::{CLAIM_LABEL, NAMESPACE_LABEL, SnapshotHandle};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use listings::Listings;
use quoin_api::v1 as api;
use quoin_backup::{Backup, JobId, Series};
use quoin_cluster::{Labels, rules};
use quoin_mover::current::RESTORED_FROM;
use quoin_os::clock;
use quoin_restore::Question;
use quoin_restore::all::{AT_ONCE, restored_from};
use quoin_restore::listing::reference;
use quoin_restore::returning::{Backups, Chosen, Claim, Deleted, Finding, Origin, Race, deleted_volume};
use quoin_rpc::{Managers, Refusal};
use quoin_types::SnapshotId;
use std::collections::BTreeMap;
use tokio::sync::Mutex;
use tonic::{Code, Result, Status};

const RESTORE_FROM: &str = "restoreFrom";
const SITE: &str = "site";

/// The repository and the site in a StorageClass's parameters, if it has them.
fn read_class(parameters: &BTreeMap<String, String>) -> Result<Option<(&str, &str)>> {
    let checked = |key: &str, what| {
        let value = parameters.get(key).map(|value| value.trim()).ok_or_else(|| {
            Status::invalid_argument(format!(
                "the parameters `{RESTORE_FROM}` and `{SITE}` go together: add `{key}`"
            ))
        })?;
        rules::check_member_name(value, what).map(|()| value).map_err(|_| {
            Status::invalid_argument(format!(
                "the parameter `{key}` must be the name of {what}, with 1 to 63 letters, digits and . _ -, not {value:?}"
            ))
        })
    };
    if !parameters.contains_key(RESTORE_FROM) && !parameters.contains_key(SITE) {
        return Ok(None);
    }
    Ok(Some((checked(RESTORE_FROM, "a repository")?, checked(SITE, "a site")?)))
}

/// The site that a StorageClass with these parameters names, if its claims return.
pub fn site_of_class(parameters: &BTreeMap<String, String>) -> Option<&str> {
    read_class(parameters).ok()?.map(|(_, site)| site)
}

/// The claim of a request, if its class says that it returns.
pub(super) fn claim(parameters: &BTreeMap<String, String>, is_block: bool) -> Result<Option<Claim>> {
    let Some((repository, site)) = read_class(parameters)? else { return Ok(None) };
    let mut labels = names::labels(parameters);
    // Without its names, it would look like a claim that has never existed.
    let (namespace, name) = labels.remove(NAMESPACE_LABEL).zip(labels.remove(CLAIM_LABEL)).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the parameter `{RESTORE_FROM}` needs the claim's namespace and name: start csi-provisioner with \
             --extra-create-metadata"
        ))
    })?;
    Ok(Some(Claim { namespace, name, is_block, repository: repository.to_owned(), site: site.to_owned() }))
}

/// What the calls for returning claims share.
#[derive(Default)]
pub(super) struct Returns {
    listings: Listings,
    /// Held until a volume that fixes the instant of its group exists, so that the other members find it. This saves work;
    /// [`Returns::confirm`] catches what it misses.
    groups: Mutex<()>,
}

impl Returns {
    /// Creates the claim's volume, or says why it has to wait.
    pub(super) async fn create(&self, claim: &Claim, order: &Order<'_>) -> Result<api::Volume> {
        self.find_and_create(claim, order).await.map_err(|status| match status.code() {
            // The provisioner would try another node, which hides the reason.
            Code::ResourceExhausted | Code::NotFound => Status::failed_precondition(status.message()),
            _ => status,
        })
    }

    /// Fails unless the claim may get this volume. One that has lost a [`Race`] is deleted, so the next call chooses again.
    pub(super) async fn confirm(
        &self,
        managers: &Managers,
        claim: &Claim,
        volume: &api::Volume,
    ) -> Result<()> {
        let Some(race) = Race::of(volume) else { return Ok(()) };
        // The volume exists, so the provisioner must not take a failure for a final answer.
        self.judge(managers, claim, volume, race)
            .await
            .map_err(|status| Status::unavailable(status.message()))
    }

    async fn judge(
        &self,
        managers: &Managers,
        claim: &Claim,
        volume: &api::Volume,
        race: Race<'_>,
    ) -> Result<()> {
        let restored = labelled(managers, &[RESTORED_FROM.to_owned()]).await?;
        if restored.iter().all(|one| one.id != volume.id) {
            return Err(Status::unavailable("the claim's volume is missing from the managers' list"));
        }
        let rivals = race.rivals(&restored);
        if rivals.is_empty() {
            return Ok(());
        }
        let (_, listing) = self.listings.next(managers, &claim.repository, &volume.name).await?;
        let listed = listing.as_deref().map_err(Status::unavailable)?;
        let Some(winner) = race.lost_to(&rivals, listed).map_err(waits)? else { return Ok(()) };
        let unused =
            api::DeleteVolumeRequest { unused: Some(volume.reference()), now: true, ..Default::default() };
        ask!(managers, delete_volume, unused).await?;
        Err(Status::unavailable(format!(
            "the claim is restored again, because volume {} of its group has got another instant",
            winner.name
        )))
    }

    async fn find_and_create(&self, claim: &Claim, order: &Order<'_>) -> Result<api::Volume> {
        let (managers, name) = (order.managers, &order.wanted.name);
        let own = [format!("{NAMESPACE_LABEL}={}", claim.namespace), format!("{CLAIM_LABEL}={}", claim.name)];
        loop {
            let query = api::ListVolumesRequest { with_bin: true, ..with_labels(&own) };
            let volumes: Vec<_> = managers.volumes(query).try_collect().await?;
            let deleted = deleted_volume(claim, &volumes).map_err(waits)?;
            if let Some(deleted) = deleted.filter(|one| one.is_certainly_last(clock::unix_ms())) {
                return clone(order, deleted).await;
            }
            let (mut search, listing) = self.listings.next(managers, &claim.repository, name).await?;
            match search.note(claim, deleted, listing.as_deref().map_err(String::as_str)).map_err(waits)? {
                Finding::Unsure => self.listings.go_on(managers, &claim.repository, name, search),
                Finding::Nothing => {
                    let origin = Origin::Nothing { repository: claim.repository.clone() };
                    return order.create([origin.to_label()].into(), None).await;
                }
                Finding::Deleted(deleted) => return clone(order, deleted).await,
                Finding::Backups(backups) => return self.restore(claim, order, backups).await,
            }
        }
    }

    async fn restore(&self, claim: &Claim, order: &Order<'_>, mut backups: Backups) -> Result<api::Volume> {
        let (mut turn, mut restored) = (None, Vec::new());
        if backups.has_groups() {
            turn = Some(self.groups.lock().await);
            restored = labelled(order.managers, &[RESTORED_FROM.to_owned()]).await?;
        }
        loop {
            let chosen = backups.choose(claim, &restored).map_err(waits)?;
            turn.take_if(|_| chosen.others.is_empty());
            let ((series, backup), status) = match try_others(claim, order, &chosen.others).await {
                Err(failed) => failed,
                Ok(()) => match restore(claim, order, &chosen, &restored).await {
                    Ok(volume) => return Ok(volume),
                    Err(status) => ((chosen.series, chosen.backup.id), status),
                },
            };
            // B13
            if Refusal::from(&status).code != "backup_incomplete" || !backups.pass_over(series, backup) {
                return Err(status);
            }
            tracing::warn!(
                volume = order.wanted.name,
                "{}; it is passed over",
                Refusal::from(&status).message
            );
        }
    }
}

/// The clone is a full one, because its source is about to go.
async fn clone(order: &Order<'_>, deleted: Deleted<'_>) -> Result<api::Volume> {
    let Deleted { volume, snapshot, unix_ms } = deleted;
    let handle = |one: &api::Snapshot| SnapshotHandle {
        volume: volume.reference().into(),
        snapshot: SnapshotId(one.id),
    };
    let origin =
        Origin::Deleted { handle: snapshot.map(|one| handle(one).to_string()).unwrap_or_default(), unix_ms };
    // The volume may have been undeleted and written to since its snapshot.
    let (from, size_bytes) = match snapshot.filter(|_| volume.bin.is_none()) {
        Some(snapshot) => (handle(snapshot).into(), snapshot.size_bytes),
        None => {
            (api::SnapshotRef { volume: Some(volume.reference()), ..Default::default() }, volume.size_bytes)
        }
    };
    let labels = [origin.to_label(), deleted.born_label()].into();
    order.create(labels, Some((Contents::Clone { from, flatten: true }, size_bytes))).await
}

async fn restore(
    claim: &Claim,
    order: &Order<'_>,
    chosen: &Chosen<'_>,
    restored: &[api::Volume],
) -> Result<api::Volume> {
    let Chosen { series, backup, passed_over, others, warnings } = chosen;
    warnings.iter().for_each(|warning| tracing::warn!(volume = order.wanted.name, "{warning}"));
    let origin = Origin::Backup {
        repository: claim.repository.clone(),
        name: backup.about.name.clone(),
        unix_ms: backup.about.created_unix_ms,
        passed_over: passed_over.map(|newer| newer.about.name.clone()).unwrap_or_default(),
    };
    let contents = Contents::Restore(reference(&claim.repository, *series, backup));
    let mut labels = Labels::from([origin.to_label(), restored_from(*series, backup), chosen.born_label()]);
    labels.extend((!others.is_empty()).then(|| Race::label(restored)));
    order.create(labels, Some((contents, backup.size_bytes))).await
}

/// Has a mover look for the objects of these backups. `Err` names the first for which it has not found them.
async fn try_others(
    claim: &Claim,
    order: &Order<'_>,
    others: &[(Series, &Backup)],
) -> Result<(), ((Series, JobId), Status)> {
    for some in others.chunks(AT_ONCE) {
        let trials =
            join_all(some.iter().map(|(series, backup)| try_one(claim, order, *series, backup))).await;
        for (trial, (series, backup)) in trials.into_iter().zip(some) {
            trial.map_err(|status| ((*series, backup.id), status))?;
        }
    }
    Ok(())
}

async fn try_one(claim: &Claim, order: &Order<'_>, series: Series, backup: &Backup) -> Result<()> {
    let volume = api::CreateVolumeRequest { name: order.wanted.name.clone(), ..Default::default() };
    let restore = Some(restoring(volume, reference(&claim.repository, series, backup)));
    let Err(status) = ask!(order.managers, plan_restore, api::PlanRestoreRequest { restore }).await else {
        return Ok(());
    };
    let code = Refusal::from(&status).code;
    // Its key and its space are for its own claim to worry about.
    let is_in_doubt =
        code == "backup_incomplete" || code.starts_with("pin_") || quoin_rpc::is_unreachable(&status);
    if is_in_doubt { Err(status) } else { Ok(()) }
}

/// The volumes with all these labels, including retained ones.
async fn labelled(managers: &Managers, labels: &[String]) -> Result<Vec<api::Volume>> {
    managers.volumes(with_labels(labels)).try_collect().await
}

fn with_labels(labels: &[String]) -> api::ListVolumesRequest {
    api::ListVolumesRequest {
        labels: labels.to_vec(),
        without_segments: true,
        with_retained: true,
        ..Default::default()
    }
}

/// While nothing has been created, the answer is a final one, and the claim can be deleted or bound to another volume.
fn waits(Question { message, hint, .. }: Question) -> Status {
    let hint = hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
    Status::failed_precondition(format!("the claim waits for its data: {message}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_needs_both_parameters_and_a_request_both_names() {
        const NAMES: [(&str, &str); 2] =
            [("csi.storage.k8s.io/pvc/namespace", "shop"), ("csi.storage.k8s.io/pvc/name", "db")];
        let read = |class: &[(&str, &str)], names: &[(&str, &str)]| {
            let pairs = class.iter().chain(names).map(|(key, value)| (key.to_string(), value.to_string()));
            claim(&pairs.collect(), false).map_err(|status| status.message().to_owned())
        };
        let class = [("restoreFrom", "offsite"), ("site", " production\n")];
        assert_eq!(read(&class, &NAMES).unwrap().unwrap().site, "production");
        assert_eq!(read(&[], &NAMES), Ok(None));
        for (wrong, named) in [
            (read(&class[..1], &NAMES), "add `site`"),
            (read(&class[1..], &NAMES), "add `restoreFrom`"),
            (read(&[class[0], ("site", "")], &NAMES), "`site` must be"),
            (read(&[("restoreFrom", ""), class[1]], &NAMES), "`restoreFrom` must be"),
            (read(&class, &NAMES[..1]), "--extra-create-metadata"),
            (read(&class, &[NAMES[0], (NAMES[1].0, "no label")]), "--extra-create-metadata"),
        ] {
            assert!(wrong.as_ref().is_err_and(|message| message.contains(named)), "{wrong:?}");
        }
    }
}
