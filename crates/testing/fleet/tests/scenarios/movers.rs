//! The shipped movers beside a fleet, with a bucket in memory. A mover only reports or works when it is told to, so it
//! can pause anywhere.

use crate::lineage::{SMALL, at, with_monday};
use crate::*;
use quoin_backup::{
    Bucket, BucketCall, Calls, Cause, Changes, Head, Image, JobId, Key, MemoryBucket, Progress, Repository,
    Series, Source, SourceCall, Subject, Task, Trouble, Tuning,
};
use quoin_cluster::backups::{Job, JobStage, RepositoryId};
use quoin_mover::{BackUp, Listed, Lookout, Mover, Output, Profile, StallLimits, Work};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, InstanceId};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Every snapshot has three segments of one extent, and is filled with a byte that follows from its id.
const SIZE: u64 = 3 * EXTENT_BYTES;

/// Longer than any scenario leaves a job idle for another reason.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(360);

fn fill(snapshot: u64) -> u8 {
    (snapshot % 255) as u8 + 1
}

struct Running {
    task: Task<'static, v1::AttemptResult>,
    source: Calls<SourceCall>,
    progress: Rc<Progress>,
    snapshot: u64,
}

/// One process's way to the bucket.
struct Access {
    repository: Repository,
    calls: Calls<BucketCall>,
}

impl Access {
    fn open(objects: &mut MemoryBucket) -> Self {
        Self::open_or_create(objects, Key::new([2; 32]))
    }

    /// A new repository gets its id from the `fresh` key.
    fn open_or_create(objects: &mut MemoryBucket, fresh: Key) -> Self {
        let (bucket, mut calls) = Bucket::new();
        let key = Key::new([1; 32]);
        let opened = finish(objects, &mut calls, Repository::init(bucket, &key, fresh, [3; 16]));
        Self { repository: opened.unwrap().0, calls }
    }
}

fn finish<T>(objects: &mut MemoryBucket, calls: &mut Calls<BucketCall>, work: impl Future<Output = T>) -> T {
    let mut task = Task::new(work);
    loop {
        match task.poll() {
            Some(result) => return result,
            None => objects.carry_out(calls.take().expect("it waits for a call")),
        }
    }
}

pub(crate) struct Process {
    pub(crate) core: Mover,
    pub(crate) lookout: Lookout,
    /// Whether the bucket refuses its writes.
    pub(crate) is_read_only: bool,
    /// The bucket refuses its packs once it has so many.
    pub(crate) packs_max: usize,
    access: Access,
    running: BTreeMap<u64, Running>,
}

impl Process {
    pub(crate) fn heartbeat(&self) -> v1::MoverHeartbeatRequest {
        v1::MoverHeartbeatRequest { sightings: self.lookout.sightings(), ..self.core.heartbeat(|_| 0) }
    }
}

/// A fleet with the volume `db` and its snapshot `monday`, and movers with the repository `main`.
pub(crate) struct Site {
    pub(crate) fleet: Fleet,
    pub(crate) movers: Vec<Process>,
    pub(crate) objects: MemoryBucket,
    pub(crate) random: Random,
    pub(crate) series: Series,
    /// The size of the backups that begin from now on.
    pub(crate) size_bytes: u64,
    /// Looks at the series of this volume find an earlier state of the bucket, as if its uploads were late.
    pub(crate) lagging: Option<(u64, MemoryBucket)>,
}

impl Site {
    pub(crate) fn new(seed: u64, movers: usize, wrap_up_after: Duration) -> Self {
        Self::beside(with_monday(SMALL), seed, movers, wrap_up_after)
    }

    pub(crate) fn beside(fleet: Fleet, seed: u64, movers: usize, wrap_up_after: Duration) -> Self {
        let series =
            Series { cluster: fleet.state().cluster_id().unwrap(), volume: lineage::named(&fleet, "db").id };
        let (objects, random) = (MemoryBucket::default(), Random::new(seed));
        let mut site =
            Self { fleet, movers: Vec::new(), objects, random, series, size_bytes: SIZE, lagging: None };
        for index in 0..movers {
            let mover = site.start_mover(format!("mover-{index}"), wrap_up_after);
            site.movers.push(mover);
            site.report(index);
        }
        // A fleet starts from a rebuilt state, so its first job is a search for backups that it does not know.
        if let Some(id) = site.movers.first().map(|mover| RepositoryId(mover.access.repository.id())) {
            let all: Vec<usize> = (0..movers).collect();
            site.until(&all, false, |site| !site.fleet.state().needs_search(id));
        }
        site
    }

    /// A process that has opened the repository, and has not reported yet.
    pub(crate) fn start_mover(&mut self, name: String, wrap_up_after: Duration) -> Process {
        let instance = InstanceId(self.random.bytes_16());
        let profile = Profile { address: format!("{name}:1"), name, instance, jobs_max: 2, wrap_up_after };
        let (mut core, access) = (Mover::new(profile, ["main".to_owned()]), Access::open(&mut self.objects));
        core.on_opened("main", Ok(access.repository.id()));
        // Only the tests of that rule have sound backups read back.
        core.offer_read_back("main", v1::ReadBackTerms { every_ms: 0, bytes_per_second: 1 << 30 });
        Process {
            core,
            is_read_only: false,
            packs_max: usize::MAX,
            lookout: Lookout::default(),
            access,
            running: BTreeMap::new(),
        }
    }

