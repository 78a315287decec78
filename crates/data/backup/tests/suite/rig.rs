//! A repository in memory whose calls are answered at once, and recorded.

use crate::model::{EXTENT, Model};
use bytes::Bytes;
use quoin_backup::*;
use quoin_types::random::Random;
use quoin_types::{ClusterId, VolumeId};
use std::collections::BTreeSet;

pub(crate) const SERIES: Series = Series { cluster: ClusterId([7; 16]), volume: VolumeId(12) };

pub(crate) fn key_file() -> Key {
    Key::new([1; 32])
}

/// A call that was carried out, and how many bytes it asked for or wrote.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Logged {
    pub(crate) action: Action,
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

pub(crate) struct Rig {
    pub(crate) store: MemoryBucket,
    pub(crate) bucket: Bucket,
    pub(crate) calls: Calls<BucketCall>,
    pub(crate) repository: Repository,
    /// The calls of the last operation.
    pub(crate) log: Vec<Logged>,
    /// Calls of this kind whose names begin like this are refused.
    pub(crate) refused: Option<(Action, &'static str)>,
    pub(crate) tuning: Tuning,
    pub(crate) accepted: Option<Accepted>,
    pub(crate) random: Random,
    last_job: u64,
}

pub(crate) fn denied() -> Trouble {
    Trouble { cause: Cause::Denied, detail: "no".to_owned() }
}

pub(crate) fn logged(call: &BucketCall) -> Logged {
    let (action, name, bytes) = match call {
        BucketCall::Get { name, range, .. } => (Action::Read, name, range.end - range.start),
        BucketCall::Put { name, data, .. } => (Action::Write, name, data.len() as u64),
        BucketCall::List { folder, .. } => (Action::List, folder, 0),
        BucketCall::Delete { name, .. } => (Action::Delete, name, 0),
    };
    Logged { action, name: name.clone(), bytes }
}

impl Rig {
    pub(crate) fn new() -> Self {
        let ((bucket, mut calls), mut store, key) = (Bucket::new(), MemoryBucket::default(), key_file());
        let mut init = Task::new(Repository::init(bucket.clone(), &key, Key::new([2; 32]), [3; 16]));
        let (repository, _) = loop {
            match init.poll() {
                Some(result) => break result.unwrap(),
                None => store.carry_out(calls.take().unwrap()),
            }
        };
        let (log, tuning, random) = (Vec::new(), Tuning::default(), Random::new(1));
        Self {
            store,
            bucket,
            calls,
            repository,
            log,
            refused: None,
            tuning,
            accepted: None,
            random,
            last_job: 0,
        }
    }

    pub(crate) fn run<T>(&mut self, operation: impl AsyncFnOnce(&Repository) -> T) -> T {
        self.run_with(operation, || false)
    }

    /// `help` answers other calls, and says whether there were any.
    fn run_with<T>(
        &mut self,
        operation: impl AsyncFnOnce(&Repository) -> T,
        mut help: impl FnMut() -> bool,
    ) -> T {
        let repository = self.repository.clone();
        let mut task = Task::new(operation(&repository));
        self.log.clear();
        loop {
            let (result, mut has_answered) = (task.poll(), help());
            while let Some(call) = self.calls.take() {
                let entry = logged(&call);
                match self.refused {
                    Some((action, start)) if action == entry.action && entry.name.starts_with(start) => {
                        call.fail(denied());
                    }
                    _ => self.store.carry_out(call),
                }
                self.log.push(entry);
                has_answered = true;
            }
            match result {
                Some(result) => return result,
                None => assert!(has_answered, "it waits for nothing"),
            }
        }
    }

    pub(crate) fn order(&mut self) -> Order {
        self.last_job += 1;
        let job = JobId { number: self.last_job, random: self.random.bytes_16() };
        Order { series: SERIES, job, accepted: self.accepted }
    }

