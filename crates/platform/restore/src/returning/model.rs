//! Random histories of one claim's name. The model knows every life and where its data still exists, and the code under test
//! only sees labels and listings. The claim must get the newest data that exists for its name, or wait.

use super::tests::claim;
use super::*;
use crate::ClaimRecord;
use crate::all::tests::series;
use quoin_api::v1::{Ancestor, Bin, Snapshot, SnapshotState, Volume};
use quoin_backup::Series;
use quoin_cluster::claims::FOLLOWED_LABEL;
use quoin_types::random::Random;
use quoin_types::{ClusterId, VolumeId};
use std::collections::BTreeMap;

const HISTORIES: u64 = 6000;
const STEPS: usize = 40;
const ANCESTORS_MAX: usize = 8;

/// What a volume or backup holds: the number of the life that it belongs to, and of the last write. `None` in a copy.
type Data = Option<(u64, u64)>;

struct Held {
    volume: Volume,
    data: Data,
}

#[derive(Default)]
struct World {
    /// Whether all claims return and nobody binds one by hand. None has a reason to wait then.
    is_orderly: bool,
    cluster: u8,
    now: u64,
    last_id: u64,
    lives: u64,
    volumes: Vec<Held>,
    /// The volume of the claim, while there is one.
    bound: Option<u64>,
    listed: Vec<Listed>,
    /// By the time of each backup's job.
    backed_up: BTreeMap<u64, Data>,
    log: Vec<String>,
}

enum Got {
    Empty,
    Volume(u64),
    Backup(Series, u64),
}

impl World {
    fn series_of(&self, id: u64) -> Series {
        Series { cluster: ClusterId([self.cluster; 16]), volume: VolumeId(id) }
    }

    fn held(&mut self, id: u64) -> &mut Held {
        self.volumes.iter_mut().find(|held| held.volume.id == id).unwrap()
    }

    fn add(&mut self, labels: Labels, parent: Option<(Series, Vec<Ancestor>)>, data: Data) -> u64 {
        self.last_id += 1;
        let descent = |(series, earlier): (Series, Vec<Ancestor>)| {
            let own = Ancestor { series: series.to_string(), volume: String::new(), until_unix_ms: self.now };
            [own].into_iter().chain(earlier).take(ANCESTORS_MAX).collect()
        };
        let (id, ancestors) = (self.last_id, parent.map(descent).unwrap_or_default());
        let (name, cluster_id) = (format!("pvc-{}-{id}", self.cluster), vec![self.cluster; 16]);
        self.volumes.push(Held {
            volume: Volume { id, name, cluster_id, labels, ancestors, ..Volume::default() },
            data,
        });
        id
    }

    fn backup(&self, series: Series, job: u64) -> &quoin_backup::Backup {
        let listed = self.listed.iter().find(|one| one.series == series).unwrap();
        listed.backups.iter().find(|backup| backup.id.number == job).unwrap()
    }

    /// As the CSI controller does.
    fn decide(&self) -> Result<Got, Question> {
        let (claim, mut search) = (claim("db"), Search::default());
        let volumes = Vec::from_iter(self.volumes.iter().map(|held| held.volume.clone()));
        let deleted = deleted_volume(&claim, &volumes)?;
        if let Some(deleted) = deleted.filter(|one| one.is_certainly_last(self.now)) {
            return Ok(Got::Volume(deleted.volume.id));
        }
        loop {
            match search.note(&claim, deleted, Ok(&self.listed))? {
                Finding::Unsure => {}
                Finding::Nothing => return Ok(Got::Empty),
                Finding::Deleted(one) => return Ok(Got::Volume(one.volume.id)),
                Finding::Backups(all) => {
                    return all.choose(&claim, &[]).map(|one| Got::Backup(one.series, one.backup.id.number));
                }
            }
        }
    }

