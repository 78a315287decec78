//! Which pool a volume gets, and whether it can move to another placement.

use super::lookup::referred_to;
use super::{Context, Refused};
use crate::problems;
use crate::view::{View, excluded, pools};
use quoin_api::pools::{DEFAULT, LABEL, check_name};
use quoin_api::v1;
use quoin_cluster::planner::away::is_expected;
use quoin_cluster::planner::capacity::shared_out;
use quoin_cluster::space::Need;
use quoin_cluster::{Labels, Node, Placement, State, Volume, rules};
use quoin_types::NodeId;
use quoin_types::units::size::Size;
use std::collections::BTreeMap;

/// Nobody chooses a pool for the clone of a mounted snapshot or a backup's drill, and the default one may have no disks.
pub(super) fn for_temporary<'a>(state: &'a State, from: &'a Volume) -> &'a str {
    let known = state.pools();
    let preferred = [from.settings.placement.pool(), DEFAULT].into_iter().find(|pool| known.contains(pool));
    preferred.or(known.first().copied()).unwrap_or(DEFAULT)
}

/// The labels that a volume asks for after this request. `None` if there is nothing to do.
pub(super) fn new_labels(
    request: &v1::ModifyVolumeRequest,
    cx: &Context<'_>,
) -> Result<Option<Labels>, Refused> {
    let volume = referred_to(cx.state, request.volume.as_ref())?;
    let former = &volume.settings.placement;
    let on = request.on.as_ref().map_or(&former.on, |on| &on.labels);
    let pool = request.pool.as_ref().or(on.get(LABEL)).map_or(former.pool(), String::as_str);
    rules::check_on(on)?;
    check_name(pool).map_err(|why| Refused::invalid(&why))?;
    let mut wanted = Placement { on: on.clone(), ..*former };
    wanted.set_pool(pool);

    let is_in_place =
        cx.state.outline(volume).nodes.iter().all(|node| wanted.allows(&cx.state.nodes()[node]));
    if wanted == *former && (is_in_place || volume.relocating) {
        return Ok(None);
    }
    if !is_in_place {
        excluded::check_pool(&cx.view(), &wanted)?;
        check_room(&cx.view(), volume, &wanted)?;
    }
    Ok(Some(wanted.on))
}

/// What a volume's copies take on a node.
fn held_bytes(view: &View<'_>, volume: &Volume, node: NodeId) -> u64 {
    let copies = view.state.replicas_of(volume.id, node).count() as u64;
    view.live.mean_copy_bytes(view.state, volume.id, node).unwrap_or(0).saturating_mul(copies)
}

/// What other volumes may still bring to the nodes that this one wants.
fn arriving_bytes(view: &View<'_>, volume: &Volume, wanted: &Placement) -> u64 {
    let state = view.state;
    let targets = Vec::from_iter(state.nodes().values().filter(|node| wanted.allows(node)));
    let mut bytes = 0_u64;
    for other in state.relocating_volumes().filter(|other| other.id != volume.id) {
        let placement = &other.settings.placement;
        if targets.iter().any(|node| placement.allows(node)) {
            let leaving =
                state.outline(other).nodes.iter().filter(|id| !placement.allows(&state.nodes()[id]));
            bytes = leaving.map(|node| held_bytes(view, other, *node)).fold(bytes, u64::saturating_add);
        }
    }
    bytes
}

/// Refuses a move that could not be finished. A machine that is away counts, because the move waits for it.
fn check_room(view: &View<'_>, volume: &Volume, wanted: &Placement) -> Result<(), Refused> {
    let View { state, live, .. } = *view;
    let room_bytes = |node: &Node| match live.node_report(node) {
        _ if !is_expected(state, node) => 0,
        Some(report) => report.space().room_bytes(Need::Move).saturating_add(live.bin_bytes(node.id)),
        None => node.capacity_bytes,
    };
    let holders = &state.outline(volume).nodes;
    let mut machines = BTreeMap::<&str, u64>::new();
    for node in state.nodes().values() {
        if wanted.allows(node) && (is_expected(state, node) || holders.contains(&node.id)) {
            let bytes = machines.entry(node.machine()).or_default();
            *bytes = bytes.saturating_add(room_bytes(node)).saturating_add(held_bytes(view, volume, node.id));
        }
    }
    let copies = volume.settings.replicas as usize;
    let needed = holders.iter().map(|node| held_bytes(view, volume, *node)).fold(0, u64::saturating_add)
        / copies as u64;
    let promised = arriving_bytes(view, volume, wanted) / copies as u64;
    let room = shared_out(machines.values().copied().collect(), copies).saturating_sub(promised);
    let (code, lack) = if machines.len() < copies {
        ("too_few_nodes", format!("each needs a machine of its own, and it can use {}", machines.len()))
    } else if room < needed {
        let beside = if promised > 0 { " beside the volumes that are moving there" } else { "" };
        ("no_room", format!("each takes {}, and there is room for {}{beside}", Size(needed), Size(room)))
    } else {
        return Ok(());
    };
    let message = format!(
        "volume `{}` has {}: {lack}{}{}",
        volume.name,
        problems::copies(copies),
        pools::within(state, wanted.pool()),
        excluded::listed(view, wanted, |node| excluded::why_not_moved(view, node, wanted))
    );
    let hint = match wanted.on.keys().all(|key| key == LABEL) {
        true => pools::choice(state),
        false if wanted.zones().is_some() => excluded::choice_of_zones(view, wanted),
        false => {
            "label more nodes with `quoin node label`, or ask for other labels with `--on` or `--anywhere`"
                .to_owned()
        }
    };
    Err(Refused::precondition(code, message, &hint))
}
