//! Has movers look for volumes that have replaced those which standbys follow (rule B10). A standby never changes its
//! series by itself: its data may be the only good copy if the replacement was a mistake.

use super::View;
use quoin_api::v1;
use quoin_cluster::ancestors::series_name;
use quoin_cluster::backups::RepositoryId;
use quoin_cluster::standbys::Standby;
use quoin_types::VolumeId;

/// In place of a volume, this stands for the look through all series.
pub(crate) const ALL_SERIES: VolumeId = VolumeId(u64::MAX);

fn series_of(standby: &Standby) -> String {
    series_name(standby.series.cluster_id, standby.series.volume_id)
}

impl View<'_> {
    /// The series that standbys follow in a repository.
    pub(crate) fn followed_in(&self, repository: RepositoryId) -> Vec<v1::FollowedSeries> {
        let standbys = self.state.standbys().filter(|(_, one)| one.series.repository_id == repository);
        let followed = standbys.map(|(volume, one)| v1::FollowedSeries {
            series: series_of(one),
            volume: one.series.volume.clone(),
            standby: volume.name.clone(),
        });
        followed.collect()
    }

    /// The series that has taken the place of the one that a standby follows.
    pub(crate) fn replacement_for(&self, standby: &Standby) -> Option<String> {
        let looked = (standby.series.repository_id, self.state.cluster_id()?, ALL_SERIES);
        let sighting = self.live.online_movers().find_map(|(_, mover)| mover.sightings.get(&looked))?;
        sighting.replaced.get(&series_of(standby)).cloned()
    }
}
