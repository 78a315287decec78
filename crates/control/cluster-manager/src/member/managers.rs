//! Changes the members of the cluster managers. Each request may be repeated at any time, and continues where it was.

use super::request::{MembersChanged, Refused};
use super::step::{Context, Point, Step, Until};
use crate::circle::Introduction;
use crate::raft::{MemberChange, Membership};
use quoin_api::v1;
use quoin_cluster::{Format, Manager};
use quoin_types::{DirectoryId, quorum};
use std::time::Duration;

/// How long a new manager may take to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// Takes in a manager under a new number.
pub(super) fn add(number: u64, address: &str, point: &Point, cx: &mut Context<'_>) -> Result<Step, Refused> {
    check(point, cx)?;
    if let Some((id, known)) = members(cx, number).last() {
        if known.address == address {
            let directory = known.directory;
            return match directory {
                Some(directory) if cx.consensus.membership(*id) != Membership::Voter => {
                    seat(number, address, directory, point, cx)
                }
                _ => Ok(settled(point)),
            };
        }
        let message = format!("manager {number} is already a member, at {}", known.address);
        return Err(Refused::precondition(
            message,
            "`quoin manager replace` gives its place to another machine",
        ));
    }
    match newcomer(number, address, cx)? {
        Some(directory) => seat(number, address, directory, point, cx),
        None => Ok(Step::Wait(Until::Decidable)),
    }
}

/// Gives a member's place to a manager on another machine.
pub(super) fn replace(
    number: u64,
    address: &str,
    point: &Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    check(point, cx)?;
    let known = members(cx, number);
    let Some((_, last)) = known.last() else {
        let message = format!("there is no manager {number}");
        return Err(Refused::precondition(message, "`quoin manager add` adds one"));
    };
    match last.directory.filter(|_| last.address == address) {
        Some(directory) => seat(number, address, directory, point, cx),
        None => match newcomer(number, address, cx)? {
            Some(directory) => seat(number, address, directory, point, cx),
            None => Ok(Step::Wait(Until::Decidable)),
        },
    }
}

/// Removes a member for good.
pub(super) fn remove(number: u64, point: &Point, cx: &mut Context<'_>) -> Result<Step, Refused> {
    check(point, cx)?;
    let Some((id, _)) = members(cx, number).last().cloned() else { return Ok(settled(point)) };
    if cx.consensus.is_changing() {
        return Ok(Step::Wait(Until::Decidable));
    }
    if cx.consensus.membership(id) == Membership::Voter {
        let mut left = cx.consensus.voters();
        left.remove(&id);
        if left.is_empty() {
            return Err(Refused::precondition(
                "the last manager cannot be removed".to_owned(),
                "add another one first",
            ));
        }
        let answering = left.intersection(&cx.consensus.active_voters()).count();
        if answering < quorum::majority(left.len()) {
            let message = format!("without manager {number} only {answering} of {} would answer", left.len());
            return Err(Refused::precondition(message, "start or replace those that do not answer first"));
        }
    }
    if id == cx.id { Ok(Step::Resign) } else { Ok(Step::Change(MemberChange::Gone { id })) }
}

/// Makes another manager the leader.
pub(super) fn transfer_leader(
    asked: &v1::TransferLeaderRequest,
    point: &Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    check(point, cx)?;
    let own = cx.state.managers().get(&cx.id).map_or(cx.id, |manager| manager.number);
    let is_done = if asked.to > 0 { asked.to == own } else { asked.from > 0 && asked.from != own };
    if is_done {
        return Ok(Step::Answer(MembersChanged.into()));
    }
    if cx.consensus.active_voters().len() < 2 {
        let message = "no other manager can lead now".to_owned();
        return Err(Refused::precondition(message, "`quoin manager list` shows which ones answer"));
    }
    if asked.to == 0 {
        return Ok(Step::Resign);
    }
    let successor = members(cx, asked.to).last().map(|(id, _)| *id);
    match successor.filter(|id| cx.consensus.active_voters().contains(id)) {
        Some(id) => Ok(Step::ResignTo(id)),
        None => Err(Refused::precondition(
            format!("manager {} cannot lead now: it has no vote, or does not answer", asked.to),
            "`quoin manager list` shows the managers",
        )),
    }
}

