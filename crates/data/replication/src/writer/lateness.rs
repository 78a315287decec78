//! Decides which voters are late. A voter is late only compared to the others: a majority of them has had for a while
//! what it lacks. If all are slow because their disks are, none is late, and disconnecting one would only cost the
//! majority. A node that is completely silent is disconnected in any case.

use super::{Segment, Voter};
use quoin_types::{Moment, Seq, joint};

impl Segment {
    /// Whether a voter's session must end because it is late by [`super::Timing::unanswered_max`] and writes can do
    /// without it. It is compared to the others during the last three quarters of that time.
    pub(super) fn is_late(&mut self, index: usize, now: Moment) -> bool {
        let limit = self.config.timing.unanswered_max;
        let Some(stream) = self.voters[index].stream_mut() else { return false };
        let lacks = stream.first_unanswered().filter(|_| stream.oldest_unanswered(now) > limit / 4);
        let Some(lacks) = lacks else {
            stream.lacks_since = None;
            return false;
        };
        if let Some((_, since)) = stream.lacks_since.filter(|(seq, _)| lacks <= *seq) {
            return now.since(since) > limit * 3 / 4 && self.can_do_without(index);
        }
        // It has received what it lacked. Watch it for what it lacks now.
        let others = self.accepted_without(index);
        if let Some(stream) = self.voters[index].stream_mut() {
            stream.lacks_since = (lacks <= others).then_some((others, now));
        }
        false
    }

    /// What a majority has accepted, without counting this voter.
    fn accepted_without(&self, index: usize) -> Seq {
        let replica = self.voters[index].config.replica;
        let accepted =
            |voter: &Voter| if voter.config.replica == replica { Seq::ZERO } else { voter.accepted() };
        joint::position(&self.voters, Voter::role, accepted)
    }
}
