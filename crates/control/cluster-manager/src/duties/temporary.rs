//! Deletes the clones that `quoin mount` has made of snapshots, if nobody has unmounted them: after a reboot, for
//! example. They were mounted read-only, so nothing is lost with them (rule D1). The same goes for the volumes of drills
//! that were killed.
//!
//! Only the leader counts the time, so a new leader starts again.

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::DeleteVolume;
use quoin_cluster::{ClusterTime, Command, Volume};
use quoin_types::VolumeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a temporary clone may be without clients.
const UNUSED_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The same for the volume of a drill, which has a client from its first seconds to its end.
const DRILL_UNUSED_MAX: Duration = Duration::from_secs(10 * 60);
/// Each look examines all volumes.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The most clones that one look deletes.
const AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct TemporaryClones {
    next_look: ClusterTime,
    unused_since: BTreeMap<VolumeId, ClusterTime>,
}

impl Duty for TemporaryClones {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (now, mut commands) = (view.now(), Vec::new());
        if now < self.next_look {
            return commands;
        }
        self.next_look = now.after(LOOK_EVERY);
        let before = std::mem::take(&mut self.unused_since);
        for volume in
            view.state.volumes().values().filter(|volume| volume.is_temporary() && is_unused(view, volume))
        {
            let since = before.get(&volume.id).copied().unwrap_or(now);
            self.unused_since.insert(volume.id, since);
            let is_drill = volume.restoring().is_some() || volume.is_for_drill();
            let unused_max = if is_drill { DRILL_UNUSED_MAX } else { UNUSED_MAX };
            if now.since(since) >= unused_max && commands.len() < AT_ONCE {
                commands.push(
                    DeleteVolume { name: volume.name.clone(), expected_epoch: Some(volume.epoch), bin_ms: 0 }
                        .into(),
                );
            }
        }
        commands
    }
}

/// A silent gateway may have clients.
fn is_unused(view: View<'_>, volume: &Volume) -> bool {
    volume.serving().is_none() || view.live.current_report(volume).is_some_and(|report| report.clients == 0)
}
