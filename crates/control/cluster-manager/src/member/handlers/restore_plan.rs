//! The new volume for a backup that a mover has described: its settings, its key, and whether there is room for its data.
//! A restore and its dry run both decide here.

use super::clones::with_defaults;
use super::encryption::first_unwrappable;
use super::volumes::plan_creation;
use super::{Context, Refused};
use crate::recorded;
use crate::view::excluded;
use quoin_api::v1;
use quoin_cluster::commands::{CreateVolume, RestoreVolume};
use quoin_cluster::restores::UnclaimedPin;
use quoin_cluster::{HasSettings, RefusalKind, State, Volume, VolumeSettings, rules};
use quoin_types::{NodeId, WrappedKey};
use std::collections::BTreeMap;

/// The command that creates the volume. `None` until enough is known.
pub(super) fn plan(
    request: &v1::RestoreVolumeRequest,
    wanted: &v1::CreateVolumeRequest,
    pin: &UnclaimedPin,
    cx: &mut Context<'_>,
) -> Result<Option<RestoreVolume>, Refused> {
    let found = &pin.found;
    let keys = wrappings(cx.state, pin);
    let gets_new_key = !wanted.encrypt.is_empty() || !wanted.wrapped_key.is_empty();
    let wrapped_key = match keys.as_slice() {
        [] => None,
        // The gateway that makes the new key must have both.
        [only] if gets_new_key => Some(only.clone()),
        // Stewards need no key, so only the first client would find out.
        keys => match first_unwrappable(keys, &wanted.name, cx)? {
            None => return Ok(None),
            key => key,
        },
    };
    let source_key = wrapped_key.clone().filter(|key| Some(key) != found.wrapped_key.as_ref());
    let settings = if request.data_only { VolumeSettings::default() } else { recorded::settings_of(found) };
    let from = Volume { settings: VolumeSettings { wrapped_key, ..settings }, ..Volume::default() };
    let wanted = with_recorded(wanted, &from, found.size_bytes);
    let Some(create) = plan_creation(&wanted, Some(&from), cx)? else { return Ok(None) };
    // The placement may be the backup's, which nobody can tell once the command is refused.
    let explain = |refusal| excluded::explain(&cx.view(), refusal, &create.settings.placement);
    let placed = create.check(cx.state).map_err(explain)?;
    let restore = RestoreVolume { create, job: pin.job, source_key };
    restore.check_backup(cx.state)?;
    let is_filled = gets_new_key || !wanted.labels.contains_key(rules::TEMPORARY_LABEL);
    if is_filled && !request.despite_space {
        check_room(&restore.create, &placed, found.data_bytes, cx.live.fitting(cx.state))?;
    }
    Ok(Some(restore))
}

/// What a dry run is told.
pub(super) fn describe(restore: &RestoreVolume, pin: &UnclaimedPin, cx: &Context<'_>) -> v1::RestorePlan {
    let CreateVolume { size_bytes, settings, candidates, .. } = &restore.create;
    let key =
        settings.wrapped_key.as_ref().or(restore.source_key.as_ref()).or(pin.found.wrapped_key.as_ref());
    let in_pool =
        candidates.iter().filter(|one| !settings.placement.excludes_pool_of(&cx.state.nodes()[&one.node]));
    v1::RestorePlan {
        size_bytes: *size_bytes,
        replicas: settings.replicas,
        key: key.map(|key| key.name().to_string()).unwrap_or_default(),
        space_bytes: pin.found.data_bytes.saturating_mul(settings.replicas.into()),
        pool: settings.placement.pool().to_owned(),
        free_bytes: in_pool.filter_map(|one| room_bytes(one.node, cx)).fold(0, u64::saturating_add),
    }
}

