//! Combines standbys with what movers have seen in repositories: what they look at, and what people are told.

use super::replaced::ALL_SERIES;
use super::{View, millis};
use crate::live::{Looked, MoverReport};
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::ancestors::series_name;
use quoin_cluster::backups::{Head, Job, RepositoryId, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::AdvanceRound;
use quoin_cluster::restores::BackupRef;
use quoin_cluster::standbys::{Point, Standby};
use quoin_cluster::{Refusal, Volume};
use quoin_types::units::duration::human;
use quoin_types::{InstanceId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After how many heartbeats a mover looks again at the earliest. Looks cost money, so it usually waits much longer.
pub(crate) const LOOK_EVERY: u32 = 10;
/// An upload may take an interval, but no longer than this.
const UPLOAD_SECONDS_MAX: u64 = 6 * 3600;
/// How long a standby may take to copy a backup, on top of that and the time to find it.
const COPY_SECONDS_MAX: u64 = 300;

/// How old the data of a standby that has reached this point may get, if further backups are expected.
fn behind_max(point: &Point) -> Option<Duration> {
    let every = Some(point.every_seconds).filter(|every| *every > 0 && !point.is_final)?;
    Some(Duration::from_secs(every.saturating_add(every.min(UPLOAD_SECONDS_MAX) + COPY_SECONDS_MAX)))
}

fn looked_at(standby: &Standby) -> Looked {
    (standby.series.repository_id, standby.series.cluster_id, standby.series.volume_id)
}

impl View<'_> {
    /// What a mover is to look at: its share of the series that standbys follow, and of this cluster's notices.
    pub(crate) fn look_orders(&self, instance: InstanceId) -> Vec<v1::LookOrder> {
        let (Some(own), Some(cluster)) = (self.live.movers().get(&instance), self.state.cluster_id()) else {
            return Vec::new();
        };
        let mut all: BTreeSet<Looked> = self.state.standbys().map(|(_, one)| looked_at(one)).collect();
        all.extend(self.state.standbys().map(|(_, one)| (one.series.repository_id, cluster, ALL_SERIES)));
        all.extend(own.open().map(|repository| (repository, cluster, VolumeId(0))));
        // A backup that cannot be pinned may have expired since it was seen.
        let stuck = self.state.standbys().filter(|(volume, one)| self.pin_trouble(volume, one).is_some());
        let urgent: BTreeSet<Looked> = stuck.map(|(_, one)| looked_at(one)).collect();
        let every_ms = millis(self.live.interval() * LOOK_EVERY);
        let is_own = |&(repository, _, volume): &Looked| {
            let turn = volume.0.checked_rem(self.lookers(repository).count() as u64).unwrap_or(0);
            self.lookers(repository).nth(turn as usize).is_some_and(|(one, _)| one == instance)
        };
        let order = |(repository, cluster, volume): Looked| v1::LookOrder {
            followed: if volume == ALL_SERIES { self.followed_in(repository) } else { Vec::new() },
            repository_id: repository.0.to_vec(),
            cluster_id: cluster.0.to_vec(),
            volume_id: volume.0,
            every_ms,
            is_urgent: urgent.contains(&(repository, cluster, volume)),
            poll_ms: 0,
        };
        all.into_iter().filter(is_own).map(order).collect()
    }

    fn lookers(&self, repository: RepositoryId) -> impl Iterator<Item = (InstanceId, &MoverReport)> {
        self.live.online_movers().filter(move |(_, mover)| mover.has_open(repository))
    }

    /// What a mover has last seen of the series that a standby follows.
    pub(crate) fn sighting(&self, standby: &Standby) -> Option<&v1::Sighting> {
        self.live.online_movers().find_map(|(_, mover)| mover.sightings.get(&looked_at(standby)))
    }

    /// The backup that a standby should restore now, and its size.
    pub(crate) fn wanted_by(&self, volume: &Volume, standby: &Standby) -> Option<(BackupRef, u64)> {
        let newest = self.next_backup(standby)?;
        let id = Head::from_message(newest.id.clone()?).ok()?;
        // A round that is always interrupted would never end, so only one that cannot end is.
        let may_begin = (!volume.is_filling() || self.cannot_be_filled(volume))
            && volume.rollback.is_none()
            && volume.growing_to_bytes.is_none()
            && self.state.has_snapshot_room(volume);
        let is_news = standby.is_news(id, newest.snapshot, newest.created_unix_ms);
        let backup = || BackupRef { name: newest.name.clone(), id: Some(id), ..standby.series.clone() };
        (may_begin && (is_news || self.must_repeat(volume, standby, id)))
            .then(|| (backup(), newest.size_bytes))
    }

    /// B7: whether this is the backup that a standby has reached, and it has lost blocks since.
    pub(crate) fn must_repeat(&self, volume: &Volume, standby: &Standby, backup: Head) -> bool {
        let is_reached = standby.reached.as_ref().is_some_and(|it| it.backup.id == Some(backup));
        let has_lost = || self.has_damage(volume) && self.lost_ranges(volume).iter().any(|range| range.live);
        is_reached && standby.round.is_none() && has_lost()
    }

    pub(crate) fn cannot_be_filled(&self, volume: &Volume) -> bool {
        let is_damaged = volume.restoring().is_some_and(|restore| {
            let mut troubles =
                self.live.online_movers().filter_map(|(_, mover)| mover.restore_troubles.get(&restore.id));
            troubles.any(|trouble| trouble.is_damage)
        });
        is_damaged || !self.state.is_whole(volume.source)
    }

    /// How the pins of a standby's rounds name it.
    pub(crate) fn pin_owner(&self, volume: &Volume) -> String {
        let cluster = self.state.cluster_id().map(|id| id.to_string()).unwrap_or_default();
        format!("standby {} of cluster {cluster}", volume.name)
    }

    /// All standbys, by name.
    pub fn standbys(&self) -> Vec<v1::StandbyStatus> {
        let mut all: Vec<_> = self.state.standbys().map(|(volume, one)| self.standby(volume, one)).collect();
        all.sort_by(|one, other| one.volume.cmp(&other.volume));
        all
    }

    fn standby(&self, volume: &Volume, standby: &Standby) -> v1::StandbyStatus {
        let point = volume.fallback().or(standby.round.as_ref());
        let since = point.map_or(volume.created_unix_ms, |point| point.created_unix_ms);
        let fill = self.live.current_report(volume).and_then(|report| report.fill_of(volume));
        v1::StandbyStatus {
            volume: volume.name.clone(),
            replaced_by: self.replacement_for(standby).unwrap_or_default(),
            standby: Some(standby.to_message()),
            fallback: volume.fallback().map(Codec::to_message),
            earlier: self.state.fallbacks(volume).into_iter().skip(1).map(Codec::to_message).collect(),
            behind_ms: self.live.surroundings().unix_ms.saturating_sub(since),
            behind_max_ms: self.behind_max(volume).map_or(0, millis),
            trouble: self.standby_trouble(volume, standby).unwrap_or_default().text,
            done_bytes: fill.map_or(0, |fill| fill.done_bytes.min(fill.total_bytes)),
            total_bytes: fill.map_or(0, |fill| fill.total_bytes),
        }
    }

    /// Why a standby does not advance, in words.
    fn standby_trouble(&self, volume: &Volume, standby: &Standby) -> Option<Remark> {
        if let Some(series) = self.replacement_for(standby) {
            return Some(Remark::suggest(
                &format!("its volume was replaced by that of series {series}; follow that with "),
                "quoin standby create --in-place",
                "",
            ));
        }
        if let Some(trouble) = volume.source.and_then(|_| self.source_trouble(volume)) {
            return Some(trouble);
        }
        let fill = self.live.current_report(volume).and_then(|report| report.fill_of(volume));
        if let Some(fill) = fill.filter(|fill| !fill.detail.is_empty()) {
            return Some(format!("copying is held up: {}", fill.detail).into());
        }
        let is_full = match (AdvanceRound { volume: volume.id }).check(self.state) {
            Err(Refusal::TooManySnapshots(_)) => true,
            _ => standby.round.is_none() && !self.state.has_snapshot_room(volume),
        };
        if is_full {
            return Some("it has too many snapshots to take another".into());
        }
        let has_gateway = self.live.online_gateways().next().is_some() || self.live.is_leader_new();
        if standby.round.is_some() && !has_gateway {
            return Some("no gateway is online to copy its backup".into());
        }
        let repository = &standby.series.repository;
        if self.lookers(standby.series.repository_id).next().is_none() {
            let text = format!("no mover that is online can reach repository {repository}");
            return (!self.live.is_leader_new()).then(|| text.into());
        }
        let sighting = self.sighting(standby)?;
        match &sighting.newest {
            _ if !sighting.trouble.is_empty() => Some(
                format!("its series in repository {repository} cannot be read: {}", sighting.trouble).into(),
            ),
            None => Some(format!("its series in repository {repository} has no sound backup").into()),
            Some(newest)
                if self.next_backup(standby).is_some_and(|next| next.size_bytes > volume.size_bytes) =>
            {
                let text =
                    format!("it has to grow to {} bytes; if that does not happen, ", newest.size_bytes);
                Some(Remark::suggest(&text, "quoin volume resize", " says why"))
            }
            Some(_) => self.pin_trouble(volume, standby),
        }
    }

    fn pin_trouble(&self, volume: &Volume, standby: &Standby) -> Option<Remark> {
        let ((wanted, _), backups) = (self.wanted_by(volume, standby)?, self.state.backups());
        let has_failed =
            |job: &&Job| job.failures > 0 && matches!(&job.task, Task::Pin(task) if task.backup == wanted);
        let job = backups.pending().chain(backups.ended().rev()).find(has_failed)?;
        Some(format!("{} has failed: {}", job.title(), job.trouble).into())
    }

    /// How old a standby's data may get, including the time that its mover takes to look.
    fn behind_max(&self, volume: &Volume) -> Option<Duration> {
        let order = self.sighting(volume.standby.as_ref()?).and_then(|sighting| sighting.order.as_ref());
        let poll = Duration::from_millis(order.map_or(0, |order| order.poll_ms));
        Some(behind_max(volume.fallback()?)?.saturating_add(poll))
    }

    /// Says so if a standby's data is older than the other site's policy explains.
    fn standby_lateness(&self, volume: &Volume) -> Option<Remark> {
        let point = volume.fallback()?;
        let age = Duration::from_secs(
            self.live.surroundings().unix_ms.saturating_sub(point.created_unix_ms) / 1000,
        );
        (age > self.behind_max(volume)?).then(|| {
            let (age, every) = (human(age), human(Duration::from_secs(point.every_seconds)));
            format!("its data is {age} old, although the other site should make a backup every {every}")
                .into()
        })
    }

    /// B9: the names of the volumes that admit clients here, although a standby of theirs was promoted.
    pub fn promoted_elsewhere(&self) -> BTreeSet<String> {
        let sightings = self.live.online_movers().flat_map(|(_, mover)| &mover.sightings);
        let own = sightings.filter(|((_, cluster, _), _)| Some(*cluster) == self.state.cluster_id());
        let mut notices = BTreeMap::<String, Vec<u64>>::new();
        let mut names = BTreeSet::new();
        let is_split = |volume: &Volume, summary: &u64| {
            let is_open = volume.is_primary() && volume.retained.is_none() && !volume.deleting;
            is_open && !volume.dismissed_notices.contains(summary)
        };
        for ((_, cluster, _), sighting) in own {
            for (id, summary) in &sighting.notices {
                let volume = self.state.volumes().get(&VolumeId(*id));
                names.extend(volume.filter(|one| is_split(one, summary)).map(|one| one.name.clone()));
                notices.entry(series_name(*cluster, VolumeId(*id))).or_default().push(*summary);
            }
        }
        if notices.is_empty() {
            return names;
        }
        // B10: the clients of a volume that was replaced now write to its successor.
        for volume in self.state.volumes().values() {
            let mut inherited = volume.predecessors().filter_map(|series| notices.get(series)).flatten();
            if inherited.any(|summary| is_split(volume, summary)) {
                names.insert(volume.name.clone());
            }
        }
        names
    }

    /// What is wrong with standbys, here and at other sites.
    pub(crate) fn standby_problems(&self) -> Vec<Remark> {
        let split = self.promoted_elsewhere().into_iter().map(|name| {
            let text = format!(
                "a standby of volume {name} was promoted, but clients can still write here: make this one a standby \
                 with `quoin standby create {name} --in-place`, or keep it with "
            );
            Remark::suggest(&text, &format!("quoin standby dismiss {name}"), "")
        });
        let trouble = |(volume, standby): (&Volume, &Standby)| {
            let why = self.standby_trouble(volume, standby).or_else(|| self.standby_lateness(volume))?;
            Some(why.prefixed(&format!("standby {} falls behind: ", volume.name)))
        };
        split.chain(self.state.standbys().filter_map(trouble)).collect()
    }
}
