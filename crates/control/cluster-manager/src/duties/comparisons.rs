//! Has the copies of each volume compared as often as its storage nodes scrub, and records the results (rule V1).

use super::{Duty, has_to_wait};
use crate::live::Presence;
use crate::view::View;
use quoin_cluster::commands::{BeginComparison, EndComparison};
use quoin_cluster::{ClusterTime, Command, Volume, VolumeStage};
use quoin_types::{NodeId, VolumeId};

/// How many volumes are examined for each heartbeat.
const EXAMINED_MAX: usize = 1024;
/// There is one comparison at a time for each gateway, up to this many.
const RUNNING_MAX: usize = 16;
/// The fewest heartbeats between two comparisons of a volume, so that whoever waits for one sees its result.
const PAUSE_MIN: u32 = 5;
/// One that a copy has missed is repeated after this part of the interval.
const PARTIAL_DIVISOR: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// The volume with which the search continues, and when.
    next: VolumeId,
    next_at: ClusterTime,
}

impl Duty for Comparisons {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        let running: Vec<&Volume> =
            state.tended_volumes().filter(|volume| volume.is_being_compared()).collect();
        let mut commands: Vec<Command> = running.iter().filter_map(|volume| end(view, volume)).collect();
        if view.now() < self.next_at || live.surroundings().are_managers_full {
            return commands;
        }
        self.next_at = view.now().after(live.interval());
        let gateways = live.online_gateways().count();
        let advancing = running.iter().filter(|volume| can_advance(view, volume)).count();
        let mut room = gateways.min(RUNNING_MAX).saturating_sub(advancing);
        for (examined, volume) in
            state.volumes().range(std::mem::take(&mut self.next)..).map(|(_, it)| it).enumerate()
        {
            if examined == EXAMINED_MAX || room == 0 {
                self.next = volume.id;
                break;
            }
            if is_due(view, volume) {
                commands.push(BeginComparison { volume: volume.id, checks_data: false }.into());
                room -= 1;
            }
        }
        commands
    }
}

fn end(view: View<'_>, volume: &Volume) -> Option<Command> {
    let result = view.live.current_report(volume)?.comparison.as_deref()?;
    let is_ended = !result.running && volume.comparison.as_ref()?.id == result.id;
    is_ended.then(|| EndComparison { volume: volume.id, result: result.clone() }.into())
}

fn can_advance(view: View<'_>, volume: &Volume) -> bool {
    let has_silent_gateway = volume
        .attachment
        .as_ref()
        .is_some_and(|at| view.live.gateway_presence(&at.gateway) != Presence::Online);
    !has_silent_gateway && !volume.has_been_set_back() && !has_to_wait(view, volume)
}

/// Whether the last comparison is older than the scrub's interval, and all copies can take part now. A clock that jumps
/// only causes one more.
fn is_due(view: View<'_>, volume: &Volume) -> bool {
    let outline = view.state.outline(volume);
    let is_in_sync = match volume.attachment {
        Some(_) => view.live.current_report(volume).is_some_and(|report| report.has_all_in_sync(outline)),
        None => !volume.dirty && !volume.has_been_set_back(),
    };
    let is_steady = outline.stage == VolumeStage::Ready && outline.learners.is_empty() && is_in_sync;
    if !is_steady || volume.settings.replicas < 2 || volume.is_being_compared() {
        return false;
    }
    let report_of = |id: &NodeId| {
        let node = view.state.nodes().get(id).filter(|node| node.health.is_online())?;
        view.live.node_report(node)
    };
    let Some(reports) = outline.nodes.iter().map(report_of).collect::<Option<Vec<_>>>() else { return false };
    let last = volume.comparison.as_ref().map_or(volume.created_unix_ms, |last| last.ended_unix_ms);
    let age_ms = u128::from(view.live.surroundings().unix_ms.abs_diff(last));
    let divisor =
        if volume.comparison.as_ref().is_some_and(|last| last.partial) { PARTIAL_DIVISOR } else { 1 };
    let interval = reports.iter().filter_map(|report| report.scrub_interval).min();
    interval.is_some_and(|interval| {
        age_ms >= (interval / divisor).max(view.live.interval() * PAUSE_MIN).as_millis()
    })
}
