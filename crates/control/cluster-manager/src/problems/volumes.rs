//! What is wrong with volumes.

use super::blame::{self, Blame};
use super::{
    Finding, NAMED_MAX, Problem, Rank, Scope, Subject, copies, in_words, losses, lost_blocks, sources,
};
use crate::live::Presence;
use crate::remark::Remark;
use crate::view::needs::{Kind, Need};
use crate::view::standing::{Doubt, Standing};
use crate::view::{View, awaited, excluded::first_few};
use quoin_api::v1;
use quoin_cluster::majority::Tally;
use quoin_cluster::{Process, Volume, VolumeStage};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// The problems of volumes, and the volumes that have them.
pub(super) fn find<'a>(
    view: &View<'a>,
    suspects: Vec<(Rank, &'a Volume)>,
    scope: Scope,
) -> (Vec<Finding>, Vec<v1::Volume>) {
    let living = view.state.volumes().values().filter(|volume| view.state.is_wanted(volume));
    let (suspects, named_max) = match scope {
        Scope::All => (living.map(|volume| (Rank::Stalled, volume)).collect(), usize::MAX),
        Scope::Worst => (suspects, NAMED_MAX),
    };
    let (mut found, mut named, mut is_healthy) = (Vec::new(), Vec::new(), true);
    let mut others = Vec::new();
    let mut rank_of_others = Rank::Notable;
    for (suspected, volume) in suspects {
        // Beyond the worst few, a volume is only examined if it may decide whether the cluster is healthy.
        let has_enough = named.len() >= named_max;
        if has_enough && (!is_healthy || suspected == Rank::Notable) {
            others.push(volume);
            rank_of_others = rank_of_others.min(suspected);
            continue;
        }
        let message = view.volume(volume);
        let problems = of_volume(view, volume, &message);
        is_healthy &= problems.iter().all(|finding| finding.rank == Rank::Notable);
        if has_enough && is_healthy {
            others.extend((!problems.is_empty()).then_some(volume));
        } else if !problems.is_empty() {
            found.extend(problems);
            named.push(message);
        }
    }
    if !others.is_empty() {
        let text = format!(
            "up to {} more of the {} volumes have problems",
            others.len(),
            view.state.volumes().len()
        );
        let finding = Subject::Cluster.has((rank_of_others.max(Rank::Endangered), text.into()));
        found.push(finding.because_of(&blame::of_unexamined(view, &others)));
    }
    (found, named)
}