    /// Loses the bucket, and gives the movers a new repository under the same name.
    pub(crate) fn replace_repository(&mut self) {
        self.objects = MemoryBucket::default();
        for mover in &mut self.movers {
            mover.access = Access::open_or_create(&mut self.objects, Key::new([4; 32]));
            mover.core.on_opened("main", Ok(mover.access.repository.id()));
        }
    }

    /// Gives a mover a new repository, `spare`, in the place of `main`.
    pub(crate) fn give_spare_repository(&mut self, index: usize) -> MemoryBucket {
        let mut objects = MemoryBucket::default();
        let (name, instance) = (format!("mover-{index}"), InstanceId(self.random.bytes_16()));
        let profile =
            Profile { address: format!("{name}:1"), name, instance, jobs_max: 2, wrap_up_after: 60 * MINUTE };
        let mover = &mut self.movers[index];
        mover.core = Mover::new(profile, ["spare".to_owned()]);
        mover.access = Access::open_or_create(&mut objects, Key::new([4; 32]));
        mover.core.on_opened("spare", Ok(mover.access.repository.id()));
        objects
    }

    /// Sends a mover's heartbeat, which lets a little time pass.
    pub(crate) fn report(&mut self, index: usize) {
        let mover = &mut self.movers[index];
        let (limits, now) = (StallLimits::new(STALL_TIMEOUT, 2, None), self.fleet.managers.now());
        for (number, result) in
            mover.core.find_stalled(limits, |number| mover.running[&number].progress.pulse(), now)
        {
            mover.running.remove(&number);
            mover.core.on_ended(number, result);
        }
        let reply = self.fleet.call(mover.heartbeat()).unwrap();
        // A look takes no time, and leaves the calls of the jobs where they are.
        for order in mover.lookout.on_orders(reply.look_orders, now) {
            let objects = match &mut self.lagging {
                Some((volume, earlier)) if *volume == order.volume_id => earlier,
                _ => &mut self.objects,
            };
            let Access { repository, mut calls } = Access::open(objects);
            let seen = finish(objects, &mut calls, quoin_mover::look(&repository, order));
            mover.lookout.on_seen(seen, now);
        }
        for output in mover.core.on_orders(reply.backup_orders, self.fleet.managers.now()) {
            match output {
                Output::Begin(order) => {
                    let (number, repository) = (order.number, mover.access.repository.clone());
                    mover
                        .running
                        .insert(number, begin(*order, repository, self.random.bytes_16(), self.size_bytes));
                }
                Output::WrapUp(number) => mover.running[&number].progress.wrap_up(),
                Output::Stop(number) => drop(mover.running.remove(&number)),
            }
        }
    }

    /// Lets a mover make so many calls to the bucket. With `loses_replies` they take effect, but fail.
    pub(crate) fn work(&mut self, index: usize, calls: usize, loses_replies: bool) {
        let Process { core, access, running, is_read_only, packs_max, .. } = &mut self.movers[index];
        for _ in 0..calls {
            running.retain(|number, one| match one.advance() {
                Some(result) => {
                    core.on_ended(*number, result);
                    false
                }
                None => true,
            });
            let Some(call) = access.calls.take() else { return };
            if *is_read_only && matches!(call, BucketCall::Put { .. } | BucketCall::Delete { .. }) {
                call.fail(Trouble { cause: Cause::Denied, detail: String::new() });
                continue;
            }
            let is_pack = |name: &&String| name.starts_with("data/") || name.starts_with("index/");
            if matches!(&call, BucketCall::Put { name, .. } if is_pack(&name))
                && self.objects.objects.keys().filter(is_pack).count() >= *packs_max
            {
                call.fail(Trouble { cause: Cause::Full, detail: String::new() });
                continue;
            }
            let deliver = self.objects.apply(call);
            if !loses_replies {
                deliver();
            }
        }
    }

    /// Lets these movers report until a condition holds, and also work unless they are `idle`.
    #[track_caller]
    pub(crate) fn until(&mut self, movers: &[usize], idle: bool, is_so: impl Fn(&Self) -> bool) {
        let end = self.fleet.managers.now() + 10 * MINUTE;
        while !is_so(self) {
            assert!(self.fleet.managers.now() < end, "{:#?}", self.fleet.status(true).problems);
            for index in movers {
                self.report(*index);
                if !idle {
                    self.work(*index, usize::MAX, false);
                }
            }
            self.fleet.run(SECOND / 5);
        }
    }

