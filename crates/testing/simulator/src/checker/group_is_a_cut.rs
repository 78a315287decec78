//! N8: the snapshots of a group are one cut. If any of them has a write, each has every write to its own volume that was
//! answered before that one was requested. `snapshot_is_a_cut.rs` checks the same within one volume.

use super::Observer;
use super::replicas_converge::Shown;
use super::snapshot_is_a_cut::Writes;
use quoin_cluster::Volume;
use quoin_types::mark;
use std::collections::BTreeMap;

/// Checks all groups, from what the snapshots of each volume show.
pub(super) fn check(observer: &Observer, volumes: &[(Volume, Shown)]) -> Result<(), String> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (volume, shown) in volumes {
        for snapshot in &volume.snapshots {
            if let (Some(group), Some(shown)) = (snapshot.group, shown.get(&snapshot.id)) {
                if group.attempts > 1 {
                    mark!("group.kept_after_retry");
                }
                groups.entry(group.id).or_default().push((volume.id, snapshot.id, shown));
            }
        }
    }
    for (group, members) in groups {
        // The first round finds the time before which any member has all writes, and the second demands that of each.
        let mut has_all_before = 0;
        for (volume, snapshot, shown) in members.iter().chain(&members) {
            let seen = &observer.volumes[volume];
            has_all_before = Writes::of(&seen.history)
                .check_since(*snapshot, shown, &seen.windows, has_all_before)
                .map_err(|problem| format!("group {group} is not a cut: in volume {volume}, {problem}"))?;
        }
    }
    Ok(())
}
