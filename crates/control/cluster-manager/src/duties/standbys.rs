//! Takes standbys through their rounds: grows them, pins the newest backup, restores it, and takes its snapshot (rule B7).
//! It never promotes one.

use super::Duty;
use crate::standbys::LOOK_EVERY;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::backups::{Head, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{AdvanceRound, BeginPin, BeginRound, ResizeVolume};
use quoin_cluster::restores::BackupRef;
use quoin_cluster::standbys::Standby;
use quoin_cluster::{ClusterTime, Command, Volume};
use quoin_types::VolumeId;
use quoin_types::limits::SNAPSHOTS_MAX;
use std::collections::BTreeMap;

/// The most commands of one run, and the most jobs that pin backups before another one is begun.
const AT_ONCE: usize = 32;

/// When each standby last asked for a pin or for more room. Those may fail for a long time.
#[derive(Debug, Default)]
pub(crate) struct Rounds(BTreeMap<VolumeId, ClusterTime>);

impl Duty for Rounds {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (state, mut commands) = (view.state, Vec::new());
        let (Some(cluster), Some(history), Some(_)) =
            (state.cluster_id(), state.history(), state.standbys().next())
        else {
            return commands;
        };
        self.0.retain(|_, at| view.now().since(*at) < view.live.interval() * LOOK_EVERY);
        let pinning = state.backups().pending().filter_map(|job| match &job.task {
            Task::Pin(task) => Some((task.owner.as_str(), None)),
            _ => None,
        });
        let mut pins: BTreeMap<&str, Option<u64>> = pinning.collect();
        let mut room = AT_ONCE.saturating_sub(pins.len());
        pins.extend(state.backups().unclaimed().map(|pin| (pin.task.owner.as_str(), Some(pin.job))));
        for (volume, standby) in state.standbys() {
            if commands.len() >= AT_ONCE {
                break;
            }
            if volume.filled_round().is_some() {
                let advance = AdvanceRound { volume: volume.id };
                commands.extend(advance.check(state).is_ok().then(|| advance.into()));
                continue;
            }
            let Some((backup, size_bytes)) = wanted(view, volume, standby) else { continue };
            let owner = format!("standby {} of cluster {cluster}", volume.name);
            match pins.get(owner.as_str()) {
                Some(Some(job)) => commands.extend(begin(view, volume, *job)),
                None if room > 0 && !self.0.contains_key(&volume.id) => {
                    room -= 1;
                    self.0.insert(volume.id, view.now());
                    commands.push(if size_bytes > volume.size_bytes {
                        let candidates = view.candidates().with_suspects_last();
                        ResizeVolume { name: volume.name.clone(), size_bytes, candidates }.into()
                    } else {
                        BeginPin { backup, owner, random: history.0 }.into()
                    });
                }
                Some(None) | None => {}
            }
        }
        commands
    }
}

fn begin(view: View<'_>, volume: &Volume, job: u64) -> Option<Command> {
    let round =
        BeginRound { volume: volume.id, job, expected_epoch: volume.epoch, converts: false, notices: None };
    round.check(view.state).is_ok().then(|| round.into())
}

/// The backup that a standby should restore now, and its size.
fn wanted(view: View<'_>, volume: &Volume, standby: &Standby) -> Option<(BackupRef, u64)> {
    let v1::SightedBackup { id, name, created_unix_ms, size_bytes } =
        view.sighting(standby)?.newest.as_ref()?;
    let id = Head::from_message(id.clone()?).ok()?;
    let is_news = standby.round.as_ref().or(standby.reached.as_ref()).is_none_or(|point| {
        // The newer backups may have been deleted, which is no reason to go back.
        let is_newer = point.backup.id.is_none_or(|own| id.number > own.number)
            && *created_unix_ms >= point.created_unix_ms;
        is_newer || (point.backup.id == Some(id) && standby.shows().is_none())
    });
    // A round that is always interrupted would never end, so only one that cannot end is.
    let may_begin = (!volume.is_filling() || is_broken(view, volume))
        && volume.rollback.is_none()
        && volume.growing_to_bytes.is_none()
        && volume.snapshots.len() < SNAPSHOTS_MAX;
    (is_news && may_begin)
        .then(|| (BackupRef { name: name.clone(), id: Some(id), ..standby.series.clone() }, *size_bytes))
}

fn is_broken(view: View<'_>, volume: &Volume) -> bool {
    let is_damaged = volume.restoring().is_some_and(|restore| {
        let mut troubles =
            view.live.online_movers().filter_map(|(_, mover)| mover.restore_troubles.get(&restore.id));
        troubles.any(|trouble| trouble.is_damage)
    });
    is_damaged || !view.state.is_whole(volume.source)
}
