//! When an alert is due. Every alert lists all present problems, so the last one is all that people have to remember.

use crate::{Alert, Problem};
use quoin_types::Moment;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Further problems are only counted.
pub(crate) const LISTED_MAX: usize = 50;

/// What people have been told. It outlasts reboots, and passes from one sender to the next.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// Of two ledgers, the one with the higher version counts.
    pub(crate) version: u64,
    told: Vec<Problem>,
    /// What could not be delivered. It is sent even if it has ended by then.
    unsent: Vec<Problem>,
}

impl Ledger {
    /// Whether the last alert has listed this problem, whether it was delivered or not.
    pub fn has(&self, problem: &Problem) -> bool {
        problem.is_in(&self.told) || problem.is_in(&self.unsent)
    }

    /// Whether an alert is still waiting to be delivered.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Records an attempt to deliver an alert.
    pub fn record(&mut self, alert: &Alert, was_delivered: bool) {
        self.version = self.version.saturating_add(1);
        if was_delivered {
            self.told = alert.present().cloned().collect();
            self.unsent.clear();
        } else {
            self.unsent.retain(|problem| !problem.is_in(&alert.new));
            self.unsent.extend(alert.new.iter().cloned());
            self.unsent.truncate(LISTED_MAX);
        }
    }

    /// One problem for each key, the worst first. Those that were told keep their places, or they would seem to end.
    fn listed(&self, mut present: Vec<Problem>) -> Vec<Problem> {
        let mut keys = BTreeSet::new();
        present
            .sort_by_key(|problem| (!problem.is_in(&self.told), !problem.is_in(&self.unsent), problem.rank));
        present.retain(|problem| keys.insert(problem.key.clone()));
        let rest = present.split_off(present.len().min(LISTED_MAX));
        if let Some(rank) = rest.iter().map(|problem| problem.rank).min() {
            present.push(Problem::new("more", rank, &format!("{} more, not listed here", rest.len()), ""));
        }
        present.sort_by_key(|problem| problem.rank);
        present
    }
}

/// Since when one machine has seen each problem, or has missed it. Its times mean nothing after a reboot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Watch(Vec<Seen>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Seen {
    problem: Problem,
    since_ns: u64,
    absent_since_ns: Option<u64>,
    was_told: bool,
}

impl Watch {
    /// Takes the present problems. An alert is due if one has lasted for `delay`, or has been gone for as long. A
    /// shorter absence does not count, so a fault that comes and goes is told, and only once.
    pub fn observe(
        &mut self,
        present: Vec<Problem>,
        ledger: &Ledger,
        delay: Duration,
        now: Moment,
    ) -> Option<Alert> {
        let present = ledger.listed(present);
        let has_lasted = |since_ns| now.since(Moment::from_nanos(since_ns)) >= delay;
        // What an alert has called ended has to last again before it is told again.
        self.0.retain(|seen| !seen.was_told || ledger.told.iter().any(|told| told.is_like(&seen.problem)));
        for problem in present.iter().filter(|problem| !problem.is_expected).chain(&ledger.told) {
            if !self.0.iter().any(|seen| seen.problem.is_like(problem)) {
                self.0.push(Seen {
                    problem: problem.clone(),
                    since_ns: now.as_nanos(),
                    absent_since_ns: None,
                    was_told: false,
                });
            }
        }
        let mut is_due = !ledger.unsent.is_empty();
        self.0.retain_mut(|seen| {
            seen.was_told = ledger.told.iter().any(|told| told.is_like(&seen.problem));
            if let Some(problem) = present.iter().find(|problem| problem.is_like(&seen.problem)) {
                seen.absent_since_ns = None;
                // That it has become milder is told when its worse form has ended.
                let is_known =
                    ledger.told.iter().any(|told| told.key == problem.key && told.rank <= problem.rank);
                is_due |= !is_known && !problem.is_expected && has_lasted(seen.since_ns);
                return true;
            }
            let has_ended = has_lasted(*seen.absent_since_ns.get_or_insert(now.as_nanos()));
            is_due |= seen.was_told && has_ended;
            seen.was_told || !has_ended
        });
        is_due.then(|| alert(present, ledger))
    }
}

fn alert(present: Vec<Problem>, Ledger { told, unsent, .. }: &Ledger) -> Alert {
    let former = told.iter().chain(unsent.iter().filter(|problem| !problem.is_in(told)));
    let ended = former.filter(|problem| !problem.is_in(&present)).cloned().collect();
    let (lasting, new) =
        present.into_iter().partition(|problem| told.iter().any(|told| told.is_like(problem)));
    Alert { new, lasting, ended }
}
