//! What is wrong with certificates, tokens, the files that have them, and the clocks by which they expire.

use super::nodes::outlook;
use super::{Finding, Problem, Rank, Subject};
use crate::live::{Evidence, Presence, WrongClock};
use crate::remark::Remark;
use crate::view::members::{ShutOut, way_back};
use crate::view::{View, excluded::first_few};
use quoin_cluster::Node;
use quoin_types::GatewayId;
use quoin_types::identity::{Principal, Role};
use quoin_types::units::duration::human;
use std::collections::BTreeSet;
use std::time::Duration;

/// How many refused joins are named, even in a whole status. Strangers decide how many there are.
const JOINS_NAMED_MAX: usize = 5;
/// The same for exposed files, whose paths may differ on every machine.
const FILES_NAMED_MAX: usize = 8;

pub(super) fn find(view: &View<'_>) -> Vec<Finding> {
    let clocks = view.live.wrong_clocks(view.state).into_iter().map(wrong_clock);
    let problems =
        clocks.chain(unfinished_rotation(view)).chain(refused_joins(view)).chain(exposed_files(view));
    let of_cluster = problems.map(|problem| Subject::Cluster.has(problem));
    gateways(view).into_iter().chain(movers(view)).chain(of_cluster).collect()
}

/// A storage node that is shut out, and what happens to its copies. Nothing is wrong with its disk.
pub(super) fn of_node(view: &View<'_>, node: &Node, why: ShutOut) -> Problem {
    let name = &node.name;
    let (rank, copies) = outlook(view.state, node, view.repair_outlook(node));
    let advice = way_back(Role::StorageNode, name).then(copies);
    (rank, advice.as_advice_for(format!("storage node {name} {}", why.reason())))
}

/// The gateways that are shut out, and have volumes, have not said that they stop, or try to come back.
fn gateways(view: &View<'_>) -> Vec<Finding> {
    let heard = view.live.gateways().iter().filter(|(_, report)| !report.left).map(|(id, _)| id);
    let all: BTreeSet<_> = view.state.gateways().into_iter().chain(heard).collect();
    let found = all.iter().copied().filter_map(|id| {
        let is_silent = view.live.gateway_presence(id) == Presence::Unreachable;
        let why = view.shut_out(&Principal::new(Role::Gateway, id), is_silent)?;
        let forget =
            Remark::suggest("; otherwise, ", &format!("quoin gateway forget {id}"), " frees its volumes");
        let remark =
            view.way_back_of_gateway(id).then(forget).as_advice_for(format!("gateway {id} {}", why.reason()));
        Some(Subject::Gateway(id.clone()).has((Rank::Endangered, remark)))
    });
    let others = view.live.revoked_gateways().filter(|id| !all.contains(id));
    found.chain(others.filter_map(|id| returned_gateway(view, id))).collect()
}

/// Nothing depends on it, and it may be stolen, so it must not make the cluster unhealthy.
fn returned_gateway(view: &View<'_>, id: &GatewayId) -> Option<Finding> {
    view.state.security().is_revoked(&Principal::new(Role::Gateway, id)).then(|| {
        let what = format!("gateway {id} is running, but was revoked");
        Subject::Gateway(id.clone()).has((Rank::Notable, view.way_back_of_gateway(id).as_advice_for(what)))
    })
}

/// The movers that are revoked. Their silence proves nothing, because old pods drop out of the list of members.
fn movers(view: &View<'_>) -> Vec<Finding> {
    let names: BTreeSet<_> =
        view.live.movers().values().filter(|mover| !mover.left).map(|mover| &mover.name).collect();
    let found = names.into_iter().filter_map(|name| {
        let why = view.shut_out(&Principal::new(Role::Mover, name), false)?;
        let remark = way_back(Role::Mover, name).as_advice_for(format!("mover {name} {}", why.reason()));
        Some(Subject::Mover(name.clone()).has((Rank::Notable, remark)))
    });
    found.collect()
}

fn wrong_clock(WrongClock { manager, evidence }: WrongClock) -> Problem {
    let (ms, direction) = match evidence {
        Evidence::AheadOfMost(ms @ 1..) => (ms.unsigned_abs(), "ahead of most others"),
        Evidence::AheadOfMost(ms) => (ms.unsigned_abs(), "behind most others"),
        Evidence::BeforeRecords(ms) => (ms, "before the cluster's oldest event"),
    };
    let difference = human(Duration::from_secs(ms.saturating_add(30_000) / 60_000 * 60));
    let text = format!(
        "the clock of manager {manager} is {difference} {direction}: correct it, because tokens, logins, schedules and \
         events go by the leader's clock, and no snapshot or backup expires while that is in doubt"
    );
    (Rank::Notable, text.into())
}

fn unfinished_rotation(view: &View<'_>) -> Option<Problem> {
    let security = view.state.security();
    if security.trust().authorities.len() < 2 {
        return None;
    }
    let awaited: Vec<String> = security.behind_rotation().map(|member| member.principal.clone()).collect();
    let waits =
        if awaited.is_empty() { String::new() } else { format!("it waits for {}; ", first_few(&awaited)) };
    let text = format!("the change of the CA is not finished, so the old one is still trusted; {waits}");
    Some((Rank::Notable, Remark::suggest(&text, "quoin identity rotate-ca", " continues it")))
}

/// Everything works, so the cluster stays healthy, and an upgrade that finds such a file goes on.
fn exposed_files(view: &View<'_>) -> Vec<Problem> {
    let files = view.live.exposed_files();
    let named = files.iter().take(FILES_NAMED_MAX).map(|(path, processes)| {
        format!(
            "other users can read {path}, a secret of {}: close it with `chmod go=`, and replace it if they may have read it",
            first_few(processes)
        )
    });
    let more = files.len().saturating_sub(FILES_NAMED_MAX);
    let rest = (more > 0).then(|| format!("other users can read {more} more of the files with secrets"));
    named.chain(rest).map(|text| (Rank::Notable, text.into())).collect()
}

fn refused_joins(view: &View<'_>) -> Vec<Problem> {
    // One that is revoked keeps trying its old token, and is meant to fail.
    let is_revoked =
        |who: &str| who.parse::<Principal>().is_ok_and(|who| view.state.security().is_revoked(&who));
    let mut refused = view.live.refused_joins().filter(|(who, _)| !is_revoked(who));
    let named = refused.by_ref().take(JOINS_NAMED_MAX);
    let mut remarks: Vec<Remark> =
        named.map(|(who, why)| why.clone().prefixed(&format!("{who} could not join: "))).collect();
    let more = refused.count();
    if more > 0 {
        remarks.push(format!("{more} more could not join; the leader's log has their addresses").into());
    }
    remarks.into_iter().map(|remark| (Rank::Notable, remark)).collect()
}
