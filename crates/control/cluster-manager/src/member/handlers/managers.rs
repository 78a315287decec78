//! Changes the members of the cluster managers. Each request may be repeated at any time, and continues where it was.

use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::member::request::{AdmitManager, ConfirmMembers};
use crate::peers::Introduction;
use crate::raft::{MemberChange, Membership};
use quoin_api::v1::{self, ChangeManagersReply};
use quoin_cluster::{Command, Manager, Outcome};
use quoin_types::{DirectoryId, quorum};
use std::time::Duration;

/// How long a new manager may take to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// How long the leader may take to connect to a member that has started again.
const RECONNECTS_WITHIN: Duration = Duration::from_millis(1500);

/// Adds a manager under a new number.
pub(crate) fn add(request: &v1::AddManagerRequest, cx: &mut Context<'_>) -> Next<ChangeManagersReply> {
    let (number, address) = (request.id, request.address.as_str());
    check(cx)?;
    if let Some((id, known)) = members(cx, number).last() {
        if known.address == address {
            let directory = known.directory;
            return match directory {
                Some(directory) if cx.consensus.membership(*id) != Membership::Voter => {
                    make_voter(number, address, directory, cx)
                }
                _ => Ok(confirmed(cx)),
            };
        }
        let message = format!("manager {number} is already a member, at {}", known.address);
        return Err(Refused::precondition(
            "manager_exists",
            message,
            "`quoin manager replace` moves it to another machine",
        ));
    }
    match newcomer(number, address, cx)? {
        Some(directory) => make_voter(number, address, directory, cx),
        None => Ok(Step::Wait(Until::Decidable)),
    }
}

/// Replaces a member with a manager on another machine.
pub(crate) fn replace(
    request: &v1::ReplaceManagerRequest,
    cx: &mut Context<'_>,
) -> Next<ChangeManagersReply> {
    let (number, address) = (request.id, request.address.as_str());
    check(cx)?;
    let known = members(cx, number);
    let Some((_, last)) = known.last() else {
        let message = format!("there is no manager {number}");
        return Err(Refused::precondition("manager_unknown", message, "`quoin manager add` adds one"));
    };
    match last.directory.filter(|_| last.address == address) {
        Some(directory) => make_voter(number, address, directory, cx),
        None => match newcomer(number, address, cx)? {
            Some(directory) => make_voter(number, address, directory, cx),
            None => Ok(Step::Wait(Until::Decidable)),
        },
    }
}

/// Removes a member for good.
pub(crate) fn remove(request: &v1::RemoveManagerRequest, cx: &Context<'_>) -> Next<ChangeManagersReply> {
    let number = request.id;
    check(cx)?;
    let Some((id, _)) = members(cx, number).last().cloned() else { return Ok(confirmed(cx)) };
    if cx.consensus.is_changing() {
        return Ok(Step::Wait(Until::Decidable));
    }
    if cx.consensus.membership(id) == Membership::Voter {
        let mut left = cx.consensus.voters();
        left.remove(&id);
        if left.is_empty() {
            return Err(Refused::precondition(
                "last_manager",
                "the last manager cannot be removed",
                "add another one first",
            ));
        }
        let answering = left.intersection(&cx.consensus.active_voters()).count();
        if answering < quorum::majority(left.len()) {
            let message = format!("without manager {number} only {answering} of {} would answer", left.len());
            let hint = "start or replace those that do not answer first";
            return until_answering(Refused::precondition("too_few_managers", message, hint), cx);
        }
    }
    if id == cx.id { Ok(Step::Resign(None)) } else { Ok(Step::Change(MemberChange::Gone { id })) }
}

/// Makes another manager the leader.
pub(crate) fn transfer_leader(
    request: &v1::TransferLeaderRequest,
    cx: &Context<'_>,
) -> Next<ChangeManagersReply> {
    check(cx)?;
    let own = cx.state.managers().get(&cx.id).map_or(cx.id, |manager| manager.number);
    let is_done = if request.to > 0 { request.to == own } else { request.from > 0 && request.from != own };
    if is_done {
        return Ok(Step::Answer(ChangeManagersReply {}));
    }
    let (voters, active) = (cx.consensus.voters(), cx.consensus.active_voters());
    let refuse = |may_still_answer: bool, refused: Refused| {
        if may_still_answer { until_answering(refused, cx) } else { Err(refused) }
    };
    if voters.len() < 2 || (request.to == 0 && active.len() < 2) {
        let (message, hint) =
            ("no other manager can lead now", "`quoin manager list` shows which ones answer");
        return refuse(voters.len() > 1, Refused::precondition("too_few_managers", message, hint));
    }
    if request.to == 0 {
        return Ok(Step::Resign(None));
    }
    let successor = members(cx, request.to).last().map(|(id, _)| *id).filter(|id| voters.contains(id));
    if successor.is_some_and(|id| active.contains(&id)) {
        return Ok(Step::Resign(successor));
    }
    let message = format!("manager {} cannot lead now: it has no vote, or does not answer", request.to);
    let hint = "`quoin manager list` shows the managers";
    refuse(successor.is_some(), Refused::precondition("manager_not_voting", message, hint))
}

/// Gives a member that does not answer the time that it needs if it has only just started, and then refuses.
fn until_answering(refused: Refused, cx: &Context<'_>) -> Next<ChangeManagersReply> {
    let since = super::lookup::waits_since(cx);
    let is_overdue = cx.live.now().since(since) >= RECONNECTS_WITHIN;
    if is_overdue { Err(refused) } else { cx.wait_or(Until::Reported(since), refused) }
}

