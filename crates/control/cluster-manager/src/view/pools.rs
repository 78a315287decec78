//! The pools, and the volumes that are moving to a new placement, in words and figures.

use super::{View, drain, excluded};
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::{Node, State, Volume};
use std::collections::BTreeSet;

/// All pools that have storage nodes. The space in use is that of the `reported` ones.
pub(crate) fn all(state: &State, reported: &[v1::Node]) -> Vec<v1::Pool> {
    let provisioned = state.provisioned_copies();
    let pool = |name: &str| {
        let nodes = || state.nodes().values().filter(|node| node.pool() == name);
        let space = v1::ClusterSpace::of(reported.iter().filter(|node| node.pool() == name));
        v1::Pool {
            name: name.to_owned(),
            nodes: nodes().count() as u32,
            machines: nodes().map(Node::machine).collect::<BTreeSet<_>>().len() as u32,
            capacity_bytes: nodes().map(|node| node.capacity_bytes).fold(0, u64::saturating_add),
            provisioned_bytes: provisioned
                .get(name)
                .map_or(0, |bytes| (*bytes).try_into().unwrap_or(u64::MAX)),
            used_bytes: space.used_bytes,
            free_bytes: space.free_bytes,
            ..v1::Pool::default()
        }
    };
    state.pools().into_iter().map(pool).collect()
}

/// The hint for a volume that a pool cannot take.
pub(crate) fn choice(state: &State) -> String {
    let names = Vec::from_iter(state.pools().into_iter().map(str::to_owned));
    format!(
        "choose one of the pools with `--pool` ({}), or add disks with `quoin disk add --pool`",
        excluded::first_few(&names)
    )
}

/// ` in pool NAME`, or nothing in a cluster without pools.
pub(crate) fn within(state: &State, pool: &str) -> String {
    if state.has_pools() { format!(" in pool {pool}") } else { String::new() }
}

impl View<'_> {
    /// How far a volume has come on the way to its new placement.
    pub(super) fn relocation(&self, volume: &Volume) -> Option<v1::Relocation> {
        volume.relocating.then(|| v1::Relocation {
            copies: self.state.misplaced(volume).count() as u32,
            obstacle: self.why_not_relocated(volume).unwrap_or_default(),
        })
    }

    fn why_not_relocated(&self, volume: &Volume) -> Option<String> {
        let plan = self.duties.repair.plan.as_ref()?;
        if plan.outage.is_some() {
            return Some(drain::IN_OUTAGE.to_owned());
        }
        let obstacle = *plan.blocked_relocations.get(&volume.id)?;
        Some(drain::in_words(self, obstacle, &volume.settings.placement, None, "its copies"))
    }

    /// The storage nodes and volumes that are not where their settings want them.
    pub(crate) fn pool_problems(&self) -> Vec<Remark> {
        let of_node = |node: &Node| {
            let (name, wanted) = (&node.name, node.refused_pool()?);
            let fact = format!(
                "storage node {name} is configured for pool {wanted}, but stays in pool {} because it had copies; run ",
                node.pool()
            );
            Some(Remark::suggest(
                &fact,
                &format!("quoin node drain {name}"),
                ", then restart and uncordon it",
            ))
        };
        let of_volume = |volume: &Volume| {
            let (name, place) = (&volume.name, within(self.state, volume.settings.placement.pool()));
            Remark::from(match self.why_not_relocated(volume) {
                Some(why) => format!("volume {name} cannot move to its new place{place} now: {why}"),
                None => format!("volume {name} is moving to its new place{place}"),
            })
        };
        let nodes = self.state.nodes().values().filter_map(of_node);
        nodes.chain(self.state.relocating_volumes().map(of_volume)).collect()
    }
}
