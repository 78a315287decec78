//! Compares the replicas of a segment while clients write, a range of extents at a time (rules V1, V2).
//!
//! Each step asks all live members for one digest, at the same place in their streams. Only if those differ does it ask for
//! the digest of each extent. A replica that is shown to be wrong is told so, and its node has the extent repaired like any
//! other damage.

use super::voter::Voter;
use super::{Links, Phase, Segment};
use quoin_types::{ExtentIndex, Moment, NodeId, ReplicaId, Seq, SnapshotId};
use quoin_wire::{Compare, CompareReply, Compared, Digest, Distrust, Message, Question, Refusal};
use std::collections::BTreeSet;
use std::time::Duration;

/// The pause between steps that nobody waits for. Each reads 96 KiB of a map at most, so this keeps below 5 MB a second.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the answers of a step may take, in units of [`super::Timing::unanswered_max`].
const PATIENCE: u32 = 10;
/// How long a step waits for a member that is not live, in the same units. An epoch starts with a majority, so the others
/// are often a moment late.
const MEMBER_WAIT_MAX: u32 = 5;
/// How often a range is examined. An order to distrust an extent does not apply if a write has come first.
const EXAMINATIONS_MAX: u32 = 8;
/// The most extents that are named as undecided.
const UNDECIDED_MAX: usize = 64;

/// What to compare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Comparison {
    /// The snapshots, besides the present state, from the oldest to the newest.
    pub snapshots: Vec<SnapshotId>,
    /// The extents that the last comparison has left undecided. Later writes hide which version each replica had.
    pub disputed: BTreeSet<ExtentIndex>,
    /// The number of extents that the volume uses in this segment.
    pub extents: u32,
    /// Whether somebody waits for it, and every block is also checked against its checksum.
    pub checks_data: bool,
    /// Whether a copy was left out of an earlier segment, so that waiting for others would gain little.
    pub is_partial: bool,
}

/// What a comparison has found so far.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    /// How far it has come, in thousandths.
    pub permille: u32,
    /// Whether it has ended.
    pub is_done: bool,
    /// Whether some member has missed a step.
    pub is_partial: bool,
    /// How many extents were damaged, counted once for each replica.
    pub damaged: u64,
    /// The same for those that were shown to be wrong, and are being repaired.
    pub wrong: u64,
    /// Extents on which the replicas differ without any evidence of which is right, up to a limit.
    pub undecided: BTreeSet<(Option<SnapshotId>, ExtentIndex)>,
}

/// A comparison in progress.
#[derive(Clone, Debug)]
pub(super) struct Sweep {
    /// Its snapshots are those that are left.
    comparison: Comparison,
    views: usize,
    /// Newer views come first, because an older one may share their entries.
    view: Option<SnapshotId>,
    first: u32,
    /// How often the extents from `first` on were examined one by one, and those that were shown to be wrong.
    examinations: Option<u32>,
    distrusted: BTreeSet<(ReplicaId, ExtentIndex)>,
    step: Option<Step>,
    next_at: Moment,
    /// Since when the next step has waited for a member.
    waits_since: Option<Moment>,
    findings: Findings,
}

#[derive(Clone, Debug)]
struct Step {
    question: Compare,
    began: Moment,
    /// The members that are asked when their streams have come that far.
    unasked: Vec<ReplicaId>,
    answers: Vec<(ReplicaId, Option<Compared>)>,
}

/// What the digests of one extent show.
#[derive(PartialEq, Eq, Debug)]
enum Evidence {
    Agree,
    /// This is the right content.
    For(u64),
    Undecided,
}

/// V2: a replica that has dropped a write has a lower version than the others, or the same after a later write. So the one
/// highest version is right, unless a majority differs. That does not hold for a snapshot: one whose own entry was dropped
/// shows the content of a later view, with a higher version. Where versions prove nothing, a majority needs two members
/// that are independent (V3), because the others may have copied the wrong content.
fn weigh(digests: &[(Digest, bool)], is_snapshot: bool) -> Evidence {
    let known = || digests.iter().map(|(digest, _)| digest).filter(|digest| digest.version.is_some());
    let Some(newest) = known().max_by_key(|digest| digest.version) else { return Evidence::Agree };
    if known().all(|digest| digest.content == newest.content) {
        return Evidence::Agree;
    }
    let has_majority =
        |one: &&Digest| 2 * known().filter(|other| other.content == one.content).count() > known().count();
    let rivals = || known().filter(|digest| digest.version == newest.version);
    let is_proven = !is_snapshot && rivals().all(|rival| rival.content == newest.content);
    let witnesses = |content| {
        digests.iter().filter(|(one, is_independent)| *is_independent && one.content == content).count()
    };
    match known().find(has_majority) {
        Some(most) if rivals().all(|rival| rival.content != most.content) => Evidence::Undecided,
        Some(most) if witnesses(most.content) >= 2 => Evidence::For(most.content),
        _ if is_proven => Evidence::For(newest.content),
        _ => Evidence::Undecided,
    }
}

