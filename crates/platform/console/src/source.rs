//! The questions that pages ask the managers and movers.

use crate::cache::{Cache, Known};
use crate::sessions::Session;
use quoin_api::measured::MEMBERS_ANSWER_WITHIN;
use quoin_api::v1::{self, Condition, MeasureRequest, Measurements, VolumeOrder, VolumeSummary};
use quoin_backup::Series;
use quoin_diagnosis::states::claim;
use quoin_mover::Listed;
use quoin_rpc::{Attempt, Managers, Refusal, list_backups};
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Response, Status};

/// How long most answers are used.
const USUAL: Duration = Duration::from_secs(2);
/// The same for those that take more work: the index of more than a few volumes, and lists of backups.
const COSTLY: Duration = Duration::from_secs(30);
const FEW_VOLUMES: usize = 2000;
/// How long a page waits for the managers' own state, and for what they have to ask others about. It shows without that,
/// and gets it with its next update.
const PATIENCE: Duration = Duration::from_secs(2);
const LITTLE_PATIENCE: Duration = Duration::from_millis(50);
/// The time that live rates cover.
const LIVE_MS: u64 = 10_000;
/// How many of the slowest volumes are asked for.
const SLOWEST: u32 = 5;
/// The same for the busiest. The managers name no more.
const BUSIEST: u32 = 100;
/// How many of a storage node's volumes are asked for at once.
const VOLUMES_OF_NODE: u32 = 25;

/// What is measured.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Question {
    Slowest,
    Busiest,
    Volumes(Vec<u64>),
    Volume { id: u64, last_ms: u64 },
    Disks(Vec<u64>),
}

/// All volumes, with what would take too long to find out for every page.
pub(crate) struct Index {
    /// By name.
    pub(crate) volumes: Vec<VolumeSummary>,
    /// Positions in `volumes`, in the order of each [`Sort`].
    orders: [Vec<u32>; 5],
    /// The namespaces of claims, by the space that they use.
    pub(crate) namespaces: Vec<Namespace>,
}

pub(crate) struct Namespace {
    pub(crate) name: String,
    pub(crate) volumes: u64,
    pub(crate) size_bytes: u64,
    pub(crate) used_bytes: u64,
    /// Whether some volume's use is not known.
    pub(crate) is_partial: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sort {
    Condition,
    Name,
    Size,
    Used,
    LastBackup,
}

impl Index {
    pub(crate) fn new(mut volumes: Vec<VolumeSummary>) -> Self {
        volumes.sort_unstable_by(|a, b| {
            (a.claim.is_empty(), &a.namespace, &a.claim, &a.name).cmp(&(
                b.claim.is_empty(),
                &b.namespace,
                &b.claim,
                &b.name,
            ))
        });
        let by = |key: fn(&VolumeSummary) -> u64| {
            let mut order: Vec<u32> = (0..volumes.len() as u32).collect();
            order.sort_by_key(|at| key(&volumes[*at as usize]));
            order
        };
        let orders = [
            by(|volume| volume.condition().min(Condition::Unprotected) as u64),
            by(|_| 0),
            by(|volume| !volume.size_bytes),
            by(|volume| !volume.used_bytes.unwrap_or(0)),
            by(|volume| volume.backed_up_unix_ms),
        ];
        let claimed =
            volumes.chunk_by(|a, b| a.namespace == b.namespace).filter(|some| !some[0].namespace.is_empty());
        let mut namespaces: Vec<Namespace> = claimed.map(Namespace::of).collect();
        namespaces.sort_by_key(|namespace| !namespace.used_bytes);
        Self { volumes, orders, namespaces }
    }

