//! Decides whether gateways may write what needs the newest format of disks (rule E8). A disk gets that format with the first
//! such write, so a cluster keeps its way back to the last release for as long as possible.

use super::Duty;
use crate::versions;
use crate::view::View;
use quoin_cluster::{Command, Format};

#[derive(Debug, Default)]
pub(crate) struct DiskFormat {
    is_allowed: bool,
    /// Whether this leader has seen the cluster without volumes. It then knows everybody who uses one.
    has_seen_it_empty: bool,
}

impl Duty for DiskFormat {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        self.has_seen_it_empty |= state.volumes().is_empty();
        // Gateways and movers are not in the state, so a new leader gives them time to report.
        let are_all_upgraded = || {
            state.format() >= Format::V9
                && (self.has_seen_it_empty || !live.is_leader_new())
                && state.nodes().values().all(|node| versions::knows_newest_disks(&node.version))
                && live.gateways().values().all(|gateway| versions::knows_newest_disks(&gateway.version))
                // Marking backups came with the same release as the format.
                && live.online_movers().all(|(_, mover)| mover.can_mark)
        };
        self.is_allowed = versions::has_newest_disks(live) || are_all_upgraded();
        Vec::new()
    }
}

impl DiskFormat {
    /// For a gateway's heartbeat: the format that its writes may need, or 0 for the one that all disks have.
    pub(crate) fn allowed(&self) -> u32 {
        if self.is_allowed { versions::NEWEST_DISK_FORMAT } else { 0 }
    }
}