impl Sweep {
    fn new(comparison: Comparison, now: Moment) -> Self {
        Self {
            views: comparison.snapshots.len() + 1,
            findings: Findings { is_partial: comparison.is_partial, ..Findings::default() },
            comparison,
            view: None,
            first: 0,
            examinations: None,
            distrusted: BTreeSet::new(),
            step: None,
            next_at: now,
            waits_since: None,
        }
    }

    /// V1: a member's stream has come to `seq`. If the present step is about that point, asks it before the next write.
    pub(super) fn was_sent(&mut self, node: NodeId, replica: ReplicaId, seq: Seq, links: &mut dyn Links) {
        if let Some(step) = self.step.as_mut().filter(|step| step.question.at == seq)
            && step.unasked.extract_if(.., |id| *id == replica).count() > 0
        {
            links.send(node, Message::Compare(Compare { replica, ..step.question }));
        }
    }

    /// Moves on to this extent, or to the next view if there is no such extent.
    fn advance(&mut self, next: u32) {
        (self.first, self.examinations) = (next, None);
        self.distrusted.clear();
        if next >= self.comparison.extents {
            (self.view, self.first) = (self.comparison.snapshots.pop(), 0);
            self.findings.is_done = self.view.is_none();
        }
        let views_done = self.views - self.comparison.snapshots.len() - usize::from(!self.findings.is_done);
        let within = 1000 * u64::from(self.first) / u64::from(self.comparison.extents.max(1));
        self.findings.permille = ((1000 * views_done as u64 + within) / self.views as u64) as u32;
    }

    /// Judges the answers of a step. Returns the orders for replicas that are wrong.
    fn conclude(&mut self, question: &Compare, answers: &[(ReplicaId, Compared)]) -> Vec<Distrust> {
        let next = answers.iter().map(|(_, answer)| answer.next.0).min().unwrap_or(u32::MAX);
        let next = next.max(question.extents().end);
        self.findings.damaged += answers.iter().map(|(_, answer)| u64::from(answer.damaged)).sum::<u64>();
        if question.question != Question::Extents {
            match answers.windows(2).all(|pair| pair[0].1.digests == pair[1].1.digests) {
                true => self.advance(next),
                false => self.examinations = Some(0),
            }
            return Vec::new();
        }
        let mut orders = Vec::new();
        for (at, extent) in question.extents().map(ExtentIndex).enumerate() {
            let digests =
                Vec::from_iter(answers.iter().map(|(_, answer)| (answer.digests[at], answer.is_independent)));
            match weigh(&digests, question.view.is_some()) {
                Evidence::Agree => {}
                Evidence::For(right) if !self.comparison.disputed.contains(&extent) => {
                    let all = answers.iter().map(|(replica, answer)| (*replica, answer.digests[at]));
                    let wrong = all.filter(|(_, digest)| digest.version.is_some() && digest.content != right);
                    let Compare { epoch, view, .. } = *question;
                    orders.extend(wrong.map(|(replica, digest)| Distrust {
                        replica,
                        epoch,
                        view,
                        extent,
                        digest,
                    }));
                }
                Evidence::For(_) | Evidence::Undecided => self.leave_undecided(extent),
            }
        }
        let examinations = self.examinations.map_or(1, |count| count + 1);
        if examinations == EXAMINATIONS_MAX {
            orders.drain(..).for_each(|order| self.leave_undecided(order.extent));
        }
        let new = orders.iter().filter(|order| self.distrusted.insert((order.replica, order.extent)));
        self.findings.wrong += new.count() as u64;
        self.examinations = Some(examinations);
        if orders.is_empty() {
            self.advance(next);
        }
        orders
    }

    fn leave_undecided(&mut self, extent: ExtentIndex) {
        quoin_types::mark!("compare.undecided");
        if self.findings.undecided.len() < UNDECIDED_MAX {
            self.findings.undecided.insert((self.view, extent));
        }
    }
}

impl Segment {
    /// Begins to compare the replicas, in place of any earlier comparison.
    pub fn compare(&mut self, comparison: Comparison, now: Moment) {
        self.sweep = Some(Box::new(Sweep::new(comparison, now)));
    }