    /// Lets these movers work until a job has ended, and returns that.
    #[track_caller]
    pub(crate) fn finish(&mut self, movers: &[usize], job: u64) -> Job {
        self.until(movers, false, |site| site.job(job).stage != JobStage::Pending);
        self.job(job)
    }

    pub(crate) fn is_busy(&self, index: usize) -> bool {
        !self.movers[index].running.is_empty()
    }

    pub(crate) fn job(&self, id: u64) -> Job {
        self.fleet.state().backups().job(id).unwrap().clone()
    }

    /// Begins a backup, and returns its job.
    #[track_caller]
    pub(crate) fn back_up(&mut self, of: &str, name: &str) -> u64 {
        self.fleet.call(backing_up(of, name)).unwrap().job.unwrap().id
    }

    pub(crate) fn deleting(&self, name: &str) -> v1::DeleteBackupRequest {
        v1::DeleteBackupRequest {
            repository: String::new(),
            cluster_id: self.series.cluster.0.to_vec(),
            volume_id: self.series.volume.0,
            volume: "db".to_owned(),
            backup: Some(v1::DeleteBackupTask { name: name.to_owned() }),
        }
    }

    /// Runs an operation as somebody who is no mover.
    pub(crate) fn operate<T>(&mut self, operation: impl AsyncFnOnce(&Repository, Series) -> T) -> T {
        let Access { repository, mut calls } = Access::open(&mut self.objects);
        finish(&mut self.objects, &mut calls, operation(&repository, self.series))
    }

    /// Lists the repository as somebody who may not read the objects and folders whose names begin with `denied`.
    pub(crate) fn list_without(&mut self, denied: &str) -> Result<Vec<Listed>, quoin_backup::Error> {
        let Access { repository, mut calls } = Access::open(&mut self.objects);
        let mut task = Task::new(quoin_mover::list(&repository, None, None));
        loop {
            if let Some(result) = task.poll() {
                return result;
            }
            let call = calls.take().expect("it waits for a call");
            match &call {
                BucketCall::Get { name, .. } | BucketCall::List { folder: name, .. }
                    if name.starts_with(denied) =>
                {
                    call.fail(Trouble { cause: Cause::Denied, detail: String::new() });
                }
                _ => self.objects.carry_out(call),
            }
        }
    }

    pub(crate) fn head(&mut self) -> (JobId, Head) {
        self.operate(async |repository, series| repository.head(series).await.unwrap().expect("a head"))
    }

    /// The names of the backups of `db`, each of which must equal its snapshot.
    pub(crate) fn listed(&mut self) -> BTreeMap<String, JobId> {
        self.operate(async |repository, series| {
            let mut listed = BTreeMap::new();
            for backup in repository.backups(series).await.unwrap().backups {
                let image = Image::open(repository, series, backup.id, 0).await.unwrap();
                assert!(
                    image.read(0..SIZE).await.unwrap().concat() == vec![fill(backup.snapshot); SIZE as usize]
                );
                listed.insert(backup.about.name, backup.id);
            }
            listed
        })
    }

    pub(crate) fn names(&mut self) -> Vec<String> {
        self.listed().into_keys().collect()
    }
}

pub(crate) fn backing_up(of: &str, name: &str) -> v1::CreateBackupRequest {
    v1::CreateBackupRequest { of: Some(at(of)), repository: String::new(), name: name.to_owned() }
}

fn begin(order: v1::BackupOrder, repository: Repository, random: [u8; 16], size_bytes: u64) -> Running {
    let snapshot = match order.task.as_ref().and_then(|task| task.kind.as_ref()) {
        Some(v1::backup_task::Kind::BackUp(task)) => task.snapshot,
        _ => 0,
    };
    let (work, (source, calls)) = (Work::of(order, random).unwrap(), Source::new());
    let progress = Rc::new(Progress::default());
    let (shared, repository) = (progress.clone(), progress.watch(repository));
    let task = Task::new(async move {
        let attempt = work.run(&repository, &shared, async |order, what: BackUp| {
            let BackUp { snapshot, history: lineage, about } = what;
            let subject = Subject { snapshot, size_bytes, segment_bytes: EXTENT_BYTES, lineage, about };
            quoin_backup::back_up(&repository, order, &subject, &source, Tuning::default(), &shared).await
        });
        attempt.await
    });
    Running { task, source: calls, progress, snapshot }
}

impl Running {
    /// Runs until it has ended, or waits for the bucket.
    fn advance(&mut self) -> Option<v1::AttemptResult> {
        loop {
            if let Some(result) = self.task.poll() {
                return Some(result);
            }
            match self.source.take()? {
                SourceCall::Changes { range, reply, .. } => {
                    let blocks = ((range.end - range.start) / BLOCK_BYTES) as u32;
                    let runs = vec![BlockRun { blocks, state: BlockState::Data }];
                    reply.send(Ok(Changes { runs, point: None }));
                }
                SourceCall::Read { range, reply } => {
                    reply
                        .send(Ok(vec![vec![fill(self.snapshot); (range.end - range.start) as usize].into()]));
                }
            }
        }
    }
}
