//! Records how far segments have durably come, while a disk that is set back could make them lose that (rule C8).
//!
//! That is so while a copy is behind, and for two copies of which one may go on alone. Otherwise every majority has a copy
//! with all writes, and the one that was set back catches up from it.

use super::Duty;
use crate::live::AttachmentReport;
use crate::view::View;
use quoin_api::v1::Reached;
use quoin_cluster::commands::RecordReached;
use quoin_cluster::{ClusterTime, Command, Segment, SegmentAt, Volume};
use quoin_types::{Epoch, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// How many heartbeats lie between two records for one attachment: while a copy is behind, and otherwise.
const EVERY: u32 = 10;
const EVERY_IN_SYNC: u32 = 60;
/// The most records in one run.
const RECORDS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The attachment of each volume's last record, whether all copies were in sync then, and when the next is due.
    recorded: BTreeMap<VolumeId, (Epoch, bool, ClusterTime)>,
    /// The volume with which the next run begins, so that each gets its turn.
    next: VolumeId,
}

impl Duty for Progress {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let now = view.now();
        self.recorded.retain(|_, (.., due)| now < *due);
        let reports = view.live.online_gateways().flat_map(|(_, gateway)| &gateway.attachments);
        let reported = reports.filter(|(_, report)| !report.reached.is_empty());
        let reported: BTreeSet<VolumeId> = reported.map(|(id, _)| *id).collect();
        let mut commands = Vec::new();
        let in_turn = reported.range(self.next..).chain(reported.range(..self.next));
        for volume in in_turn.filter_map(|id| view.state.volumes().get(id)) {
            let Some(report) = view.live.current_report(volume) else { continue };
            let is_in_sync = report.has_all_in_sync(view.state.outline(volume)) && !volume.has_outdated();
            let last = self.recorded.get(&volume.id);
            let is_due = last
                .is_none_or(|(epoch, was_in_sync, _)| (*epoch, *was_in_sync) != (report.epoch, is_in_sync));
            let changes_verdict =
                report.reached.iter().any(|(index, it)| it.missing != volume.was_set_back(*index));
            if !changes_verdict && (!is_due || (is_in_sync && !volume.may_shrink())) {
                continue;
            }
            if let Some(command) = record(view, volume, report, |at, _| report.is_settled(at)) {
                let every = if is_in_sync { EVERY_IN_SYNC } else { EVERY };
                self.recorded
                    .insert(volume.id, (report.epoch, is_in_sync, now.after(view.live.interval() * every)));
                commands.push(command);
            }
            if commands.len() == RECORDS_MAX {
                self.next = volume.id;
                break;
            }
        }
        commands
    }
}

/// The command that records what is new in a report. A point counts only for segments that `is_final`: until an epoch has
/// started, it may have writes that the next attach discards.
pub(super) fn record(
    view: View<'_>,
    volume: &Volume,
    report: &AttachmentReport,
    is_final: impl Fn(SegmentAt, &Segment) -> bool,
) -> Option<Command> {
    let news = |(at, segment): (SegmentAt, &Segment)| {
        let reached: Reached = *report.reached.get(&at.index).filter(|_| report.is_current(at))?;
        // A voter that is there but has not answered yet may well have everything.
        let have_all_answered =
            || segment.voters().all(|voter| !view.state.is_there(voter) || !report.misses(voter));
        let counts = if reached.missing { have_all_answered() } else { is_final(at, segment) };
        (counts && volume.reached.get(&at.index) != Some(&reached)).then_some((at.index, reached))
    };
    let segments: BTreeMap<u32, Reached> = volume.segments_at().filter_map(news).collect();
    (!segments.is_empty()).then(|| RecordReached { volume: volume.id, epoch: report.epoch, segments }.into())
}
