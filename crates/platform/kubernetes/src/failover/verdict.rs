//! Whether the machine of a silent gateway is dead. Thanks to the fence, a wrong verdict costs restarts but no data.

use super::roll::Silence;
use jiff::Timestamp;
use quoin_types::Moment;
use std::time::Duration;

/// All periods of failover, derived from the one that users set. The comments give them for the default of 6 s.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) after: Duration,
}

impl Timing {
    /// 0.5 s: between two questions to the managers, and the shortest pause of a case.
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

    /// 30 s: the silence that is needed when something speaks against a death.
    pub(super) fn in_doubt(self) -> Duration {
        self.after * 5
    }

    /// How long this silence must get. A machine can die after its gateway's goodbye, or be shut down for good.
    pub(super) fn fatal(self, silence: Silence) -> Duration {
        if silence.said_goodbye { self.in_doubt() } else { self.after }
    }
}

/// When kubelet has last renewed its lease, by its own clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Renewal {
    pub(super) at: Timestamp,
    pub(super) duration: Duration,
}

impl Renewal {
    /// How much longer a living kubelet can take to renew it. It does so after a quarter of the duration, plus up to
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
pub(super) enum Echo {
    Answered,
    /// It did not answer, while living machines answered promptly.
    Missing,
    /// Living machines do not answer promptly either, or it has no address.
    Inconclusive,
}

/// One look at a machine.
#[derive(Clone, Copy)]
pub(super) struct Findings {
    pub(super) echo: Echo,
    /// If kubelet has renewed its lease during the look: how long the next renewal may take.
    pub(super) renewed: Option<Duration>,
    /// Kubernetes has stopped hearing from kubelet, which takes it most of a minute.
    pub(super) given_up: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Alive,
    Undecidable,
    Dead,
}

/// Judges one silence of one node.
#[derive(Default)]
pub(super) struct Judge {
    /// A sign of life holds for a while, so that a lossy network does not kill a machine with one unlucky probe.
    alive_until: Option<Moment>,
}

impl Judge {
    pub(super) fn judge(
        &mut self,
        timing: Timing,
        silence: Silence,
        findings: Findings,
        now: Moment,
    ) -> Verdict {
        let credit = findings.renewed.max((findings.echo == Echo::Answered).then_some(timing.after));
        self.alive_until = self.alive_until.max(credit.map(|credit| now + credit));
        // The kernel of a machine whose programs all hang still accepts connections.
        if findings.given_up && findings.renewed.is_none() && silence.length >= timing.in_doubt() {
            Verdict::Dead
        } else if self.alive_until.is_some_and(|until| now < until) {
            Verdict::Alive
        } else if findings.echo == Echo::Missing {
            Verdict::Dead
        } else {
            Verdict::Undecidable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: Findings = Findings { echo: Echo::Missing, renewed: None, given_up: false };

    /// The verdicts after so many seconds of silence.
    fn verdicts<const N: usize>(looks: [(u64, Findings); N]) -> [Verdict; N] {
        let (mut judge, timing) = (Judge::default(), Timing { after: Duration::from_secs(6) });
        looks.map(|(seconds, findings)| {
            let length = Duration::from_secs(seconds);
            judge.judge(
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
            verdicts([(3, Findings { echo: Echo::Answered, ..NOTHING }), (7, NOTHING), (11, NOTHING)]),
            expected
        );
        let renewed = Findings { renewed: Some(Duration::from_secs(13)), ..NOTHING };
        assert_eq!(verdicts([(6, renewed), (17, NOTHING), (21, NOTHING)]), expected);
    }

    #[test]
    fn a_look_lasts_until_the_lease_is_due_even_if_the_clocks_disagree() {
        let renewal = Renewal { at: Timestamp::from_second(100).unwrap(), duration: Duration::from_secs(40) };
        let silence = Silence { absent: Duration::from_secs(3), ..Silence::default() };
        let due_in = |now| renewal.due_in(Timestamp::from_second(now).unwrap(), silence).as_secs();
        assert_eq!([103, 110, 114].map(due_in), [8, 1, 0]);
        assert_eq!([99, 115].map(due_in), [11, 11]);
    }

    #[test]
    fn a_machine_that_hangs_is_dead_once_kubernetes_agrees() {
        let answers = Findings { echo: Echo::Answered, ..NOTHING };
        let hangs = Findings { given_up: true, ..answers };
        assert_eq!(
            verdicts([(6, hangs), (40, answers), (50, hangs)]),
            [Verdict::Alive, Verdict::Alive, Verdict::Dead]
        );
    }
}
