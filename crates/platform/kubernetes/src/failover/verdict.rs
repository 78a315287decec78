//! Whether the machine of a silent gateway is dead. Thanks to the fence, a wrong verdict costs restarts but no data.

use super::liveness::Silence;
use jiff::Timestamp;
use quoin_types::Moment;
use std::time::Duration;

/// All periods of failover, derived from the one that users set. The comments give them for the default of 6 s.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) after: Duration,
}

impl Timing {
    /// 0.5 s: between two requests to the managers, and the shortest pause of a case.
    pub(super) fn tick(self) -> Duration {
        (self.after / 12).min(Duration::from_secs(1))
    }

    /// 3 s: how long a machine has to answer.
    pub(super) fn probe(self) -> Duration {
        self.after / 2
    }

    /// 30 s: the longest pause of a case.
    pub(super) fn pause_max(self) -> Duration {
        self.tick() * 60
    }

    /// 30 s: how long a node must be silent if there are signs that it is alive.
    pub(super) fn after_in_doubt(self) -> Duration {
        self.after * 5
    }

    /// How long this silence must last before the node counts as dead. A goodbye only extends that, because a
    /// machine can die after it, or be shut down for good.
    pub(super) fn threshold(self, silence: Silence) -> Duration {
        if silence.said_goodbye { self.after_in_doubt() } else { self.after }
    }
}

/// When kubelet last renewed its lease, by its own clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Renewal {
    pub(super) at: Timestamp,
    pub(super) duration: Duration,
}

impl Renewal {
    /// How much longer a healthy kubelet can take to renew it. It does so after a quarter of the duration, plus up to
    /// 4 % of that and the time for the request.
    ///
    /// A lease that is from the future, or was overdue before the gateway fell silent, means that the clocks disagree.
    /// Then it may have been renewed just now.
    pub(super) fn due_in(self, now: Timestamp, silence: Silence) -> Duration {
        let period = self.duration / 4 * 11 / 10;
        let age = Duration::try_from(now.duration_since(self.at)).ok();
        period.saturating_sub(age.filter(|age| *age <= period + silence.absent).unwrap_or_default())
    }

    /// For how long a new renewal counts as a sign of life.
    pub(super) fn credit(self) -> Duration {
        self.duration / 3
    }
}

/// The outcome of probing a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reachability {
    Answered,
    /// It did not answer, while healthy machines answered promptly.
    Missing,
    /// Healthy machines do not answer promptly either, or it has no address.
    Inconclusive,
}

/// The results of one check of a machine.
#[derive(Clone, Copy)]
pub(super) struct Findings {
    pub(super) reachability: Reachability,
    /// If kubelet has renewed its lease during the check: how long the next renewal may take.
    pub(super) renewed: Option<Duration>,
    /// Kubernetes has stopped hearing from kubelet, which takes it most of a minute.
    pub(super) unreachable: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Alive,
    Undecidable,
    Dead,
}

/// The failure detector for one silence of one node.
#[derive(Default)]
pub(super) struct Detector {
    /// A sign of life holds for a while, so that a lossy network does not kill a machine with one unlucky probe.
    alive_until: Option<Moment>,
}

impl Detector {
    pub(super) fn decide(
        &mut self,
        timing: Timing,
        silence: Silence,
        findings: Findings,
        now: Moment,
    ) -> Verdict {
        let credit =
            findings.renewed.max((findings.reachability == Reachability::Answered).then_some(timing.after));
        self.alive_until = self.alive_until.max(credit.map(|credit| now + credit));
        // The kernel of a machine whose programs all hang still accepts connections.
        if findings.unreachable && findings.renewed.is_none() && silence.length >= timing.after_in_doubt() {
            Verdict::Dead
        } else if self.alive_until.is_some_and(|until| now < until) {
            Verdict::Alive
        } else if findings.reachability == Reachability::Missing {
            Verdict::Dead
        } else {
            Verdict::Undecidable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: Findings =
        Findings { reachability: Reachability::Missing, renewed: None, unreachable: false };

    /// The verdicts after so many seconds of silence.
    fn verdicts<const N: usize>(checks: [(u64, Findings); N]) -> [Verdict; N] {
        let (mut detector, timing) = (Detector::default(), Timing { after: Duration::from_secs(6) });
        checks.map(|(seconds, findings)| {
            let length = Duration::from_secs(seconds);
            detector.decide(
                timing,
                Silence { length, ..Silence::default() },
                findings,
                Moment::from_nanos(0) + length,
            )
        })
    }

    #[test]
    fn a_sign_of_life_outlasts_an_unlucky_probe() {
        let expected = [Verdict::Alive, Verdict::Alive, Verdict::Dead];
        assert_eq!(
            verdicts([
                (3, Findings { reachability: Reachability::Answered, ..NOTHING }),
                (7, NOTHING),
                (11, NOTHING)
            ]),
            expected
        );
        let renewed = Findings { renewed: Some(Duration::from_secs(13)), ..NOTHING };
        assert_eq!(verdicts([(6, renewed), (17, NOTHING), (21, NOTHING)]), expected);
    }

    #[test]
    fn a_check_lasts_until_the_lease_is_due_even_if_the_clocks_disagree() {
        let renewal = Renewal { at: Timestamp::from_second(100).unwrap(), duration: Duration::from_secs(40) };
        let silence = Silence { absent: Duration::from_secs(3), ..Silence::default() };
        let due_in = |now| renewal.due_in(Timestamp::from_second(now).unwrap(), silence).as_secs();
        assert_eq!([103, 110, 114].map(due_in), [8, 1, 0]);
        assert_eq!([99, 115].map(due_in), [11, 11]);
    }

    #[test]
    fn a_machine_that_hangs_is_dead_once_kubernetes_agrees() {
        let answers = Findings { reachability: Reachability::Answered, ..NOTHING };
        let hangs = Findings { unreachable: true, ..answers };
        assert_eq!(
            verdicts([(6, hangs), (40, answers), (50, hangs)]),
            [Verdict::Alive, Verdict::Alive, Verdict::Dead]
        );
    }
}
