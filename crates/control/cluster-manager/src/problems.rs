//! What is wrong with the cluster, in words, worst first.

mod disks;
mod losses;
mod triage;
mod useless;

pub use losses::advice;
pub(crate) use triage::Triage;

use crate::excluded::first_few;
use crate::live::{NodeReport, Presence};
use crate::view::{View, awaited};
use quoin_api::v1;
use quoin_cluster::majority::{Tally, halves};
use quoin_cluster::planner::repair::{Outage, Outlook};
use quoin_cluster::{Format, Volume, VolumeStage};
use quoin_types::NodeId;
use std::collections::BTreeSet;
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
    let (mut found, volumes) = volumes(view, scope);
    found.extend(outage(view));
    found.extend(no_nodes(view));
    found.extend(old_managers(view));
    found.extend(worst([nodes(view), useless::find(view)].concat(), "storage nodes", scope));
    found.extend(disks::slow(view));
    found.extend(disks::filling(view));
    found.extend(disks::at_limit(view));
    found.extend(managers.iter().filter_map(manager));
    found.extend(worst(gateways(view), "gateways", scope));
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
        found.push((others[0].0, format!("{} more problems of {whose} are not shown", others.len())));
    }
    found
}

/// The problems of volumes, and the volumes that have them.
fn volumes(view: &View<'_>, scope: Scope) -> (Vec<Problem>, Vec<v1::Volume>) {
    let living = view.state.volumes().values().filter(|volume| !volume.deleting);
    let (suspects, named_max) = match scope {
        Scope::All => (living.map(|volume| (Rank::Stalled, volume)).collect(), usize::MAX),
        Scope::Worst => (Triage::new(view).suspects(), NAMED_MAX),
    };
    let (mut found, mut named, mut is_healthy) = (Vec::new(), Vec::new(), true);
    let (mut others, mut rank_of_others) = (0, Rank::Notable);
    for (suspected, volume) in suspects {
        // Beyond the worst few, a volume is only examined if it may decide whether the cluster is healthy.
        let has_enough = named.len() >= named_max;
        if has_enough && (!is_healthy || suspected == Rank::Notable) {
            (others, rank_of_others) = (others + 1, rank_of_others.min(suspected));
            continue;
        }
        let message = view.volume(volume);
        let problems = of_volume(view, volume, &message);
        is_healthy &= problems.iter().all(|(rank, _)| *rank == Rank::Notable);
        if has_enough && is_healthy {
            others += usize::from(!problems.is_empty());
        } else if !problems.is_empty() {
            found.extend(problems);
            named.push(message);
        }
    }
    if others > 0 {
        let text = format!("up to {others} more of the {} volumes have problems", view.state.volumes().len());
        found.push((rank_of_others.max(Rank::Endangered), text));
    }
    (found, named)
}