    /// Returns whether the claim has got a volume.
    fn apply_returning(&mut self) -> bool {
        let listed =
            self.listed.iter().flat_map(|one| &one.backups).map(|backup| self.backed_up[&backup.id.number]);
        let newest = self.volumes.iter().map(|held| held.data).chain(listed).flatten().max();
        let (parent, data) = match self.decide() {
            Err(question) => {
                assert!(!self.is_orderly, "{}: {:#?}", question.message, self.log);
                self.log.push(format!("waits: {}", question.message));
                return false;
            }
            Ok(Got::Empty) => (None, None),
            Ok(Got::Volume(id)) => {
                let series = self.series_of(id);
                let held = self.held(id);
                held.volume.snapshots.clear();
                (Some((series, held.volume.ancestors.clone())), held.data)
            }
            Ok(Got::Backup(series, job)) => (
                Some((series, Ancestor::all_in(&self.backup(series, job).about.volume.settings))),
                self.backed_up[&job],
            ),
        };
        assert_eq!(data, newest, "{:#?}", self.log);
        self.volumes.retain(|held| !held.volume.retained || Deleted::of(&held.volume).is_some());
        let id = self.add(claim("db").labels(), parent, None);
        self.begin_life(id);
        true
    }

    fn begin_life(&mut self, id: u64) {
        self.lives += 1;
        self.bound = Some(id);
        let (data, time) = (Some((self.lives, self.now)), self.lives.to_string());
        let held = self.held(id);
        held.data = data;
        held.volume.labels.entry(PROVISIONED_LABEL.to_owned()).or_insert(time);
    }

    /// As the operator does.
    fn record(&mut self, id: u64, created: u64) {
        let (namespace, name, volume_mode) = ("shop".to_owned(), "db".to_owned(), "Block".to_owned());
        let (access_modes, reclaim_policy) = (vec!["ReadWriteOnce".to_owned()], "Delete".to_owned());
        let record = ClaimRecord {
            namespace,
            name,
            created,
            volume_mode,
            access_modes,
            reclaim_policy,
            ..Default::default()
        };
        let labels = &mut self.held(id).volume.labels;
        labels.extend(record.changes(labels).0);
        labels.insert(SITE_LABEL.to_owned(), "production".to_owned());
        labels.remove(UNBOUND_LABEL);
    }

    fn back_up(&mut self, id: u64) {
        let (own, job) = (self.series_of(id), self.now);
        let Held { volume, data } = self.held(id);
        let mut backup = series(id, &[(job, &[])]).backups.remove(0);
        backup.about.created_unix_ms = volume.bin.map_or(job, |bin| bin.deleted_unix_ms);
        backup.about.volume.name = volume.name.clone();
        backup.about.volume.labels = volume.labels.clone();
        backup.about.volume.settings = volume.ancestors.iter().map(Ancestor::to_setting).collect();
        let data = *data;
        self.backed_up.insert(job, data);
        if self.listed.iter().all(|one| one.series != own) {
            self.listed.push(Listed { series: own, ..series(id, &[]) });
        }
        self.listed.iter_mut().find(|one| one.series == own).unwrap().backups.push(backup);
    }

    /// As the managers do, and before them the CSI controller if `by_kubernetes`.
    fn delete(&mut self, id: u64, by_kubernetes: bool) {
        let now = self.now;
        let volume = &mut self.held(id).volume;
        if by_kubernetes && volume.labels.contains_key(RETURNS_LABEL) {
            let (name, state) = (deletion_snapshot_name(now), SnapshotState::Ready.into());
            volume.snapshots =
                vec![Snapshot { id: now, name, state, created_unix_ms: now, ..Snapshot::default() }];
        }
        (volume.retained, volume.bin) = (true, Some(Bin { deleted_unix_ms: now, ..Bin::default() }));
        if !volume.labels.contains_key(UNBOUND_LABEL) {
            for other in self.volumes.iter_mut().filter(|other| other.volume.id != id) {
                other.volume.labels.insert(FOLLOWED_LABEL.to_owned(), "true".to_owned());
            }
        }
    }

