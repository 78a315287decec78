//! Aborts a rebuild when the segment's outdated copies have caught up before the new ones.

use super::Duty;
use super::outdated::caught_up;
use super::repair::{abort, may_stay};
use crate::view::View;
use quoin_cluster::{Command, Reason, Replica, SegmentAt, Volume};

#[derive(Debug, Default)]
pub(crate) struct NeedlessCopies;

impl Duty for NeedlessCopies {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let weak = view.state.changing_volumes().filter(|volume| view.state.outline(volume).is_weak);
        weak.filter_map(|volume| abort_needless(view, volume)).collect()
    }
}

fn abort_needless(view: View<'_>, volume: &Volume) -> Option<Command> {
    let report = view.live.current_report(volume)?;
    let stays = |copy: &&Replica| may_stay(view, volume, copy);
    let needless = volume.segments_at().filter(|(at, segment)| {
        let lacking = (volume.settings.replicas as usize).saturating_sub(segment.voters().count());
        segment.automatic_change() == Some(Reason::Repair)
            && segment.change.as_ref().is_some_and(|change| change.remove.is_empty())
            && report.is_current(*at)
            && segment.is_majority(|voter| report.in_sync(voter))
            && !segment.learners().all(|learner| report.in_sync(learner))
            && caught_up(view.state, segment, report).filter(stays).count() >= lacking.max(1)
    });
    let segments: Vec<SegmentAt> = needless.map(|(at, _)| at).collect();
    (!segments.is_empty()).then(|| abort(volume, segments))
}