    pub(crate) fn sorted(&self, sort: Sort) -> impl Iterator<Item = &VolumeSummary> {
        self.orders[sort as usize].iter().map(|at| &self.volumes[*at as usize])
    }
}

impl Namespace {
    fn of(volumes: &[VolumeSummary]) -> Self {
        Self {
            name: volumes[0].namespace.clone(),
            volumes: volumes.len() as u64,
            size_bytes: volumes.iter().map(|volume| volume.size_bytes).fold(0, u64::saturating_add),
            used_bytes: volumes.iter().filter_map(|volume| volume.used_bytes).fold(0, u64::saturating_add),
            is_partial: volumes.iter().any(|volume| volume.used_bytes.is_none()),
        }
    }
}

/// A backup in some repository.
pub(crate) struct Backup {
    pub(crate) repository: String,
    pub(crate) series: Series,
    /// Its name when the backup was taken.
    pub(crate) volume: String,
    /// Empty if it had none.
    pub(crate) claim: String,
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    pub(crate) data_bytes: u64,
    pub(crate) is_damaged: bool,
}

#[derive(Default)]
pub(crate) struct Backups {
    /// The newest first.
    pub(crate) all: Vec<Backup>,
    /// Why the list may be incomplete.
    pub(crate) troubles: Vec<String>,
}

pub(crate) struct Source {
    pub(crate) managers: Managers,
    status: Cache<(), v1::ClusterStatus>,
    index: Cache<(), Index>,
    summaries: Cache<Vec<u64>, Vec<VolumeSummary>>,
    volumes: Cache<u64, v1::Volume>,
    measurements: Cache<Question, Measurements>,
    events: Cache<(), Vec<v1::Event>>,
    space: Cache<(), v1::Quotas>,
    /// By the time that it covers.
    usage: Cache<u64, v1::Usage>,
    manager_list: Cache<(), v1::ListManagersReply>,
    /// By the storage node, and by the volume after which the page begins.
    volumes_on: Cache<(u64, u64), v1::ListVolumesReply>,
    policies: Cache<(), v1::ListPoliciesReply>,
    standbys: Cache<(), v1::ListStandbysReply>,
    /// By the person who asks, because the managers do not tell everybody.
    identities: Cache<String, v1::Identities>,
    jobs: Cache<(), Vec<v1::BackupJobStatus>>,
    /// By the series, which is empty for all, and by the last job that has ended.
    backups: Cache<(String, u64), Backups>,
}

impl Source {
    pub(crate) fn new(managers: Managers) -> Self {
        Self {
            managers,
            status: Cache::new(|_| USUAL, PATIENCE),
            index: Cache::new(
                |index| if index.volumes.len() <= FEW_VOLUMES { USUAL } else { COSTLY },
                PATIENCE,
            ),
            summaries: Cache::new(|_| USUAL, PATIENCE),
            volumes: Cache::new(|_| USUAL, PATIENCE),
            measurements: Cache::new(|_| USUAL / 2, LITTLE_PATIENCE),
            events: Cache::new(|_| USUAL, PATIENCE),
            space: Cache::new(|_| USUAL, PATIENCE),
            usage: Cache::new(|_| USUAL, PATIENCE),
            manager_list: Cache::new(|_| USUAL, PATIENCE),
            volumes_on: Cache::new(|_| USUAL, PATIENCE),
            policies: Cache::new(|_| USUAL, PATIENCE),
            standbys: Cache::new(|_| USUAL, PATIENCE),
            identities: Cache::new(|_| USUAL, PATIENCE),
            jobs: Cache::new(|_| USUAL, PATIENCE),
            backups: Cache::new(|_| COSTLY, 2 * LITTLE_PATIENCE),
        }
    }

    /// Makes the next pages show what an action has changed.
    pub(crate) fn expire(&self) {
        self.status.expire();
        self.index.expire();
        self.summaries.expire();
        self.volumes.expire();
        self.volumes_on.expire();
        self.standbys.expire();
        self.events.expire();
        self.space.expire();
        self.jobs.expire();
    }

    fn ask<Q, T, F, M>(
        &self,
        request: Q,
        method: M,
    ) -> impl Future<Output = Result<T, Status>> + use<Q, T, F, M>
    where
        Q: Clone,
        M: Fn(Attempt, Q) -> F,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let managers = self.managers.clone();
        async move { managers.call(request, method).await }
    }

    pub(crate) async fn status(&self) -> Known<v1::ClusterStatus> {
        let request = v1::GetStatusRequest { brief: true };
        self.status
            .get(&(), || self.ask(request, |mut to, request| async move { to.get_status(request).await }))
            .await
    }

    /// With many volumes, this takes seconds to fetch, so pages do not wait for it.
    pub(crate) async fn index(&self, status: &v1::ClusterStatus) -> Known<Index> {
        let is_large = status.verdict.as_ref().is_some_and(|verdict| verdict.volumes > FEW_VOLUMES as u64);
        let patience = if is_large { LITTLE_PATIENCE } else { PATIENCE };
        let fetch = |managers: Managers| async move {
            let (mut all, mut after) = (Vec::new(), 0);
            loop {
                let page = summaries(&managers, after, Vec::new()).await?;
                all.extend(page.volumes);
                if page.next <= after {
                    let sorted = tokio::task::spawn_blocking(|| Index::new(all)).await;
                    return sorted.map_err(|error| Status::internal(error.to_string()));
                }
                after = page.next;
            }
        };
        self.index.get_within(patience, &(), || fetch(self.managers.clone())).await
    }