    /// Returns whether a returning claim has got a volume, if one was applied.
    fn step(&mut self, random: &mut Random) -> Option<bool> {
        self.now += if random.one_in(12) { 2 * 24 * 3600 * 1000 } else { 1000 };
        let any = (!self.volumes.is_empty())
            .then(|| self.volumes[random.below(self.volumes.len() as u64) as usize].volume.clone());
        let (action, bound) = (random.below(20), self.bound);
        self.log.push(format!(
            "{} action {action}, bound {bound:?}, any {:?}",
            self.now,
            any.as_ref().map(|one| one.id)
        ));
        match (action, bound, any) {
            (0..6, None, _) => return Some(self.apply_returning()),
            (6..9, None, _) if self.is_orderly => {}
            // A claim of another class.
            (6..8, None, _) => {
                let mut labels = claim("db").labels();
                labels.retain(|key, _| [NAMESPACE_LABEL, CLAIM_LABEL].contains(&key.as_str()));
                let id = self.add(labels, None, None);
                self.begin_life(id);
            }
            // It is bound by hand to a volume that was undeleted, was left with `Retain`, or is a copy.
            (8, None, Some(volume)) if !volume.retained || volume.bin.is_some() => {
                let held = self.held(volume.id);
                (held.volume.retained, held.volume.bin) = (false, None);
                held.volume.snapshots.clear();
                self.begin_life(volume.id);
                self.record(volume.id, self.lives);
            }
            (0..2, Some(id), _) => self.held(id).data = Some((self.lives, self.now)),
            (2..5, Some(id), _) => self.record(id, self.lives),
            (5..9, Some(id), _) => {
                self.bound = None;
                if self.is_orderly || !random.one_in(10) {
                    self.delete(id, true);
                }
            }
            (9..13, _, Some(volume)) if !volume.retained || volume.bin.is_some() => self.back_up(volume.id),
            (13, _, Some(volume)) if !volume.retained && bound != Some(volume.id) => {
                self.delete(volume.id, false);
            }
            // The bin's time or the snapshot's is up.
            (14..17, _, Some(volume)) if volume.retained => {
                let held = self.held(volume.id);
                if action == 14 {
                    held.volume.snapshots.clear();
                } else {
                    held.volume.bin = None;
                }
                self.volumes.retain(|held| !held.volume.retained || Deleted::of(&held.volume).is_some());
            }
            (17, ..) if !self.listed.is_empty() => {
                let listed = &self.listed[random.below(self.listed.len() as u64) as usize];
                let from =
                    listed.backups[random.below(listed.backups.len() as u64) as usize].about.volume.clone();
                let mut labels = from.labels.clone();
                let why = if self.is_orderly || !random.one_in(3) { Unbound::Copy } else { Unbound::Awaited };
                labels.extend(why.label(&from.labels));
                self.add(labels, Some((listed.series, Ancestor::all_in(&from.settings))), None);
            }
            (18, ..) if random.one_in(2) => {
                (self.cluster, self.last_id, self.bound) = (self.cluster + 1, 0, None);
                self.volumes.clear();
            }
            _ => {}
        }
        None
    }
}

#[test]
fn a_claim_gets_the_newest_data_that_exists_for_its_name_or_waits() {
    let mut answers = [0; 2];
    for seed in 0..HISTORIES {
        let (mut world, mut random) = (
            World {
                is_orderly: seed % 3 == 0,
                now: 1,
                log: vec![format!("seed {seed}")],
                ..World::default()
            },
            Random::new(seed),
        );
        for is_served in (0..STEPS).filter_map(|_| world.step(&mut random)) {
            answers[usize::from(is_served)] += 1;
        }
    }
    assert!(answers.iter().all(|count| *count > HISTORIES), "waiting, served: {answers:?}");
}