    /// Runs a job, and accepts its head.
    pub(crate) fn attempt(
        &mut self,
        model: &Model,
        subject: &Subject,
        progress: &Progress,
    ) -> Result<Outcome, Error> {
        let ((source, mut calls), order, tuning) = (Source::new(), self.order(), self.tuning);
        let mut random = Random::new(self.random.next());
        let job = async |repository: &Repository| {
            back_up(repository, order, subject, &source, tuning, progress).await
        };
        let help =
            || std::iter::from_fn(|| calls.take()).map(|call| model.answer(call, &mut random)).count() > 0;
        self.run_with(job, help).inspect(|_| self.accepted = Some(Accepted(order.job)))
    }

    /// Also returns how much was read of the snapshot.
    pub(crate) fn back_up_counting(&mut self, model: &Model) -> (Backup, u64) {
        let progress = Progress::default();
        let Ok(Outcome::Complete(backup)) = self.attempt(model, &model.subject(), &progress) else {
            panic!()
        };
        (*backup, progress.read_bytes())
    }

    pub(crate) fn back_up(&mut self, model: &Model) -> Backup {
        self.back_up_counting(model).0
    }

    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut Draft)) -> Head {
        let order = self.order();
        let head = self.run(async |repository| edit(repository, order, change).await).unwrap();
        self.accepted = Some(Accepted(order.job));
        head
    }

    /// Deletes all other backups, and collects.
    pub(crate) fn keep_only(&mut self, kept: &[&Backup]) -> Result<Collected, Error> {
        self.edit(|draft| draft.retain(|backup| kept.iter().any(|kept| kept.id == backup.id)));
        let accepted = self.accepted.unwrap();
        self.run(async |repository| collect(repository, SERIES, accepted).await)
    }

    pub(crate) fn check(&mut self, backup: &Backup, sample: Sample) -> Result<Findings, Error> {
        self.run(async |repository| check(repository, SERIES, backup.id, sample, drop).await)
    }

    /// Checks that a backup is sound and equals the model. Returns the objects that it needs.
    pub(crate) fn verify(&mut self, backup: &Backup, model: &Model) -> Result<BTreeSet<String>, Error> {
        let found = self.run(async |repository| {
            let (mut scan, mut found) =
                (Scan::open(repository, SERIES, backup.id, Sample::ALL).await?, Vec::new());
            while let Some(Scanned { range, content, .. }) = scan.next().await? {
                match content {
                    Content::Data(data) => {
                        assert!(data == model.read(range.clone()), "wrong data in {range:?}");
                        found.push(range.start / EXTENT);
                    }
                    Content::Lost(error) => return Err(error),
                    Content::Index | Content::Skipped => {}
                }
            }
            Ok(found)
        })?;
        assert_eq!(found, model.data().into_keys().collect::<Vec<_>>());
        let data_bytes = model.size_bytes.min(found.len() as u64 * EXTENT);
        assert_eq!((backup.size_bytes, backup.data_bytes), (model.size_bytes, data_bytes));
        let mut objects: BTreeSet<_> = self.log.iter().map(|call| call.name.clone()).collect();
        objects.insert(format!("usage/{SERIES}/{}", backup.id));
        self.check(backup, Sample { per_million: 0, seed: 0 })?.problems.pop().map_or(Ok(objects), Err)
    }

    /// The number of calls of the last operation that match, and their bytes.
    pub(crate) fn count(&self, action: Action, start: &str) -> (usize, u64) {
        let calls = self.log.iter().filter(|call| call.action == action && call.name.starts_with(start));
        calls.fold((0, 0), |(count, bytes), call| (count + 1, bytes + call.bytes))
    }

    pub(crate) fn names(&self, start: &str) -> Vec<String> {
        self.store.objects.keys().filter(|name| name.starts_with(start)).cloned().collect()
    }

    pub(crate) fn alter(&mut self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.store.objects[name].to_vec();
        change(&mut bytes);
        self.store.objects.insert(name.to_owned(), Bytes::from(bytes));
    }
}
