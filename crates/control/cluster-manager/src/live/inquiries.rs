//! Questions to gateways, storage nodes and movers. An operator may only reach the managers, so the replies to heartbeats
//! carry the questions, and the leader collects the answers. Nothing of this enters the log.

use super::Live;
use quoin_api::v1::{AnswerRequest, MeasureRequest, Question};
use quoin_cluster::ClusterTime;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most questions that are open at once, and the most of those that ask for descriptions.
const OPEN_MAX: usize = 16;
const DESCRIPTIONS_MAX: usize = 2;
/// Nobody waits for a question for so long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Inquiries {
    open: BTreeMap<u64, Inquiry>,
    last_id: u64,
}

/// A question, and what has become of it.
#[derive(Debug)]
pub(crate) struct Inquiry {
    /// `None` asks for descriptions.
    measure: Option<MeasureRequest>,
    opened: ClusterTime,
    /// Those that have not answered, each with when it was last asked.
    awaited: BTreeMap<Principal, Option<ClusterTime>>,
    /// Those that were not asked, because they do not report.
    absent: Vec<Principal>,
    pub(crate) answers: Vec<(Principal, AnswerRequest)>,
}

impl Inquiry {
    /// Those without an answer.
    pub(crate) fn silent(&self) -> Vec<String> {
        let mut silent: Vec<&Principal> = self.awaited.keys().chain(&self.absent).collect();
        silent.sort_unstable();
        silent.into_iter().map(Principal::to_string).collect()
    }
}

impl Inquiries {
    pub(super) fn tidy(&mut self, now: ClusterTime) {
        self.open.retain(|_, inquiry| now.since(inquiry.opened) < FORGOTTEN_AFTER);
    }
}

impl Live {
    /// Opens a question to some members, each with whether it reports. Returns its id, unless too many are open.
    pub(crate) fn inquire(
        &mut self,
        measure: Option<MeasureRequest>,
        members: BTreeMap<Principal, bool>,
    ) -> Option<u64> {
        let (opened, Inquiries { open, last_id }) = (self.now(), &mut self.inquiries);
        let descriptions = open.values().filter(|inquiry| inquiry.measure.is_none()).count();
        if open.len() >= OPEN_MAX || (measure.is_none() && descriptions >= DESCRIPTIONS_MAX) {
            return None;
        }
        // By the clock, so that a late answer to a former leader fits no question of this one.
        *last_id = (*last_id + 1).max(self.surroundings.unix_ms.saturating_mul(1000));
        let (awaited, absent): (Vec<_>, Vec<_>) = members.into_iter().partition(|(_, reports)| *reports);
        let awaited = awaited.into_iter().map(|(member, _)| (member, None)).collect();
        let absent = absent.into_iter().map(|(member, _)| member).collect();
        open.insert(*last_id, Inquiry { measure, opened, awaited, absent, answers: Vec::new() });
        Some(*last_id)
    }

    /// The questions for the reply to a member's heartbeat. One is repeated if the reply or the answer seems lost.
    pub(crate) fn questions_for(&mut self, role: Role, name: &str) -> Vec<Question> {
        let (now, mut questions) = (self.now(), Vec::new());
        for (id, inquiry) in &mut self.inquiries.open {
            let Some(asked) = inquiry.awaited.get_mut(&Principal::new(role, name)) else { continue };
            if asked.is_none_or(|asked| now.since(asked) >= self.interval / 2) {
                *asked = Some(now);
                questions.push(Question { id: *id, measure: inquiry.measure.clone() });
            }
        }
        questions
    }

    /// Takes an answer, if it is awaited.
    pub(crate) fn record_answer(&mut self, member: Principal, answer: &AnswerRequest) {
        if let Some(inquiry) = self.inquiries.open.get_mut(&answer.question)
            && inquiry.measure.is_none() == answer.description.is_some()
            && inquiry.awaited.remove(&member).is_some()
        {
            inquiry.answers.push((member, answer.clone()));
        }
    }

    /// Whether a question is younger than this, and somebody has not answered it.
    pub(crate) fn awaits_answers(&self, id: u64, patience: Duration) -> bool {
        let inquiry = self.inquiries.open.get(&id);
        inquiry
            .is_some_and(|inquiry| !inquiry.awaited.is_empty() && self.now().since(inquiry.opened) < patience)
    }

    pub(crate) fn end_inquiry(&mut self, id: u64) -> Option<Inquiry> {
        self.inquiries.open.remove(&id)
    }
}
