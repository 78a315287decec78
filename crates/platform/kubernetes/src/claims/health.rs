//! Says in a claim's events that its volume is degraded or unavailable, and that it has recovered. The CSI driver has
//! calls for this, but no sidecar makes them.

use super::Claim;
use crate::api::{REPEAT_EVENT_AFTER, Reason};
use crate::metrics::BOUND_CLAIMS;
use crate::{Error, Operator};
use kube::Resource;
use quoin_csi::v1::VolumeHealthErrorType;
use quoin_csi::v1::volume_health::VolumeHealthEntry;
use quoin_os::clock;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a condition must last, in multiples of `check_claims_every`. Nobody waits for a degraded volume, so that
/// gets enough time for a storage node to restart.
const SETTLED_AFTER: u32 = 3;
const DEGRADED_AFTER: u32 = 12;
/// One dead machine can degrade every volume. The other claims of a page get their events in the next rounds. Each
/// condition has this many, so that degraded volumes do not hold up the news of an unavailable one.
const EVENTS_PER_PAGE: usize = 20;

/// What is wrong with each volume, by its handle. Nothing is known about one that is missing.
type Problems = BTreeMap<String, Vec<VolumeHealthEntry>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Condition {
    Healthy,
    Degraded,
    Unavailable,
}

impl Condition {
    /// The worst condition among these problems, and its cause.
    fn of(problems: &[VolumeHealthEntry]) -> (Self, &str) {
        let all = problems.iter().filter_map(|problem| match problem.status() {
            VolumeHealthErrorType::Inaccessible => Some((Self::Unavailable, problem.message.as_str())),
            VolumeHealthErrorType::Degraded => Some((Self::Degraded, problem.message.as_str())),
            _ => None,
        });
        all.max().unwrap_or((Self::Healthy, ""))
    }

    fn event(self, cause: &str) -> (Reason, String) {
        match self {
            Self::Healthy => (
                Reason::Normal("VolumeRecovered"),
                "The volume is available and has all its copies".to_owned(),
            ),
            Self::Degraded => (Reason::Warning("VolumeDegraded"), format!("The volume is degraded: {cause}")),
            Self::Unavailable => {
                (Reason::Warning("VolumeUnavailable"), format!("The volume is unavailable: {cause}"))
            }
        }
    }
}

/// What was seen of a volume, and what its claim was told.
#[derive(Default)]
pub(super) struct History {
    seen: Option<(Condition, Moment)>,
    /// This goes on while the volume alternates between degraded and unavailable.
    unhealthy_since: Option<Moment>,
    told: Option<(Condition, Moment)>,
}

impl History {
    /// Returns whether an event about this condition is due.
    fn observe(&mut self, condition: Condition, now: Moment, interval: Duration) -> bool {
        let is_healthy = condition == Condition::Healthy;
        self.seen.take_if(|(before, _)| *before != condition);
        let (_, since) = *self.seen.get_or_insert((condition, now));
        let unhealthy_since = self.unhealthy_since.unwrap_or(now);
        self.unhealthy_since = (!is_healthy).then_some(unhealthy_since);
        let has_lasted = match condition {
            Condition::Degraded => now.since(unhealthy_since) >= interval * DEGRADED_AFTER,
            _ => now.since(since) >= interval * SETTLED_AFTER,
        };
        let is_news = match self.told {
            Some((told, at)) => told != condition || (!is_healthy && now.since(at) >= REPEAT_EVENT_AFTER),
            None => !is_healthy,
        };
        has_lasted && is_news
    }
}

/// Records the events that are due for a page of claims. `problems` is filled once in a round, with `None` if the
/// managers do not answer.
pub(super) async fn report(
    operator: &Operator<'_>,
    claims: &mut [Claim<'_>],
    problems: &mut Option<Option<Problems>>,
) {
    if problems.is_none() && !claims.is_empty() {
        *problems = Some(read(operator).await);
    }
    let Some(Some(problems)) = problems else { return };
    let mut counts = BTreeMap::<Condition, usize>::new();
    let now = clock::now();
    for claim in claims {
        let found = problems.get(&claim.volume.to_string());
        // Recording the claim asks for the volume itself, which may only have lost its labels.
        if std::mem::replace(&mut claim.known.is_listed, found.is_some()) != found.is_some()
            && (found.is_none() || claim.known.is_missing)
        {
            claim.known.recorded = None;
        }
        let Some(found) = found else { continue };
        let (condition, cause) = Condition::of(found);
        let count = counts.entry(condition).or_default();
        let history = &mut claim.known.health;
        if history.observe(condition, now, operator.duties.check_claims_every) && *count < EVENTS_PER_PAGE {
            *count += 1;
            let (reason, message) = condition.event(cause);
            // The failure that has hit the volume may have hit an API server too.
            if operator.kubernetes.try_event(claim.object.object_ref(&()), reason, &message).await {
                history.told = Some((condition, now));
            }
        }
    }
}

async fn read(operator: &Operator<'_>) -> Option<Problems> {
    let failed = |status| {
        operator.metrics.failed(BOUND_CLAIMS, "read the health of volumes", &Error::Managers(status));
    };
    let all = operator.storage.health().await.map_err(failed).ok()?;
    Some(all.into_iter().map(|health| (health.volume_id, health.health_statuses)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a letter for the condition in each round, and returns those that become events.
    fn events(rounds: &str) -> String {
        let interval = Duration::from_secs(10);
        let mut history = History::default();
        let mut told = String::new();
        for (round, letter) in (0u32..).zip(rounds.chars()) {
            let now = Moment::default() + interval * round;
            let condition = match letter {
                'd' => Condition::Degraded,
                'u' => Condition::Unavailable,
                _ => Condition::Healthy,
            };
            if history.observe(condition, now, interval) {
                history.told = Some((condition, now));
                told.push(letter);
            }
        }
        told
    }

    #[test]
    fn only_conditions_that_last_become_events() {
        assert_eq!(events("hhhhhuuuhddddddddddddhhhhh"), "");
        assert_eq!(events("uuuuhhhuuuu"), "u");
        assert_eq!(events("uuuudddddddddhhhh"), "udh");
        assert_eq!(events(&"du".repeat(20)), "d");
    }

    #[test]
    fn only_warnings_are_repeated_before_kubernetes_forgets_them() {
        assert_eq!(events(&["d", "h"].map(|letter| letter.repeat(360)).concat()), "ddh");
    }
}