    /// `ids` must not be empty.
    pub(crate) async fn summaries(&self, ids: Vec<u64>) -> Known<Vec<VolumeSummary>> {
        let fetch = |managers, ids| async move { Ok(summaries(&managers, 0, ids).await?.volumes) };
        self.summaries.get(&ids, || fetch(self.managers.clone(), ids.clone())).await
    }

    pub(crate) async fn volume(&self, cluster_id: &[u8], id: u64) -> Known<v1::Volume> {
        let volume = Some(v1::VolumeRef { cluster_id: cluster_id.to_vec(), id });
        let request = v1::GetVolumeRequest { name: String::new(), volume };
        self.volumes
            .get(&id, || self.ask(request, |mut to, request| async move { to.get_volume(request).await }))
            .await
    }

    /// The volume that has this name now.
    pub(crate) async fn volume_named(&self, name: &str) -> Result<v1::Volume, Status> {
        let request = v1::GetVolumeRequest { name: name.to_owned(), volume: None };
        self.ask(request, |mut to, request| async move { to.get_volume(request).await }).await
    }

    pub(crate) async fn measure(&self, question: Question) -> Known<Measurements> {
        let live = MeasureRequest { last_ms: LIVE_MS, ..MeasureRequest::default() };
        let request = match question.clone() {
            Question::Slowest => {
                MeasureRequest { leading: SLOWEST, order: VolumeOrder::Latency.into(), ..live }
            }
            Question::Busiest => {
                MeasureRequest { leading: BUSIEST, order: VolumeOrder::Requests.into(), ..live }
            }
            Question::Volumes(volumes) => MeasureRequest { volumes, ..live },
            Question::Volume { id, last_ms } => {
                MeasureRequest { last_ms, volumes: vec![id], detailed: true, ..live }
            }
            Question::Disks(nodes) => MeasureRequest { nodes, ..live },
        };
        let fetch = |managers: Managers| async move {
            managers
                .call_slow(MEMBERS_ANSWER_WITHIN, request, |mut to, request| async move {
                    to.measure(request).await
                })
                .await
        };
        self.measurements.get(&question, || fetch(self.managers.clone())).await
    }

    /// The oldest first.
    pub(crate) async fn events(&self) -> Known<Vec<v1::Event>> {
        let reply = self.ask(v1::ListEventsRequest::default(), |mut to, request| async move {
            to.list_events(request).await
        });
        self.events.get(&(), || async { Ok(reply.await?.events) }).await
    }

    pub(crate) async fn space(&self) -> Known<v1::Quotas> {
        let quotas =
            self.ask(v1::GetQuotasRequest {}, |mut to, request| async move { to.get_quotas(request).await });
        self.space.get(&(), || quotas).await
    }

    /// This is answered even without a leader.
    pub(crate) async fn usage(&self, last_ms: u64) -> Known<v1::Usage> {
        let request = v1::GetUsageRequest { last_ms, as_sampled: false };
        self.usage
            .get(&last_ms, || self.ask(request, |mut to, request| async move { to.get_usage(request).await }))
            .await
    }

    /// So is this.
    pub(crate) async fn manager_list(&self) -> Known<v1::ListManagersReply> {
        let request = v1::ListManagersRequest::default();
        self.manager_list
            .get(&(), || self.ask(request, |mut to, request| async move { to.list_managers(request).await }))
            .await
    }

    pub(crate) async fn volumes_on(&self, node: u64, after: u64) -> Known<v1::ListVolumesReply> {
        let request = v1::ListVolumesRequest {
            node,
            after,
            page_size: VOLUMES_OF_NODE,
            with_retained: true,
            ..Default::default()
        };
        self.volumes_on
            .get(&(node, after), || {
                self.ask(request, |mut to, request| async move { to.list_volumes(request).await })
            })
            .await
    }

