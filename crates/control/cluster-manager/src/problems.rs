//! What is wrong with the cluster, in words, worst first.

mod backups;
mod disks;
mod limits;
mod losses;
mod nodes;
mod sources;
mod triage;
mod useless;
mod volumes;

pub use losses::advice;
pub(crate) use triage::Triage;

use crate::live::Presence;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::Format;
use quoin_cluster::planner::repair::Outage;
use std::time::Duration;

/// How bad a problem is, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    /// Clients are waiting.
    Stalled,
    /// The next failure may make clients wait.
    Endangered,
    /// Somebody should look at it.
    Notable,
}

type Problem = (Rank, String);

/// What is wrong with the cluster.
pub(crate) struct Problems {
    /// The problems in words, worst first.
    pub(crate) texts: Vec<String>,
    /// Whether any one machine may stop now without clients noticing, as far as the volumes' numbers of copies allow
    /// it: nothing is missing, behind, full or unknown.
    pub(crate) healthy: bool,
    /// The volumes that the texts are about.
    pub(crate) volumes: Vec<v1::Volume>,
}

/// Which problems are put in words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// The worst few of volumes, of storage nodes and of gateways. The others are counted.
    Worst,
}

/// How many are the worst few.
const NAMED_MAX: usize = 5;

/// Finds the problems.
pub(crate) fn find(view: &View<'_>, managers: &[v1::Manager], scope: Scope) -> Problems {
    let (mut found, volumes) = volumes::find(view, scope);
    found.extend(outage(view));
    found.extend(no_nodes(view));
    found.extend(old_managers(view));
    found.extend(worst([nodes::find(view), useless::find(view)].concat(), "storage nodes", scope));
    found.extend(disks::slow(view));
    found.extend(disks::filling(view));
    found.extend(disks::at_limit(view));
    let of_policies = view.policy_problems().into_iter().map(|text| (Rank::Notable, text));
    found.extend(worst(of_policies.collect(), "policies", scope));
    found.extend(managers.iter().filter_map(manager));
    found.extend(worst(gateways(view), "gateways", scope));
    found.extend(worst(limits::find(view), "limits", scope));
    let of_standbys = view.standby_problems().into_iter().map(|text| (Rank::Notable, text));
    found.extend(worst(of_standbys.collect(), "standbys", scope));
    found.extend(worst(backups::find(view), "backups", scope));
    let strangers = view.live.refused_strangers(view.state).into_iter();
    found.extend(strangers.map(|(who, why)| (Rank::Notable, format!("{who} is refused: {why}"))));
    found.sort_by_key(|(rank, _)| *rank);
    let healthy = found.iter().all(|(rank, _)| *rank == Rank::Notable);
    Problems { texts: found.into_iter().map(|(_, text)| text).collect(), healthy, volumes }
}

fn worst(mut found: Vec<Problem>, whose: &str, scope: Scope) -> Vec<Problem> {
    if scope == Scope::Worst && found.len() > NAMED_MAX + 1 {
        found.sort_by_key(|(rank, _)| *rank);
        let others = found.split_off(NAMED_MAX);
        found.push((others[0].0, format!("{} more problems with {whose} are not shown", others.len())));
    }
    found
}

/// What is wrong with a cluster manager. One that is not a member is no problem.
fn manager(manager: &v1::Manager) -> Option<(Rank, String)> {
    let (id, address) = (manager.id, &manager.address);
    match manager.role() {
        v1::ManagerRole::Waiting => None,
        _ if !manager.reachable => {
            Some((Rank::Endangered, format!("manager {id} ({address}) does not answer")))
        }
        v1::ManagerRole::Joining => Some((
            Rank::Endangered,
            format!("manager {id} ({address}) is joining the cluster, and has no vote yet"),
        )),
        _ if !manager.detail.is_empty() => {
            Some((Rank::Endangered, format!("manager {id} ({address}): {}", manager.detail)))
        }
        _ => None,
    }
}

/// `1 copy` or `3 copies`.
pub(crate) fn copies(count: usize) -> String {
    format!("{count} {}", if count == 1 { "copy" } else { "copies" })
}

/// A length of time: in seconds, or in minutes if it is at least two.
fn in_words(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds.div_ceil(60)),
    }
}

/// Some commands are refused until all managers know them.
fn old_managers(view: &View<'_>) -> Option<Problem> {
    let unavailable = if view.state.format() < Format::V5 {
        "storage nodes cannot be labelled, cordoned, drained or removed, managers cannot be changed, and there are no iSCSI targets, quotas, events, publications, announced maintenance, `--on` and `--local`"
    } else {
        "volumes cannot be cloned, rolled back, salvaged, renamed or detached, gateways cannot be forgotten, disks cannot be refilled in place, and outdated copies are not kept"
    };
    let text = format!("not all cluster managers are upgraded: until they are, {unavailable}");
    (view.state.format() < Format::NEWEST).then_some((Rank::Notable, text))
}

/// Without this, a cluster that can store nothing would have nothing wrong with it.
fn no_nodes(view: &View<'_>) -> Option<Problem> {
    let has_none = view.state.nodes().keys().all(|node| view.presence(*node) == Presence::Unreachable);
    has_none.then(|| (Rank::Endangered, "no storage node is online".to_owned()))
}

/// Nothing is rebuilt while too many machines are silent at once.
fn outage(view: &View<'_>) -> Option<Problem> {
    let Outage { silent, of, zone } = view.duties.repair.outage()?;
    let zone = zone.as_ref().map_or(String::new(), |zone| format!(", all of zone {zone} among them"));
    let text = format!(
        "{silent} of {of} machines with storage nodes are silent{zone}: this looks like a network or power failure, so no copies are rebuilt; `quoin node remove` rebuilds those of a node that is gone for good"
    );
    Some((Rank::Endangered, text))
}

fn gateways(view: &View<'_>) -> Vec<Problem> {
    let gateways = view.live.gateways().iter().filter(|(_, report)| !report.left);
    let gone = gateways.filter(|(id, _)| view.live.gateway_presence(id) == Presence::Unreachable);
    gone.map(|(id, _)| (Rank::Endangered, format!("gateway {id} no longer reports"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_a_manager_is_a_problem_unless_it_only_waits() {
        let manager = |role: v1::ManagerRole| v1::Manager {
            id: 2,
            address: "m2:1".into(),
            reachable: true,
            role: role.into(),
            detail: "its disk is full".into(),
            ..v1::Manager::default()
        };
        let (rank, text) = super::manager(&manager(v1::ManagerRole::Voter)).unwrap();
        assert_eq!((rank, text.as_str()), (Rank::Endangered, "manager 2 (m2:1): its disk is full"));
        assert_eq!(super::manager(&manager(v1::ManagerRole::Waiting)), None);
    }
}
