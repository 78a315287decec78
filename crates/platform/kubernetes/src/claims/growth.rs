//! Decides whether a claim grows, and to which size.

use quoin_api::v1::FilesystemUsage;
use std::time::Duration;

/// How a claim is to grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Rule {
    pub(super) to_bytes: u64,
    pub(super) at_percent: u64,
    pub(super) by: Step,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Percent(u64),
    Bytes(u64),
}

/// What is known about a claim that is not being resized.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) size_bytes: u64,
    /// For how long it is known to have had that size.
    pub(super) at_rest_for: Duration,
    pub(super) usage: FilesystemUsage,
    /// How long ago, at most, that was measured.
    pub(super) measured_ago: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Leave,
    GrowTo(u64),
    /// It is full enough to grow, but has its largest size.
    AtMaximum,
}

pub(super) fn decide(rule: Rule, facts: Facts) -> Decision {
    // A measurement from before the last growth would still say "full", and the claim would grow again and again.
    if facts.measured_ago > facts.at_rest_for || percent_full(facts.usage) < rule.at_percent {
        return Decision::Leave;
    }
    if facts.size_bytes >= rule.to_bytes {
        return Decision::AtMaximum;
    }
    let step = match rule.by {
        Step::Percent(percent) => facts.size_bytes.saturating_mul(percent).div_ceil(100),
        Step::Bytes(bytes) => bytes,
    };
    // People read the result in their claim, so it is a round number where that adds little.
    let unit = if step >= 4 << 30 { 1 << 30 } else { 1 << 20 };
    let wanted = facts.size_bytes.saturating_add(step).checked_next_multiple_of(unit);
    Decision::GrowTo(wanted.unwrap_or(u64::MAX).min(rule.to_bytes))
}

/// As `df` says it: rounded up, and without the blocks that are reserved for root.
pub(super) fn percent_full(usage: FilesystemUsage) -> u64 {
    let (used, available) = (u128::from(usage.used_bytes), u128::from(usage.available_bytes));
    (used * 100).div_ceil((used + available).max(1)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const GI: u64 = 1 << 30;
    const RULE: Rule = Rule { to_bytes: 500 * GI, at_percent: 80, by: Step::Percent(20) };

    fn facts(size_bytes: u64, percent: u64) -> Facts {
        let usage = FilesystemUsage { used_bytes: percent, available_bytes: 100 - percent };
        Facts {
            size_bytes,
            usage,
            at_rest_for: Duration::from_secs(60),
            measured_ago: Duration::from_secs(30),
        }
    }

    #[test]
    fn a_claim_grows_from_its_threshold_on_and_up_to_its_maximum() {
        for (size, percent, expected) in [
            (10 * GI, 79, Decision::Leave),
            (10 * GI, 80, Decision::GrowTo(12 * GI)),
            (GI, 100, Decision::GrowTo(1229 << 20)),
            (101 * GI, 90, Decision::GrowTo(122 * GI)),
            (450 * GI, 90, Decision::GrowTo(500 * GI)),
            (500 * GI, 90, Decision::AtMaximum),
            (600 * GI, 90, Decision::AtMaximum),
            (600 * GI, 10, Decision::Leave),
        ] {
            assert_eq!(decide(RULE, facts(size, percent)), expected, "{size} {percent}");
        }
        assert_eq!(decide(Rule { by: Step::Bytes(GI), ..RULE }, facts(GI, 80)), Decision::GrowTo(2 * GI));
        assert_eq!(
            decide(Rule { by: Step::Bytes(u64::MAX), ..RULE }, facts(GI, 80)),
            Decision::GrowTo(500 * GI)
        );
    }

    #[test]
    fn a_measurement_that_is_old_or_empty_decides_nothing() {
        let full = facts(GI, 100);
        assert_eq!(decide(RULE, Facts { measured_ago: Duration::from_secs(61), ..full }), Decision::Leave);
        assert_eq!(decide(RULE, Facts { usage: FilesystemUsage::default(), ..full }), Decision::Leave);
    }
}