    pub(crate) async fn policies(&self) -> Known<v1::ListPoliciesReply> {
        let request = v1::ListPoliciesRequest {};
        self.policies
            .get(&(), || self.ask(request, |mut to, request| async move { to.list_policies(request).await }))
            .await
    }

    pub(crate) async fn standbys(&self) -> Known<v1::ListStandbysReply> {
        let request = v1::ListStandbysRequest {};
        self.standbys
            .get(&(), || self.ask(request, |mut to, request| async move { to.list_standbys(request).await }))
            .await
    }

    /// It is asked in the person's name, because a shared console may not know this by itself.
    pub(crate) async fn identities(&self, session: &Session) -> Known<v1::Identities> {
        let fetch = |managers: Managers| async move {
            let request = v1::ListIdentitiesRequest::default();
            managers.call(request, |mut to, request| async move { to.list_identities(request).await }).await
        };
        self.identities.get(&session.name, || fetch(session.managers.clone())).await
    }

    pub(crate) async fn jobs(&self) -> Known<Vec<v1::BackupJobStatus>> {
        let reply = self.ask(v1::ListBackupJobsRequest::default(), |mut to, request| async move {
            to.list_backup_jobs(request).await
        });
        self.jobs.get(&(), || async { Ok(reply.await?.jobs) }).await
    }

    /// The backups of a volume, whatever its name was, or else all. A volume's list is fetched again as soon as
    /// one of its jobs is done.
    pub(crate) async fn backups(
        &self,
        volume: Option<&v1::Volume>,
        movers: &[v1::MoverStatus],
        jobs: &[v1::BackupJobStatus],
    ) -> Known<Backups> {
        let jobs = jobs.iter().filter_map(|status| status.job.as_ref());
        let done = jobs.filter(|job| {
            job.stage() == v1::BackupJobStage::Done && volume.is_some_and(|volume| volume.id == job.volume_id)
        });
        let series = volume.and_then(|volume| Series::from_ids(&volume.cluster_id, volume.id));
        let series = series.map(|series| series.to_string()).unwrap_or_default();
        let key = (series.clone(), done.map(|job| job.id).max().unwrap_or(0));
        self.backups.get(&key, || backups(self.managers.clone(), series, movers.to_vec())).await
    }
}

async fn summaries(
    managers: &Managers,
    after: u64,
    ids: Vec<u64>,
) -> Result<v1::ListVolumeSummariesReply, Status> {
    let request = v1::ListVolumeSummariesRequest { after, ids };
    managers.call(request, |mut to, request| async move { to.list_volume_summaries(request).await }).await
}

async fn backups(
    managers: Managers,
    series: String,
    movers: Vec<v1::MoverStatus>,
) -> Result<Backups, Status> {
    let names = movers.iter().flat_map(|mover| &mover.repositories).map(|repository| repository.name.clone());
    let mut backups = Backups::default();
    for name in names.collect::<BTreeSet<_>>() {
        if let Err(status) = add_repository(&managers, &name, &series, &mut backups).await {
            backups
                .troubles
                .push(format!("The repository {name} cannot be listed: {}", Refusal::from(&status).message));
        }
    }
    backups.all.sort_by_key(|backup| !backup.created_unix_ms);
    Ok(backups)
}

async fn add_repository(
    managers: &Managers,
    name: &str,
    series: &str,
    backups: &mut Backups,
) -> Result<(), Status> {
    let request = v1::FindRepositoryRequest { name: name.to_owned() };
    let found =
        managers.call(request, |mut to, request| async move { to.find_repository(request).await }).await?;
    let request =
        v1::ListBackupsRequest { repository_id: found.id, series: series.to_owned(), volume: String::new() };
    for series in list_backups(managers.security(), &found.addresses, request).await?.series {
        let listed =
            Listed::from_message(series).ok_or_else(|| Status::unknown("its movers run a later version"))?;
        backups
            .troubles
            .extend(listed.damage.map(|damage| format!("The series {} is damaged: {damage}", listed.series)));
        backups.all.extend(listed.backups.into_iter().map(|backup| Backup {
            repository: name.to_owned(),
            series: listed.series,
            claim: claim(&backup.about.volume.labels).unwrap_or_default(),
            volume: backup.about.volume.name,
            name: backup.about.name,
            created_unix_ms: backup.about.created_unix_ms,
            data_bytes: backup.data_bytes,
            is_damaged: backup.is_damaged,
        }));
    }
    Ok(())
}