pub(crate) fn admit(request: &AdmitManager, cx: &Context<'_>) -> Next<ChangeManagersReply> {
    check(cx)?;
    make_voter(request.number, &request.address, request.directory, cx)
}

/// Sends a new manager the state, and then lets it vote instead of any other with its number.
fn make_voter(
    number: u64,
    address: &str,
    directory: DirectoryId,
    cx: &Context<'_>,
) -> Next<ChangeManagersReply> {
    if cx.consensus.is_changing() {
        return Ok(Step::Wait(Until::Decidable));
    }
    let all = members(cx, number);
    let Some((id, _)) = all.iter().find(|(_, manager)| manager.directory == Some(directory)).cloned() else {
        if !cx.peers.waiting().any(|(at, who)| at == address && who.directory == directory) {
            return Ok(Step::TryAgain);
        }
        // Another new manager lost its directory before it could vote.
        let stale = all.iter().find(|(id, _)| cx.consensus.membership(*id) != Membership::Voter);
        if let Some((id, _)) = stale {
            return Ok(Step::Change(MemberChange::Gone { id: *id }));
        }
        let manager = Manager { number, address: address.to_owned(), directory: Some(directory) };
        return Ok(Step::Change(MemberChange::Learner { id: cx.state.next_manager(), manager }));
    };
    let others: Vec<u64> = all.iter().map(|(other, _)| *other).filter(|other| *other != id).collect();
    match cx.consensus.membership(id) {
        // This directory was lost, too: the one that is there now is admitted instead.
        Membership::None | Membership::Learner { ready: false } if is_emptied(address, directory, cx) => {
            Ok(Step::TryAgain)
        }
        Membership::None | Membership::Learner { ready: false } => Ok(Step::Wait(Until::Decidable)),
        // There must be another voter that can lead.
        Membership::Learner { ready: true } if cx.consensus.voters().len() == 1 => {
            Ok(Step::Change(MemberChange::Voter { id, instead_of: Vec::new() }))
        }
        _ if others.contains(&cx.id) => Ok(Step::Resign(None)),
        Membership::Learner { ready: true } => {
            Ok(Step::Change(MemberChange::Voter { id, instead_of: others }))
        }
        Membership::Voter => match others.first() {
            Some(other) => Ok(Step::Change(MemberChange::Gone { id: *other })),
            None => Ok(confirmed(cx)),
        },
    }
}

/// Whether another directory waits at this one's address.
fn is_emptied(address: &str, directory: DirectoryId, cx: &Context<'_>) -> bool {
    cx.peers.waiting().any(|(at, who)| at == address && who.directory != directory)
}

/// Makes sure that a majority of the members knows who they are.
pub(crate) fn confirm(_: &ConfirmMembers, cx: &Context<'_>) -> Next<ChangeManagersReply> {
    check(cx)?;
    Ok(if cx.consensus.is_changing() { Step::Wait(Until::Decidable) } else { confirmed(cx) })
}

/// Proposes a command as it is.
pub(crate) fn propose(command: &Command, cx: &Context<'_>) -> Next<Outcome> {
    cx.propose(command.clone(), |outcome, _| Ok(outcome))
}

/// After the answer, an operator may lose any minority of the new members or switch off removed ones. So a majority
/// must know who the members are first.
fn confirmed(cx: &Context<'_>) -> Step<ChangeManagersReply> {
    let is_confirmed = cx.trigger == Trigger::Recheck(Until::MembersConfirmed);
    if is_confirmed { Step::Answer(ChangeManagersReply {}) } else { Step::ConfirmMembers }
}

fn check(cx: &Context<'_>) -> Result<(), Refused> {
    if let Trigger::Applied(Err(refusal)) = &cx.trigger {
        return Err(refusal.clone().into());
    }
    Ok(())
}

/// The members with this number, newest last.
fn members(cx: &Context<'_>, number: u64) -> Vec<(u64, Manager)> {
    let all = cx.state.managers().iter().filter(|(_, manager)| manager.number == number);
    all.map(|(id, manager)| (*id, manager.clone())).collect()
}

/// The directory of the manager that waits at an address; `None` while it may still answer.
fn newcomer(number: u64, address: &str, cx: &mut Context<'_>) -> Result<Option<DirectoryId>, Refused> {
    let found: Option<&Introduction> = cx.peers.manager_at(address);
    let Some(who) = found else {
        if cx.has_time_for(ANSWERS_WITHIN) {
            cx.check_address = Some(address.to_owned());
            return Ok(None);
        }
        if let Some(refused) = cx.peers.too_old_at(address) {
            return Err(refused.clone());
        }
        return Err(Refused::precondition(
            "manager_silent",
            format!("manager {number} does not answer at {address}; nothing was changed"),
            "start it there, with the other managers in its `peers`",
        ));
    };
    if who.number != number {
        return Err(Refused::precondition(
            "other_manager",
            format!("manager {} answers at {address}; nothing was changed", who.number),
            "each manager's `id` is its number",
        ));
    }
    if who.member.is_some() {
        return Err(Refused::precondition(
            "manager_not_empty",
            format!("the manager at {address} already belongs to a cluster; nothing was changed"),
            "a new manager must start with an empty data directory",
        ));
    }
    if who.format < cx.state.format() as u32 {
        return Err(Refused::precondition(
            "manager_too_old",
            format!("the manager at {address} runs an older version; nothing was changed"),
            "upgrade it to the version of the other managers",
        ));
    }
    Ok(Some(who.directory))
}
