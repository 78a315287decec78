//! Combines standbys with what movers have seen in repositories: what they look at, and what people are told.

use crate::live::{Looked, MoverReport};
use crate::view::{View, millis};
use quoin_api::v1;
use quoin_cluster::backups::RepositoryId;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::AdvanceRound;
use quoin_cluster::standbys::Standby;
use quoin_cluster::{Refusal, Volume};
use quoin_types::limits::SNAPSHOTS_MAX;
use quoin_types::{InstanceId, VolumeId};
use std::collections::BTreeSet;

/// After how many heartbeats a mover looks again. Each look is a request to the bucket or two, and those cost money.
pub(crate) const LOOK_EVERY: u32 = 10;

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
        all.extend(own.open().map(|repository| (repository, cluster, VolumeId(0))));
        let every_ms = millis(self.live.interval() * LOOK_EVERY);
        let is_own = |&(repository, _, volume): &Looked| {
            let turn = volume.0.checked_rem(self.lookers(repository).count() as u64).unwrap_or(0);
            self.lookers(repository).nth(turn as usize).is_some_and(|(one, _)| one == instance)
        };
        let order = |(repository, cluster, volume): Looked| v1::LookOrder {
            repository_id: repository.0.to_vec(),
            cluster_id: cluster.0.to_vec(),
            volume_id: volume.0,
            every_ms,
        };
        all.into_iter().filter(is_own).map(order).collect()
    }

    fn lookers(&self, repository: RepositoryId) -> impl Iterator<Item = (InstanceId, &MoverReport)> {
        let is_able = move |mover: &MoverReport| {
            mover.kinds.contains(&v1::BackupTaskKind::Announce) && mover.has_open(repository)
        };
        self.live.online_movers().filter(move |(_, mover)| is_able(mover))
    }

    /// What a mover has last seen of the series that a standby follows.
    pub(crate) fn sighting(&self, standby: &Standby) -> Option<&v1::Sighting> {
        self.live.online_movers().find_map(|(_, mover)| mover.sightings.get(&looked_at(standby)))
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
            standby: Some(standby.to_message()),
            fallback: volume.fallback().map(Codec::to_message),
            behind_ms: self.live.surroundings().unix_ms.saturating_sub(since),
            trouble: self.standby_trouble(volume, standby).unwrap_or_default(),
            done_bytes: fill.map_or(0, |fill| fill.done_bytes.min(fill.total_bytes)),
            total_bytes: fill.map_or(0, |fill| fill.total_bytes),
        }
    }

    /// Why a standby does not advance, in words.
    fn standby_trouble(&self, volume: &Volume, standby: &Standby) -> Option<String> {
        if let Some(trouble) = volume.source.and_then(|_| self.source_trouble(volume)) {
            return Some(trouble);
        }
        let fill = self.live.current_report(volume).and_then(|report| report.fill_of(volume));
        if let Some(fill) = fill.filter(|fill| !fill.detail.is_empty()) {
            return Some(format!("copying is held up: {}", fill.detail));
        }
        let is_full = match (AdvanceRound { volume: volume.id }).check(self.state) {
            Err(Refusal::TooManySnapshots(_)) => true,
            _ => standby.round.is_none() && volume.snapshots.len() >= SNAPSHOTS_MAX,
        };
        if is_full {
            return Some("it has too many snapshots to take another".to_owned());
        }
        let repository = &standby.series.repository;
        if self.lookers(standby.series.repository_id).next().is_none() {
            let text = format!("no mover that is online can reach repository {repository}");
            return (!self.live.is_leader_new()).then_some(text);
        }
        let sighting = self.sighting(standby)?;
        match &sighting.newest {
            _ if !sighting.trouble.is_empty() => {
                Some(format!("its series in repository {repository} cannot be read: {}", sighting.trouble))
            }
            None => Some(format!("its series in repository {repository} has no sound backup")),
            Some(newest) if newest.size_bytes > volume.size_bytes => Some(format!(
                "it has to grow to {} bytes; if that does not happen, `quoin volume resize` says why",
                newest.size_bytes
            )),
            Some(_) => None,
        }
    }

    /// B9: the names of the volumes that admit clients here, although a standby of theirs was promoted.
    pub fn promoted_elsewhere(&self) -> BTreeSet<String> {
        let sightings = self.live.online_movers().flat_map(|(_, mover)| &mover.sightings);
        let own = sightings.filter(|((_, cluster, _), _)| Some(*cluster) == self.state.cluster_id());
        let name = |(id, notices): (&u64, &u64)| {
            let volume = self.state.living(VolumeId(*id)).ok()?;
            let is_open = volume.is_primary() && volume.retained.is_none();
            (is_open && !volume.dismissed_notices.contains(notices)).then(|| volume.name.clone())
        };
        own.flat_map(|(_, sighting)| &sighting.notices).filter_map(name).collect()
    }

    /// What is wrong with standbys, here and at other sites.
    pub(crate) fn standby_problems(&self) -> Vec<String> {
        let split = self.promoted_elsewhere().into_iter().map(|name| {
            format!(
                "a standby of volume {name} was promoted, but clients can still write here: make this one a standby \
                 with `quoin standby create {name} --in-place`, or keep it with `quoin standby dismiss {name}`"
            )
        });
        let trouble = |(volume, standby): (&Volume, &Standby)| {
            Some(format!("standby {} falls behind: {}", volume.name, self.standby_trouble(volume, standby)?))
        };
        split.chain(self.state.standbys().filter_map(trouble)).collect()
    }
}
