//! Chooses the backup that a standby copies next, so that those of a group arrive at the same instants (rule B7). If each
//! took its newest, they could miss each other for ever. The state keeps their last common instant whatever is chosen here.

use super::View;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::backups::Head;
use quoin_cluster::codec::Codec;
use quoin_cluster::standbys::{Point, Standby};
use quoin_types::VolumeId;

fn is_news(standby: &Standby, backup: &v1::SightedBackup) -> bool {
    let id = backup.id.clone().and_then(|id| Head::from_message(id).ok());
    id.is_some_and(|id| standby.is_news(id, backup.snapshot, backup.created_unix_ms))
}

fn at_instant(sighting: &v1::Sighting, created_unix_ms: u64) -> Option<&v1::SightedBackup> {
    sighting.grouped.iter().find(|backup| backup.created_unix_ms == created_unix_ms)
}

impl View<'_> {
    /// The backup that a standby should have next, which it may have already. `None` while it waits for its mates.
    pub(crate) fn next_backup(&self, standby: &Standby) -> Option<&v1::SightedBackup> {
        let own = self.sighting(standby)?;
        let Some(last) = own.grouped.first().filter(|last| is_news(standby, last)) else {
            return own.newest.as_ref();
        };
        let mates = self.state.mates(standby, own.group.iter().copied().map(VolumeId));
        if mates.is_empty() {
            return own.newest.as_ref();
        }
        if let Some(round) = mates.iter().find_map(|(volume, _)| self.awaited_round(volume)) {
            return at_instant(own, round.created_unix_ms);
        }
        let is_everywhere = |backup: &&v1::SightedBackup| {
            let mut seen = mates.iter().map(|(_, mate)| self.sighting(mate));
            seen.all(|seen| seen.is_some_and(|seen| at_instant(seen, backup.created_unix_ms).is_some()))
        };
        match own.grouped.iter().find(is_everywhere) {
            // It waits for the others' uploads, unless that would hold up a backup outside the group.
            Some(common) if is_news(standby, common) || own.newest.as_ref() == Some(last) => Some(common),
            // Sightings only reach a few runs back, so a volume whose backups keep failing does not stop the others.
            _ => Some(last),
        }
    }

    /// A round that the mates join or wait for. A first one may take days, and one that is stuck may never end.
    fn awaited_round<'a>(&self, volume: &'a Volume) -> Option<&'a Point> {
        let standby =
            volume.standby.as_ref().filter(|one| one.reached.is_some() && volume.needs_sources())?;
        let round = standby.round.as_ref().filter(|round| !round.group.is_empty())?;
        let fill = self.live.current_report(volume).and_then(|report| report.fill_of(volume));
        let is_stuck = self.cannot_be_filled(volume) || fill.is_some_and(|fill| !fill.detail.is_empty());
        (!is_stuck).then_some(round)
    }
}
