//! Checks the invariants that are stated at the fields of [`Segment`] and of its voters.

use super::voter::{Pull, PullKind, Stage, Voter};
use super::{Phase, Segment};
use quoin_types::{Seq, joint};

impl Segment {
    /// Panics if the segment's state breaks an invariant, which nothing that a storage node says may cause. For tests
    /// and the simulator, which call it between any two other calls.
    pub fn check_invariants(&self) {
        self.check_phase();
        self.check_positions();
        self.check_requests();
        self.voters.iter().for_each(|voter| self.check_voter(voter));
    }

    fn check_phase(&self) {
        let Self { phase, base, .. } = self;
        match phase {
            Phase::Opening { .. } | Phase::Recovering { .. } => {
                assert!(base.is_none(), "A3: step 5 is decided once");
            }
            Phase::Starting | Phase::Running => assert!(base.is_some(), "A1: the epoch starts from no state"),
            Phase::Fenced => {}
        }
        if let Some(authority) = self.authority().map(|index| &self.voters[index]) {
            assert!(
                authority.role().votes() && authority.report().is_some(),
                "A2: the authority is {authority:?}"
            );
        }
        let Some(base) = base else {
            return assert_eq!(self.log.last(), Seq::ZERO, "A1: a write has a seq before the epoch starts");
        };
        let start = base.history.last().map(|start| (start.epoch, start.first));
        assert_eq!(
            start,
            Some((self.config.epoch, base.expect.seq.next())),
            "A1: the epoch follows its base"
        );
        assert!(
            self.durable >= base.position && base.position >= base.expect.seq,
            "A2: the base counts as durable"
        );
        assert!(!self.lossy || self.loss_recorded, "A2: a lossy attachment has begun off the record");
    }

    fn check_positions(&self) {
        let (durable, committed, last) = (self.durable, self.committed, self.log.last());
        assert!(
            durable <= committed && committed <= last,
            "W1: {durable} durable, {committed} committed of {last}"
        );
        assert!(
            self.log.floor() <= durable.next(),
            "W2: write {} is neither durable nor in memory",
            durable.next()
        );
        let accepted = joint::position(&self.voters, Voter::role, Voter::accepted);
        assert!(
            committed >= accepted,
            "W1: a majority has accepted {accepted}, but {committed} is committed"
        );
        assert!(durable >= self.durable_on_majority(), "W1: more than {durable} is durable on a majority");
        assert!(
            self.last_before_change <= last,
            "C1: the configuration waits for a write that does not exist"
        );
    }

    fn check_requests(&self) {
        let waits = |reached: Seq, (seq, _): &(Seq, _)| reached < *seq && *seq <= self.log.last();
        // Both are in order, so their ends are enough.
        let plain = [self.acknowledge_accepted.front(), self.acknowledge_accepted.back()];
        assert!(
            plain.into_iter().flatten().all(|it| waits(self.committed, it)),
            "W1: {plain:?} wait in vain"
        );
        let durable = [self.acknowledge_durable.first(), self.acknowledge_durable.last()];
        assert!(
            durable.into_iter().flatten().all(|it| waits(self.durable, it)),
            "W1: {durable:?} wait in vain"
        );
        assert!(self.reads_to_commit.iter().all(|(seq, _)| *seq > self.durable), "R1: a read waits in vain");
        for read in self.reads.values() {
            let mut expected = read.expected_answers();
            assert!(expected.any(|replica| self.voter(replica).is_some()), "R0: nobody will answer {read:?}");
        }
        let started = self.acknowledge_accepted.len()
            + self.acknowledge_durable.len()
            + self.reads.len()
            + self.reads_to_commit.len()
            + self.awaiting_repair.len();
        let is_served = self.phase == Phase::Running && self.serving_allowed;
        assert!(started == 0 || is_served, "A1: {started} requests are in flight in phase {:?}", self.phase);
        let waiting = self.waiting.len() + self.waiting_reads.len();
        assert!(waiting == 0 || !self.is_fenced(), "{waiting} requests still wait after the fence");
    }

    fn check_voter(&self, voter: &Voter) {
        let is_started = self.base.is_some();
        let fits_phase = match voter.stage() {
            Stage::Equal | Stage::Pulling(Pull { kind: PullKind::Recovery, .. }) => !is_started,
            Stage::Starting | Stage::Live(_) | Stage::Pulling(_) => is_started,
            Stage::Offline | Stage::Opening | Stage::Opened(_) | Stage::Paused(_) | Stage::Failed(_) => true,
        };
        assert!(fits_phase, "A1: in phase {:?}, there is {voter:?}", self.phase);
        let furthest = voter.sent().max(voter.accepted()).max(voter.durable());
        assert!(
            furthest <= self.log.last(),
            "W3: the last write is {}, but there is {voter:?}",
            self.log.last()
        );
        let counts = !matches!(voter.stage(), Stage::Pulling(_) | Stage::Failed(_));
        assert!(counts || voter.durable() == Seq::ZERO, "S2, W3: the position of {voter:?} must not count");
        if let Some(stream) = voter.stream() {
            stream.check_invariants();
        }
    }
}