    /// What the present comparison has found, if there is one.
    pub fn findings(&self) -> Option<&Findings> {
        self.sweep.as_ref().map(|sweep| &sweep.findings)
    }

    /// Forgets the comparison, whether it has ended or not.
    pub fn end_comparison(&mut self) {
        self.sweep = None;
    }

    pub(super) fn is_comparing(&self) -> bool {
        self.findings().is_some_and(|findings| !findings.is_done)
    }

    /// A member has answered a step.
    pub fn on_compare_reply(&mut self, reply: CompareReply, now: Moment, links: &mut dyn Links) {
        let Some(sweep) = &mut self.sweep else { return };
        let Some(step) = sweep.step.as_mut().filter(|step| step.question.id == reply.id) else { return };
        let question = step.question;
        let expected = if question.question == Question::Extents { question.count as usize } else { 1 };
        match reply.result {
            Ok(compared) if compared.digests.len() == expected => {
                let own = step.answers.iter_mut().find(|(replica, _)| *replica == reply.replica);
                own.into_iter().for_each(|(_, answer)| *answer = Some(compared.clone()));
            }
            // The snapshot is being deleted.
            Err(Refusal::LacksSnapshot) if question.view.is_some() => {
                sweep.step = None;
                sweep.advance(u32::MAX);
            }
            _ => (sweep.step, sweep.next_at) = (None, now + self.config.timing.retry),
        }
        self.continue_comparison(now, links);
    }

    /// Ends the present step if all have answered or one has left, and begins the next one when it is due.
    pub(super) fn continue_comparison(&mut self, now: Moment, links: &mut dyn Links) {
        let Some(mut sweep) = self.sweep.take_if(|sweep| !sweep.findings.is_done) else { return };
        let takes_part =
            |replica: &ReplicaId| self.voter(*replica).is_some_and(|index| may_compare(&self.voters[index]));
        let patience = self.config.timing.unanswered_max * PATIENCE;
        sweep.step.take_if(|step| {
            now.since(step.began) > patience || !step.answers.iter().all(|(id, _)| takes_part(id))
        });
        if let Some(step) = sweep.step.take_if(|step| step.answers.iter().all(|(_, answer)| answer.is_some()))
        {
            let answers: Vec<_> =
                step.answers.into_iter().filter_map(|(id, answer)| Some((id, answer?))).collect();
            sweep.findings.is_partial |= answers.len() < self.voters.len();
            for order in sweep.conclude(&step.question, &answers) {
                quoin_types::mark!("compare.wrong_copy_found");
                if let Some(index) = self.voter(order.replica) {
                    links.send(self.voters[index].config.node, Message::Distrust(order));
                }
            }
            if sweep.findings.is_done && !sweep.findings.is_partial && sweep.findings.undecided.is_empty() {
                self.confirm(&step.question, links);
            }
            sweep.next_at = if sweep.comparison.checks_data { now } else { now + PAUSE };
        }
        if sweep.step.is_none()
            && !sweep.findings.is_done
            && now >= sweep.next_at
            && self.phase == Phase::Running
        {
            self.begin_step(&mut sweep, now, links);
        }
        self.sweep = Some(sweep);
    }

    /// V3: tells the members that they are equal, so that each is a witness of its own from now on.
    fn confirm(&self, last: &Compare, links: &mut dyn Links) {
        let notice = Compare { count: 1, question: Question::Summary, confirms: true, ..*last };
        for member in self.voters.iter().map(|voter| &voter.config) {
            links.send(member.node, Message::Compare(Compare { replica: member.replica, ..notice }));
        }
    }

    fn begin_step(&mut self, sweep: &mut Sweep, now: Moment, links: &mut dyn Links) {
        let members: Vec<&Voter> = self.voters.iter().filter(|voter| may_compare(voter)).collect();
        let waited = now.since(*sweep.waits_since.get_or_insert(now));
        let may_leave_out =
            sweep.findings.is_partial || waited >= self.config.timing.unanswered_max * MEMBER_WAIT_MAX;
        if members.is_empty() || (members.len() < self.voters.len() && !may_leave_out) {
            return;
        }
        sweep.waits_since = None;
        let summary = if sweep.comparison.checks_data { Question::SummaryAndData } else { Question::Summary };
        let question = Compare {
            id: self.next_read,
            replica: ReplicaId::default(),
            epoch: self.config.epoch,
            at: self.log.last(),
            view: sweep.view,
            first: ExtentIndex(sweep.first),
            count: summary.extents_max().min(sweep.comparison.extents.saturating_sub(sweep.first)).max(1),
            question: if sweep.examinations.is_some() { Question::Extents } else { summary },
            confirms: false,
        };
        self.next_read += 1;
        let unasked: Vec<ReplicaId> = members.iter().map(|voter| voter.config.replica).collect();
        let answers = unasked.iter().map(|replica| (*replica, None)).collect();
        sweep.step = Some(Step { question, began: now, unasked, answers });
        for voter in members {
            sweep.was_sent(voter.config.node, voter.config.replica, voter.sent(), links);
        }
    }
}

