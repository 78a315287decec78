//! Takes standbys through their rounds: grows them, pins the newest backup, restores it, and takes its snapshot (rule B7).
//! It never promotes one.

use super::Duty;
use crate::view::View;
use crate::view::standbys::LOOK_EVERY;
use quoin_cluster::backups::Task;
use quoin_cluster::commands::{AdvanceRound, BeginPin, BeginRound, GrowStandby};
use quoin_cluster::restores::UnclaimedPin;
use quoin_cluster::standbys::Standby;
use quoin_cluster::{ClusterTime, Command, Volume};
use quoin_types::VolumeId;
use std::collections::BTreeMap;

/// The most commands of one run, and the most jobs that pin backups before another one is begun.
const AT_ONCE: usize = 32;

/// When each standby last asked for a pin or for more room. Those may fail for a long time.
#[derive(Debug, Default)]
pub(crate) struct Rounds(BTreeMap<VolumeId, ClusterTime>);

impl Duty for Rounds {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (state, mut commands) = (view.state, Vec::new());
        let (Some(history), Some(_)) = (state.history(), state.standbys().next()) else {
            return commands;
        };
        self.0.retain(|_, at| view.now().since(*at) < view.live.interval() * LOOK_EVERY);
        let pinning = state.backups().pending().filter_map(|job| match &job.task {
            Task::Pin(task) => Some((task.owner.as_str(), None)),
            _ => None,
        });
        let mut pins: BTreeMap<&str, Option<&UnclaimedPin>> = pinning.collect();
        let mut room = AT_ONCE.saturating_sub(pins.len());
        pins.extend(state.backups().unclaimed().map(|pin| (pin.task.owner.as_str(), Some(pin))));
        for (volume, standby) in state.standbys() {
            if commands.len() >= AT_ONCE {
                break;
            }
            if volume.filled_round().is_some() {
                let advance = AdvanceRound { volume: volume.id };
                commands.extend(advance.check(state).is_ok().then(|| advance.into()));
                continue;
            }
            commands.extend(GrowStandby::unblocking(state, volume).map(Command::from));
            let Some((backup, size_bytes)) = view.wanted_by(volume, standby) else { continue };
            let owner = view.pin_owner(volume);
            match pins.get(owner.as_str()) {
                Some(Some(pin)) => commands.extend(begin(view, volume, standby, pin)),
                None if room > 0 && !self.0.contains_key(&volume.id) => {
                    room -= 1;
                    self.0.insert(volume.id, view.now());
                    commands.push(if size_bytes > volume.size_bytes {
                        let candidates = view.candidates().with_suspects_last();
                        GrowStandby { name: volume.name.clone(), size_bytes, candidates }.into()
                    } else {
                        BeginPin { backup, owner, random: history.0, terms: None }.into()
                    });
                }
                Some(None) | None => {}
            }
        }
        commands
    }
}

fn begin(view: View<'_>, volume: &Volume, standby: &Standby, pin: &UnclaimedPin) -> Option<Command> {
    let UnclaimedPin { job, ref found, .. } = *pin;
    // Around an election, two leaders may have pinned the same backup.
    let is_news = standby.is_news(found.id?, found.snapshot, found.created_unix_ms);
    if !is_news && !view.must_repeat(volume, standby, found.id?) {
        return None;
    }
    let round =
        BeginRound { volume: volume.id, job, expected_epoch: volume.epoch, converts: false, notices: None };
    round.check(view.state).is_ok().then(|| round.into())
}