fn of_volume(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Vec<Finding> {
    let own = |problem: Problem| Subject::Volume(volume.id).has(problem);
    let blame = Blame::of(view, volume);
    let voters = Vec::from_iter(
        view.needs(volume, |it| it.id == volume.id).into_iter().filter(|it| it.kind == Kind::Voters),
    );
    let missing = missing_replicas(view, volume, message, &voters);
    let lacks_majority = matches!(missing, Some((Rank::Stalled, _)));
    let why_behind = [blame.gateway.as_slice(), blame.behind.as_slice(), blame.lost.as_slice()]
        .into_iter()
        .find(|blamed| !blamed.is_empty());
    let of_sources: Vec<Process> = match message.source_trouble.is_empty() {
        true => Vec::new(),
        false => view.ancestors(volume).flat_map(|(_, from)| blame::failed_nodes(view, from)).collect(),
    };
    let found = [
        missing.map(|problem| own(problem).because_of(&blame.lost)),
        losses::remedy(view, volume, message),
        lost_blocks::lost(view, volume, message).map(own),
        lost_blocks::undecided(volume).map(own),
        behind(view, volume, message, &voters)
            .map(|problem| own(problem).because_of(why_behind.unwrap_or_default())),
        cut_off(view, volume).map(|problem| own(problem).because_of(&blame.lost)),
        on_one_machine(view, volume, &voters).map(own),
        too_few(view, volume).map(|problem| own(problem).because_of(&blame.lost)),
        unavailable(message).map(|problem| own(problem).because_of(&blame.for_stall(lacks_majority))),
        hanging(view, volume).map(|problem| own(problem).because_of(&blame.all())),
        losses::salvaged(volume).or_else(|| lossy(volume)).map(own),
        fencing(view, volume).map(own),
        sources::find(view, volume, message).map(|problem| own(problem).because_of(&of_sources)),
        creating(view, volume).map(|problem| own(problem).because_of(&blame.lost)),
    ];
    found.into_iter().flatten().collect()
}

fn fencing(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let (gateway, why) = (volume.access.fencing()?, view.fence_waits_for(volume));
    Some((
        Rank::Notable,
        why.prefixed(&format!("volume {} is being taken from gateway {gateway}: ", volume.name)),
    ))
}

/// One line per volume, about the segment that has lost the most. In a joint configuration, the former and the next
/// voters are judged separately.
fn missing_replicas(
    view: &View<'_>,
    volume: &Volume,
    message: &v1::Volume,
    voters: &[Need],
) -> Option<Problem> {
    let tallies = voters.iter().map(|need| (Tally::of(&need.members, |it| !it.standing.is_gone()), need));
    let (tally, worst) =
        tallies.max_by_key(|(tally, _)| (tally.shortfall(), tally.lost())).filter(|it| it.0.lost() > 0)?;
    let (lost, of) = (tally.lost(), tally.voters);
    let reasons = reasons(view, &worst.nodes(Standing::is_gone).collect());
    let (rank, consequence) = match tally.shortfall() {
        _ if message.silent_gateway().is_some() => (Rank::Endangered, "that was the last report".to_owned()),
        0 => (Rank::Endangered, "reads and writes continue".to_owned()),
        _ if message.continues_on_demand => {
            (Rank::Endangered, "the other one continues alone as soon as the volume is used".to_owned())
        }
        1 if lost == 1 => (Rank::Stalled, "writes wait until it is back".to_owned()),
        1 => (Rank::Stalled, "writes wait until one is back".to_owned()),
        more => (Rank::Stalled, format!("writes wait until {more} are back")),
    };
    let subject = match lost {
        // An outdated copy has no vote, but its owner still counts it.
        1 if of == 1 && volume.has_outdated() => "its only up-to-date copy is".to_owned(),
        1 => format!("1 of {} is", copies(of)),
        _ => format!("{lost} of {} are", copies(of)),
    };
    let text = format!("volume {}: {subject} missing ({reasons}): {consequence}", message.name);
    Some((rank, text.into()))
}

/// One line per volume with copies that are catching up, or whose state is unknown.
fn behind(view: &View<'_>, volume: &Volume, message: &v1::Volume, voters: &[Need]) -> Option<Problem> {
    let name = &volume.name;
    let Some(attachment) = &volume.attachment else {
        // The state does not say why: a gateway may have failed, but a repair, a salvage or a rebuild leaves this, too.
        let text = format!("volume {name}: its copies may differ, and no gateway has checked them yet");
        return message.unchecked.then_some((Rank::Endangered, text.into()));
    };
    if let Some(gateway) = message.silent_gateway() {
        let text = format!(
            "volume {name}: it is not known whether clients can use it, because gateway {gateway} no longer reports"
        );
        return Some((Rank::Endangered, text.into()));
    }
    let nodes =
        |is_so: fn(Standing) -> bool| BTreeSet::from_iter(voters.iter().flat_map(|need| need.nodes(is_so)));
    let catching_up = nodes(|standing| standing == Standing::Behind);
    let unchecked = nodes(|it| {
        matches!(it, Standing::Unknown(Doubt::NoMajority | Doubt::Unreported | Doubt::SilentGateway))
    });
    if !catching_up.is_empty() {
        let text = format!("volume {name}: its copies on {} are catching up", names(view, &catching_up));
        return Some((Rank::Endangered, text.into()));
    }
    let what = match view.live.attachment_report(volume) {
        Some(report) if !report.available => "cannot check its copies without a majority",
        _ => "has not reported on its copies yet",
    };
    let text = format!("volume {name}: gateway {} {what}", attachment.gateway);
    (!unchecked.is_empty()).then_some((Rank::Endangered, text.into()))
}

/// One line per volume with several copies of a segment on one machine.
fn on_one_machine(view: &View<'_>, volume: &Volume, voters: &[Need]) -> Option<Problem> {
    let worst = voters.iter().filter_map(|need| {
        let nodes = Vec::from_iter(need.nodes(|_| true));
        let together = |node: &NodeId| -> BTreeSet<NodeId> {
            nodes.iter().copied().filter(|other| view.state.stop_together(*node, *other)).collect()
        };
        let most = nodes.iter().map(together).max_by_key(BTreeSet::len)?;
        let is_needed =
            !Tally::of(&nodes, |node| !most.contains(node)).serves(view.can_continue_alone(volume));
        (most.len() > 1).then_some((is_needed, most, nodes.len()))
    });
    let (is_needed, together, of) =
        worst.max_by_key(|(is_needed, together, _)| (*is_needed, together.len()))?;
    let (name, count) = (&volume.name, together.len());
    let text =
        format!("volume {name}: {count} of {of} copies are on one machine ({}); ", names(view, &together));
    let remark = Remark::suggest(&text, &format!("quoin volume spread {name}"), " moves them apart");
    Some((if is_needed { Rank::Endangered } else { Rank::Notable }, remark))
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
    let gets_copy = |segment: &quoin_cluster::Segment| {
        segment.automatic_change().is_some() || segment.copies() < segment.next_voters().count()
    };
    let outlook: Remark = if volume.segments.iter().any(gets_copy) {
        "a new copy is being filled".into()
    } else if !there.is_empty() {
        format!("the outdated copy on {} has to catch up", names(view, &there)).into()
    } else if !away.is_empty() {
        format!(
            "the outdated copy on {} catches up when its node is back, or is rebuilt elsewhere after `replace_after` if a machine can take it",
            names(view, &away)
        ).into()
    } else if let Some(node) = blame::expected_nodes(view, volume).first() {
        format!("a new copy is made when {} is back, or another machine can take it", view.node_name(*node))
            .into()
    } else if volume.shrunk_segments().next().is_some() {
        "a new copy is made as soon as a machine can take it".into()
    } else {
        Remark::suggest("", &format!("quoin volume set-copies {name} {wanted}"), " adds the missing ones")
    };
    Some((
        Rank::Endangered,
        outlook.prefixed(&format!("volume {name}: it has {fewest} of {wanted} copies; ")),
    ))
}

/// Where replicas are lost: `node-2, node-3 unreachable`, or `on node-4` if the node is online and only its replica is
/// lost.
fn reasons(view: &View<'_>, nodes: &BTreeSet<NodeId>) -> String {
    let mut shut_out = BTreeSet::new();
    let mut silent = BTreeSet::new();
    let mut there = BTreeSet::new();
    for id in nodes {
        match view.state.nodes().get(id).and_then(|node| view.node_shut_out(node)) {
            Some(_) => shut_out.insert(*id),
            None if view.presence(*id) == Presence::Unreachable => silent.insert(*id),
            None => there.insert(*id),
        };
    }
    let groups = [("", shut_out, " shut out"), ("", silent, " unreachable"), ("on ", there, "")];
    let named = groups.iter().filter(|(_, nodes, _)| !nodes.is_empty());
    let parts: Vec<String> =
        named.map(|(before, nodes, after)| format!("{before}{}{after}", names(view, nodes))).collect();
    parts.join("; ")
}

fn unavailable(volume: &v1::Volume) -> Option<Problem> {
    let attachment = volume.attachment.as_ref()?;
    // A steward has no clients that could wait.
    if attachment.available || attachment.steward || attachment.silent {
        return None;
    }
    let detail = if attachment.detail.is_empty() { "no reason given" } else { &attachment.detail };
    Some((Rank::Stalled, format!("volume {} is not available: {detail}", volume.name).into()))
}

/// H4: the last resort for a fault that nothing else has found.
fn hanging(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let waiting =
        view.live.current_report(volume).filter(|report| report.available && view.hangs(report))?.waiting;
    let text = format!("volume {}: a request has been waiting for {}; ", volume.name, in_words(waiting));
    Some((
        Rank::Stalled,
        Remark::suggest(&text, &format!("quoin volume why-slow {}", volume.name), " says what for"),
    ))
}

/// H3: a detached volume may be opened at any gateway.
fn cut_off(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let nodes = blame::cut_off_nodes(view, volume);
    (volume.attachment.is_none() && !nodes.is_empty()).then(|| {
        let text = format!(
            "volume {}: not every gateway can reach its copies on {}",
            volume.name,
            names(view, &nodes)
        );
        (Rank::Endangered, text.into())
    })
}

fn lossy(volume: &Volume) -> Option<Problem> {
    let attachment = volume.attachment.as_ref().filter(|attachment| attachment.lossy)?;
    let text = format!(
        "volume {}: writes that were never flushed may be missing after a power failure before epoch {}",
        volume.name, attachment.epoch
    );
    Some((Rank::Notable, text.into()))
}

fn creating(view: &View<'_>, volume: &Volume) -> Option<Problem> {
    let (count, nodes) = awaited(volume);
    if count == 0 {
        return None;
    }
    let rank = if volume.stage() == VolumeStage::Ready { Rank::Notable } else { Rank::Endangered };
    Some((
        rank,
        format!("volume {}: waiting for {} to create {}", volume.name, names(view, &nodes), copies(count))
            .into(),
    ))
}