/// Gives the place of a number to a directory: fills the new manager, then lets it vote instead of the one that had the
/// place.
pub(super) fn seat(
    number: u64,
    address: &str,
    directory: DirectoryId,
    point: &Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    check(point, cx)?;
    if cx.consensus.is_changing() {
        return Ok(Step::Wait(Until::Decidable));
    }
    let all = members(cx, number);
    let Some((id, _)) = all.iter().find(|(_, manager)| manager.directory == Some(directory)).cloned() else {
        if !cx.circle.waiting().any(|(at, who)| at == address && who.directory == directory) {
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
        // This directory was lost, too: the one that is there now gets the place.
        Membership::None | Membership::Learner { ready: false } if is_emptied(address, directory, cx) => {
            Ok(Step::TryAgain)
        }
        Membership::None | Membership::Learner { ready: false } => Ok(Step::Wait(Until::Decidable)),
        // There must be another voter that can lead.
        Membership::Learner { ready: true } if cx.consensus.voters().len() == 1 => {
            Ok(Step::Change(MemberChange::Voter { id, instead_of: Vec::new() }))
        }
        _ if others.contains(&cx.id) => Ok(Step::Resign),
        Membership::Learner { ready: true } => {
            Ok(Step::Change(MemberChange::Voter { id, instead_of: others }))
        }
        Membership::Voter => match others.first() {
            Some(other) => Ok(Step::Change(MemberChange::Gone { id: *other })),
            None => Ok(settled(point)),
        },
    }
}

/// Whether another directory waits at this one's address.
fn is_emptied(address: &str, directory: DirectoryId, cx: &Context<'_>) -> bool {
    cx.circle.waiting().any(|(at, who)| at == address && who.directory != directory)
}

/// Makes sure that a majority of the members knows who they are.
pub(super) fn settle(point: &Point, cx: &Context<'_>) -> Result<Step, Refused> {
    check(point, cx)?;
    Ok(if cx.consensus.is_changing() { Step::Wait(Until::Decidable) } else { settled(point) })
}

/// After the answer, an operator may lose any minority of the new members or switch off removed ones. So a majority
/// must know who the members are first.
fn settled(point: &Point) -> Step {
    if *point == Point::Look(Until::Settled) { Step::Answer(MembersChanged.into()) } else { Step::Settle }
}

fn check(point: &Point, cx: &Context<'_>) -> Result<(), Refused> {
    if let Point::Applied(Err(refusal)) = point {
        return Err(refusal.clone().into());
    }
    check_upgraded(cx)
}

/// Older managers do not know some commands, and would stop.
pub(super) fn check_upgraded(cx: &Context<'_>) -> Result<(), Refused> {
    check_format(cx, Format::V5)
}

/// Refuses a request whose commands need a format that not every manager knows yet.
pub(super) fn check_format(cx: &Context<'_>, format: Format) -> Result<(), Refused> {
    if !cx.state.has_format(format) {
        let is_older = |manager: &&Manager| {
            let who = cx.circle.manager_at(&manager.address);
            cx.circle.is_older(&manager.address) || who.is_some_and(|who| who.format < format as u32)
        };
        let older = cx.state.managers().values().find(is_older);
        let who = older.map_or_else(|| "a manager".to_owned(), |older| format!("manager {}", older.number));
        return Err(Refused::precondition(
            format!("{who} runs an older version"),
            "upgrade all managers first, and start those that are not running",
        ));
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
    let found: Option<&Introduction> = cx.circle.manager_at(address);
    let Some(who) = found else {
        if cx.has_time_for(ANSWERS_WITHIN) {
            cx.check_address = Some(address.to_owned());
            return Ok(None);
        }
        return Err(Refused::precondition(
            format!("manager {number} does not answer at {address}; nothing was changed"),
            "start it there, with the other managers in its `peers`",
        ));
    };
    if who.number != number {
        return Err(Refused::precondition(
            format!("manager {} answers at {address}; nothing was changed", who.number),
            "each manager's `id` is its number",
        ));
    }
    if who.member.is_some() {
        return Err(Refused::precondition(
            format!("the manager at {address} already belongs to a cluster; nothing was changed"),
            "a new manager must start with an empty data directory",
        ));
    }
    if who.format < cx.state.format() {
        return Err(Refused::precondition(
            format!("the manager at {address} runs an older version; nothing was changed"),
            "upgrade it to the version of the other managers",
        ));
    }
    Ok(Some(who.directory))
}
