//! Whether one of two copies has a reason to continue alone (rule C3). Until it has, both keep their votes, so that the
//! volume can be opened with whichever is there then.

use super::View;
use quoin_cluster::{Reason, Replica, Segment, Volume, VolumeStage};
use quoin_types::ReplicaRole;

impl View<'_> {
    /// Whether the segment's configuration lets this copy continue alone: it is one of two voters, and votes in both halves
    /// of a joint configuration.
    pub(crate) fn may_be_left_alone(&self, segment: &Segment, copy: &Replica) -> bool {
        segment.voters().count() == 2 && segment.role(copy) == Some(ReplicaRole::Voter)
    }

    /// H2: whether nothing is known that would keep this copy from continuing alone. Until a gateway has checked it, that
    /// takes its node's word.
    pub(crate) fn could_go_alone(&self, volume: &Volume, segment: &Segment, copy: &Replica) -> bool {
        if !self.may_be_left_alone(segment, copy) {
            return false;
        }
        let is_whole = self.live.current_report(volume).is_some_and(|report| report.is_whole(copy));
        let is_in_doubt = !is_whole && self.is_doubted_by(volume, copy.node);
        if is_in_doubt {
            quoin_types::mark!("status.other_copy_is_in_doubt");
        }
        !is_in_doubt
    }

    /// Whether a client, a job or a new copy needs the volume. Checks of its copies and trims can wait.
    pub(crate) fn is_in_demand(&self, volume: &Volume) -> bool {
        let must_change = |segment: &Segment| {
            segment.change.is_some()
                && !matches!(
                    segment.automatic_change(),
                    Some(Reason::Balance | Reason::Local | Reason::Spread | Reason::Relocation)
                )
        };
        self.live.attachment_report(volume).is_some_and(|report| report.clients > 0)
            || volume.next_in_turn().is_some()
            || volume.is_awaited()
            || volume.is_filling()
            || self.duties.repair.replaceable_pairs().contains(&volume.id)
            || (self.state.outline(volume).is_changing && volume.segments.iter().any(must_change))
    }

    /// Whether a volume could continue with one copy, but waits for an absent or faulty node because nobody needs it.
    pub(crate) fn rests_without_majority(&self, volume: &Volume) -> bool {
        let has_majority =
            |segment: &Segment| segment.is_majority(|voter| !self.standing_at_rest(volume, voter).is_gone());
        volume.may_shrink()
            && !self.is_in_demand(volume)
            && !volume.served_segments().iter().all(has_majority)
    }

    /// Whether a volume lacks a majority only because nobody needs it, as far as is known.
    pub(crate) fn continues_on_demand(&self, volume: &Volume) -> bool {
        if !volume.may_shrink()
            || self.state.outline(volume).stage != VolumeStage::Ready
            || self.is_in_demand(volume)
            || volume.has_been_set_back()
            || volume.serving().is_some_and(|attachment| self.is_silent(&attachment.gateway))
        {
            return false;
        }
        let report = self.live.current_report(volume);
        let works = |copy: &Replica| {
            !self.standing_at_rest(volume, copy).is_gone() && !self.standing(volume, copy).is_gone()
        };
        let is_fit = |copy: &Replica| works(copy) && report.is_none_or(|report| report.is_whole(copy));
        let has_failed = |copy: &Replica| report.is_some_and(|report| report.has_failed(copy));
        let mut lacking =
            volume.served_segments().iter().filter(|segment| !segment.is_majority(works)).peekable();
        lacking.peek().is_some()
            && lacking.all(|it| {
                it.voters().any(|copy| self.could_go_alone(volume, it, copy) && is_fit(copy))
                    && !it.voters().any(has_failed)
            })
    }
}