fn of_volume(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Vec<Problem> {
    let found = [
        missing_replicas(view, message),
        losses::remedy(message),
        behind(view, volume, message),
        on_one_machine(view, message),
        too_few(view, volume),
        unavailable(message),
        losses::salvaged(volume).or_else(|| lossy(volume)),
        fencing(view, volume),
        creating(view, volume),
    ];
    found.into_iter().flatten().collect()
}

fn fencing(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let (gateway, why) = (volume.access.fencing()?, view.fence_waits_for(volume));
    Some((Rank::Notable, format!("volume {} is being taken from gateway {gateway}: {why}", volume.name)))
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

/// One line per volume, about the segment that has lost the most. In a joint configuration, the former and the next
/// voters are judged separately.
fn missing_replicas(view: &View<'_>, message: &v1::Volume) -> Option<Problem> {
    let is_lost = |replica: &v1::Replica| {
        matches!(replica.health(), v1::ReplicaHealth::Missing | v1::ReplicaHealth::Failed)
    };
    let halves = message.segments.iter().flat_map(halves);
    let tallies = halves.map(|half| (Tally::of(&half, |replica| !is_lost(replica)), half));
    let damaged = tallies.filter(|(tally, _)| tally.lost() > 0);
    let (tally, worst) = damaged.rev().max_by_key(|(tally, _)| (tally.shortfall(), tally.lost()))?;
    let (lost, of) = (tally.lost(), tally.voters);
    let lost_nodes: BTreeSet<NodeId> =
        worst.iter().filter(|replica| is_lost(replica)).map(|replica| NodeId(replica.node)).collect();
    let reasons = reasons(view, &lost_nodes);
    let (rank, consequence) = match tally.shortfall() {
        _ if message.silent_gateway().is_some() => {
            (Rank::Endangered, "that is the last that is known".to_owned())
        }
        0 => (Rank::Endangered, "reads and writes go on".to_owned()),
        1 => (Rank::Stalled, "writes wait until one is back".to_owned()),
        more => (Rank::Stalled, format!("writes wait until {more} are back")),
    };
    let (replicas, are) =
        if of == 1 { ("replica", "is") } else { ("replicas", if lost == 1 { "is" } else { "are" }) };
    let text = format!(
        "volume {}: {lost} of {of} {replicas} {are} missing ({}): {consequence}",
        message.name, reasons
    );
    Some((rank, text))
}

/// One line per volume with copies that are catching up, or whose state is unknown.
fn behind(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Option<Problem> {
    let name = &volume.name;
    let Some(attachment) = &volume.attachment else {
        let text = format!(
            "volume {name}: its last gateway did not detach cleanly, and another one has to check its replicas"
        );
        return volume.dirty.then_some((Rank::Endangered, text));
    };
    if let Some(gateway) = message.silent_gateway() {
        let text = format!(
            "volume {name}: it is not known whether clients can use it, because gateway {gateway} no longer reports"
        );
        return Some((Rank::Endangered, text));
    }
    let voters = message.segments.iter().flat_map(|segment| &segment.replicas);
    let voters = voters
        .filter(|replica| !matches!(replica.role(), v1::ReplicaRole::Learner | v1::ReplicaRole::Unspecified));
    let (mut catching_up, mut is_unknown) = (BTreeSet::new(), false);
    for replica in voters {
        match replica.health() {
            v1::ReplicaHealth::CatchingUp => drop(catching_up.insert(NodeId(replica.node))),
            v1::ReplicaHealth::Unknown => is_unknown |= replica.state() == v1::ReplicaState::Ready,
            _ => {}
        }
    }
    if !catching_up.is_empty() {
        let text = format!("volume {name}: its replicas on {} are catching up", names(view, &catching_up));
        return Some((Rank::Endangered, text));
    }
    let what = match view.live.attachment_report(volume) {
        Some(report) if !report.available => "cannot check its replicas without a majority",
        _ => "has not reported on its replicas yet",
    };
    let text = format!("volume {name}: gateway {} {what}", attachment.gateway);
    is_unknown.then_some((Rank::Endangered, text))
}

/// One line per volume with several copies of a segment on one machine.
fn on_one_machine(view: &View<'_>, message: &v1::Volume) -> Option<Problem> {
    let halves = message.segments.iter().flat_map(halves);
    let worst = halves.filter_map(|half| {
        let nodes: Vec<NodeId> = half.iter().map(|replica| NodeId(replica.node)).collect();
        let together = |node: &NodeId| -> BTreeSet<NodeId> {
            nodes.iter().copied().filter(|other| view.state.stop_together(*node, *other)).collect()
        };
        let most = nodes.iter().map(together).max_by_key(BTreeSet::len)?;
        let is_needed = !Tally::of(&nodes, |node| !most.contains(node)).has_majority();
        (most.len() > 1).then_some((is_needed, most, nodes.len()))
    });
    let (is_needed, together, of) =
        worst.max_by_key(|(is_needed, together, _)| (*is_needed, together.len()))?;
    let (name, count) = (&message.name, together.len());
    let text = format!(
        "volume {name}: {count} of {of} replicas are on one machine ({}); `quoin volume spread {name}` moves them apart",
        names(view, &together)
    );
    Some((if is_needed { Rank::Endangered } else { Rank::Notable }, text))
}

fn names(view: &View<'_>, nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = nodes.iter().map(|node| view.node_name(*node)).collect();
    first_few(&names)
}

/// One line per volume that has fewer copies than it should.
fn too_few(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let fewest = volume.served_segments().iter().map(quoin_cluster::Segment::copies).min()?;
    let (wanted, name) = (volume.settings.replicas, &volume.name);
    if fewest >= wanted as usize {
        return None;
    }
    let outdated = volume.segments.iter().flat_map(quoin_cluster::Segment::outdated);
    let (there, away): (Vec<_>, Vec<_>) = outdated.partition(|copy| view.state.is_there(copy));
    let there: BTreeSet<NodeId> = there.iter().map(|copy| copy.node).collect();
    let away = away.iter().filter(|copy| copy.reason == quoin_cluster::Reason::Outdated);
    let away: BTreeSet<NodeId> = away.map(|copy| copy.node).collect();
    let outlook = if volume.segments.iter().any(|segment| segment.automatic_change().is_some()) {
        "another one is being filled".to_owned()
    } else if !there.is_empty() {
        format!("an outdated one on {} has to catch up", names(view, &there))
    } else if !away.is_empty() {
        format!(
            "an outdated one on {} catches up when that is back; after `replace_after`, another one is made if a machine can take it",
            names(view, &away)
        )
    } else if volume.may_shrink() || volume.shrunk_segments().next().is_some() {
        "another one is made as soon as a machine can take it".to_owned()
    } else {
        format!("`quoin volume set-replicas {name} {wanted}` adds the missing ones")
    };
    let text = format!("volume {name}: it has {fewest} of {wanted} replicas; {outlook}");
    Some((Rank::Endangered, text))
}

/// Where replicas are lost: `node-2, node-3 unreachable`, or `on node-4` if the node is online and only its replica is
/// lost.
fn reasons(view: &View<'_>, nodes: &BTreeSet<NodeId>) -> String {
    let is_silent = |node: &NodeId| view.presence(*node) == Presence::Unreachable;
    let (silent, there): (BTreeSet<NodeId>, BTreeSet<NodeId>) = nodes.iter().copied().partition(is_silent);
    let (silent, there) = (names(view, &silent), names(view, &there));
    match (silent.is_empty(), there.is_empty()) {
        (false, true) => format!("{silent} unreachable"),
        (true, _) => format!("on {there}"),
        (false, false) => format!("{silent} unreachable; on {there}"),
    }
}

fn unavailable(volume: &v1::Volume) -> Option<Problem> {
    let attachment = volume.attachment.as_ref()?;
    // A steward has no clients that could wait.
    if attachment.available || attachment.steward || attachment.silent {
        return None;
    }
    let detail = if attachment.detail.is_empty() { "no reason given" } else { &attachment.detail };
    Some((Rank::Stalled, format!("volume {} is not available: {detail}", volume.name)))
}

fn lossy(volume: &Volume) -> Option<Problem> {
    let attachment = volume.attachment.as_ref().filter(|attachment| attachment.lossy)?;
    let text = format!(
        "volume {}: writes that were never flushed may be missing after a power failure before epoch {}",
        volume.name, attachment.epoch
    );
    Some((Rank::Notable, text))
}

fn creating(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let (count, nodes) = awaited(volume);
    if count == 0 {
        return None;
    }
    let rank = if volume.stage() == VolumeStage::Ready { Rank::Notable } else { Rank::Endangered };
    Some((
        rank,
        format!("volume {}: {count} replicas do not exist yet on {}", volume.name, names(view, &nodes)),
    ))
}

fn nodes(view: &View<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    for node in view.state.nodes().values() {
        let message = view.node(node);
        match message.health() {
            v1::NodeHealth::Unreachable => {
                let (rank, outlook) = outlook(&node.name, view.duties.repair.outlook(node.id));
                let (name, address, detail) = (&node.name, &node.data_address, &message.detail);
                let expected = view.maintenance(node).map_or(String::new(), |left| {
                    format!("; its announced maintenance takes {} more", in_words(left))
                });
                found.push((rank, format!("storage node {name} ({address}) {detail}{expected}{outlook}")));
            }
            v1::NodeHealth::Faulty => {
                let (rank, outlook) = outlook(&node.name, view.duties.repair.outlook(node.id));
                let outlook = if rank == Rank::Notable { "; no volume needs it" } else { &outlook };
                found.push((rank, format!("storage node {} {}{outlook}", node.name, message.detail)));
            }
            v1::NodeHealth::Refused => {
                found.push((
                    Rank::Endangered,
                    format!("storage node {} is refused: {}", node.name, message.detail),
                ));
            }
            v1::NodeHealth::Online if !message.detail.is_empty() => {
                found.push((Rank::Endangered, format!("storage node {}: {}", node.name, message.detail)));
            }
            v1::NodeHealth::Online if view.live.is_node_new(node) => {
                let text = format!(
                    "storage node {} has only just begun to report: its replicas may be behind",
                    node.name
                );
                found.push((Rank::Endangered, text));
            }
            v1::NodeHealth::Online | v1::NodeHealth::Unspecified => {}
        }
        found.extend(disks::damage(&message).map(|text| (Rank::Endangered, text)));
        if !message.filesystem_full && view.live.node_report(node).is_some_and(NodeReport::is_full) {
            found.push((
                Rank::Endangered,
                format!("storage node {} is full: writes to new places wait or fail", node.name),
            ));
        }
        found.extend(disks::full_filesystem(&message).map(|text| (Rank::Endangered, text)));
        found.extend(closed(&message).map(|text| (Rank::Notable, text)));
    }
    found
}

/// A node that gets no new copies, so that nobody forgets it.
fn closed(node: &v1::Node) -> Option<String> {
    let name = &node.name;
    let Some(drain) = &node.drain else {
        let is_cordoned = node.mode() == v1::NodeMode::Cordoned;
        return is_cordoned.then(|| {
            format!("storage node {name} is cordoned and gets no new copies; `quoin node uncordon {name}` opens it")
        });
    };
    let left = match drain.copies {
        1 => "1 copy is left".to_owned(),
        more => format!("{more} copies are left"),
    };
    Some(match (drain.copies, drain.detail.as_str()) {
        (0, _) if node.health() == v1::NodeHealth::Online => {
            format!("storage node {name} is drained: it can be stopped for good, or get another disk")
        }
        (0, _) => return None,
        (_, "") => format!("storage node {name} is being drained, {left}"),
        (_, held) => format!("storage node {name} is being drained, {left}; {held}"),
    })
}

/// A length of time: in minutes from two on.
fn in_words(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds.div_ceil(60)),
    }
}

/// What happens to an absent node's copies, in words that follow the reason of its absence. A lost node that nobody
/// needs is no danger.
fn outlook(name: &str, outlook: Option<Outlook>) -> (Rank, String) {
    let text = match outlook {
        None => return (Rank::Endangered, String::new()),
        Some(Outlook::Empty) => {
            return (Rank::Notable, format!("; no volume needs it: `quoin node remove {name}` forgets it"));
        }
        Some(Outlook::Waits(left)) => {
            format!("its copies will be rebuilt elsewhere in {}", in_words(left))
        }
        Some(Outlook::Rebuilding) => "its copies are being rebuilt elsewhere".to_owned(),
        Some(Outlook::Paused) => {
            "some new copies have not worked, and are tried again later; `quoin events` says why".to_owned()
        }
        Some(Outlook::NoGateway) => "no gateway is there to rebuild its copies".to_owned(),
        Some(Outlook::NoMajority) => {
            "some of its copies cannot be rebuilt, because too few others work".to_owned()
        }
        Some(Outlook::NoRoom) => format!(
            "no other machine can take its copies; if its disk is lost, `quoin disk replace {name}` refills a new one"
        ),
    };
    (Rank::Endangered, format!("; {text}"))
}

/// Some commands are refused until all managers know them.
fn old_managers(view: &View<'_>) -> Option<Problem> {
    let text = "not all cluster managers are upgraded: until then, storage nodes cannot be labelled, cordoned, drained or removed, managers cannot be changed, and there are no iSCSI targets, quotas, events, publications, announced maintenance, `--on` and `--local`";
    let text = match view.state.supports(quoin_cluster::Feature::Machines) {
        false => text,
        true => {
            "not all cluster managers are upgraded: until then, volumes cannot be salvaged, disks cannot be refilled in place, and outdated copies are not kept"
        }
    };
    (view.state.format() < Format::NEWEST).then(|| (Rank::Notable, text.to_owned()))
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

    #[test]
    fn only_a_lost_node_that_nobody_needs_is_no_danger() {
        let told = |told| outlook("node-2", Some(told));
        let (rank, text) = told(Outlook::Empty);
        assert!(rank == Rank::Notable && text.contains("`quoin node remove node-2`"), "{text}");
        for (told_of, words) in [
            (Outlook::Waits(Duration::from_secs(599)), "in 10 minutes"),
            (Outlook::Waits(Duration::from_secs(59)), "in 59 s"),
            (Outlook::Rebuilding, "are being rebuilt"),
            (Outlook::NoRoom, "no other machine can take"),
        ] {
            let (rank, text) = told(told_of);
            assert!(rank == Rank::Endangered && text.contains(words), "{text}");
        }
        assert_eq!(outlook("node-2", None), (Rank::Endangered, String::new()));
    }

    #[test]
    fn closed_nodes_are_mentioned() {
        let node = |mode: v1::NodeMode, drain| v1::Node {
            name: "node-2".into(),
            health: v1::NodeHealth::Online.into(),
            mode: mode.into(),
            drain,
            ..v1::Node::default()
        };
        let drained = |copies, detail: &str| {
            let drain = v1::NodeDrain { copies, detail: detail.into(), ..Default::default() };
            closed(&node(v1::NodeMode::Draining, Some(drain))).unwrap()
        };
        assert_eq!(closed(&node(v1::NodeMode::Open, None)), None);
        assert!(
            closed(&node(v1::NodeMode::Cordoned, None)).unwrap().contains("`quoin node uncordon node-2`")
        );
        assert!(drained(0, "").contains("can be stopped for good"));
        assert!(drained(3, "").ends_with("3 copies are left"));
        assert!(drained(3, "1 copy: why").ends_with("3 copies are left; 1 copy: why"));
    }
}