/// The forms of a backup's data key, the newest first. Its volume may have been rewrapped since its last backup.
fn wrappings(state: &State, UnclaimedPin { task, found, .. }: &UnclaimedPin) -> Vec<WrappedKey> {
    let Some(last) = &found.wrapped_key else { return Vec::new() };
    let is_local = state.cluster_id() == Some(task.backup.cluster_id);
    let original = state.volumes().get(&task.backup.volume_id).filter(|_| is_local);
    let current = original.and_then(|volume| volume.settings.wrapped_key.as_ref());
    let current = current.filter(|key| key.id() == last.id());
    let stored = std::iter::once(last).chain(&found.other_keys);
    let others = stored.filter(|key| current.is_none_or(|current| !current.has_same_wrapper(key)));
    current.into_iter().chain(others).cloned().collect()
}

/// What a request leaves open is as in the volume that was backed up.
fn with_recorded(
    wanted: &v1::CreateVolumeRequest,
    from: &Volume,
    size_bytes: u64,
) -> v1::CreateVolumeRequest {
    let recorded = v1::CreateVolumeRequest::from_settings(&from.settings);
    let mut merged = with_defaults(wanted, from, size_bytes);
    if merged.min_replicas == 0 && merged.replicas == recorded.replicas {
        merged.min_replicas = recorded.min_replicas;
    }
    merged.placement = merged.placement.or(recorded.placement);
    merged.limits = merged.limits.or(recorded.limits);
    // With the original's labels, a drill's volume would count as one of its policies, and hold up their groups.
    if !merged.labels.contains_key(rules::TEMPORARY_LABEL) {
        merged.labels = recorded.labels.into_iter().chain(merged.labels).collect();
        // Nor could a drill open a shared volume, which is guarded.
        merged.shared |= recorded.shared;
    }
    merged
}

fn room_bytes(node: NodeId, cx: &Context<'_>) -> Option<u64> {
    Some(
        cx.live
            .node_report(cx.state.nodes().get(&node)?)?
            .free_bytes()
            .saturating_add(cx.live.bin_bytes(node)),
    )
}

/// A fill that finds no room stops, and takes it from the writes of other volumes. It is not known in which segments the
/// data lies, so this only refuses what cannot fit in any case.
fn check_room(
    create: &CreateVolume,
    placed: &[Vec<NodeId>],
    data_bytes: u64,
    mut fitting: impl FnMut(NodeId, u64) -> Option<u64>,
) -> Result<(), Refused> {
    let mut shares = BTreeMap::<NodeId, u64>::new();
    for node in placed.iter().flatten() {
        let share = shares.entry(*node).or_default();
        *share = data_bytes.min(*share + create.segment_bytes);
    }
    let usable: u64 = shares.into_iter().map(|(node, share)| fitting(node, share).unwrap_or(share)).sum();
    let copies = placed.iter().map(Vec::len).min().unwrap_or(0);
    let needed = data_bytes.saturating_mul(copies as u64);
    if needed <= usable {
        return Ok(());
    }
    let message = format!(
        "the copies of volume `{}` need {} MiB for the backup's data, but their storage nodes only have room for {} MiB",
        create.name,
        needed.div_ceil(1 << 20),
        usable >> 20
    );
    let hint = "add or free some space, or ask for fewer copies; `quoin backup restore --ignore-space` begins anyway";
    Err(Refused::new(RefusalKind::Exhausted, "no_room", message, hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_node_only_makes_up_for_a_small_one_if_the_data_may_lie_in_its_segments() {
        let create = CreateVolume { segment_bytes: 100, ..CreateVolume::default() };
        let fits = |placed: [[u64; 2]; 2], data_bytes| {
            let placed = placed.map(|nodes| nodes.map(NodeId).to_vec());
            check_room(&create, &placed, data_bytes, |node, bytes| {
                Some(bytes.min(if node.0 == 1 { 50 } else { 1000 }))
            })
            .is_ok()
        };
        assert!(fits([[1, 2], [1, 2]], 50) && !fits([[1, 2], [1, 2]], 51));
        assert!(fits([[1, 2], [2, 3]], 150) && !fits([[1, 2], [2, 3]], 151));
    }
}