fn may_compare(voter: &Voter) -> bool {
    voter.has_room() && voter.disk_fault.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each replica as its version and content. Version 99 stands for damage.
    fn digests(replicas: &[(u64, u64)]) -> Vec<Digest> {
        let digest = |(version, content): &(u64, u64)| Digest {
            version: (*version != 99).then_some(Seq(*version)),
            content: *content,
        };
        replicas.iter().map(digest).collect()
    }

    fn independent(replicas: &[(u64, u64)]) -> Vec<(Digest, bool)> {
        digests(replicas).into_iter().map(|digest| (digest, true)).collect()
    }

    fn evidence(replicas: &[(u64, u64)]) -> Evidence {
        weigh(&independent(replicas), false)
    }

    #[test]
    fn v3_a_copy_of_a_copy_is_no_second_witness() {
        let with_copied = |copied: usize, replicas: &[(u64, u64)], is_snapshot| {
            let mut all = independent(replicas);
            all[copied].1 = false;
            weigh(&all, is_snapshot)
        };
        assert_eq!(with_copied(1, &[(9, 2), (9, 2), (9, 1)], false), Evidence::Undecided);
        assert_eq!(with_copied(1, &[(9, 2), (9, 2), (3, 1)], true), Evidence::Undecided);
        assert_eq!(with_copied(2, &[(9, 2), (9, 2), (9, 1)], false), Evidence::For(2));
        assert_eq!(with_copied(1, &[(9, 2), (9, 2), (3, 1)], false), Evidence::For(2));
    }

    #[test]
    fn v2_a_higher_version_does_not_make_a_snapshot_right() {
        assert_eq!(weigh(&independent(&[(900, 2), (3, 1)]), true), Evidence::Undecided);
        assert_eq!(weigh(&independent(&[(3, 2), (7, 1), (7, 1)]), true), Evidence::For(1));
    }

    #[test]
    fn v2_a_later_write_does_not_decide_what_was_undecided() {
        let question = Compare {
            id: 0,
            replica: ReplicaId(0),
            epoch: quoin_types::Epoch(1),
            at: Seq(9),
            view: None,
            first: ExtentIndex(0),
            count: 2,
            question: Question::Extents,
            confirms: false,
        };
        let answer = |(replica, content)| {
            (
                ReplicaId(replica),
                Compared {
                    digests: digests(&[(9, content); 2]),
                    is_independent: true,
                    ..Compared::default()
                },
            )
        };
        let disputed = [ExtentIndex(0)].into();
        let comparison =
            Comparison { snapshots: Vec::new(), disputed, extents: 2, checks_data: false, is_partial: false };
        let mut sweep = Sweep::new(comparison, Moment::ZERO);
        let orders = sweep.conclude(&question, &[(0, 1), (1, 1), (2, 2)].map(answer));
        assert_eq!(Vec::from_iter(orders.iter().map(|order| (order.replica.0, order.extent.0))), [(2, 1)]);
        assert_eq!(sweep.findings.undecided, [(None, ExtentIndex(0))].into());
    }

    #[test]
    fn v2_a_copy_is_wrong_only_if_the_evidence_shows_it() {
        assert_eq!(evidence(&[(0, 0), (7, 0), (99, 5)]), Evidence::Agree);
        assert_eq!(evidence(&[(0, 0), (7, 1), (7, 1)]), Evidence::For(1));
        assert_eq!(evidence(&[(7, 2), (7, 1), (7, 1)]), Evidence::For(1));
        assert_eq!(evidence(&[(3, 2), (7, 1)]), Evidence::For(1));
        assert_eq!(evidence(&[(3, 2), (99, 0), (7, 1)]), Evidence::For(1));
        assert_eq!(evidence(&[(7, 2), (7, 1)]), Evidence::Undecided);
        // A resync may have copied the outdated entry.
        assert_eq!(evidence(&[(3, 2), (3, 2), (7, 1)]), Evidence::Undecided);
    }
}
