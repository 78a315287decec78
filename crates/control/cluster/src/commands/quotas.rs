//! Limits on the sizes of volumes.

use super::Outcome;
use crate::codec::codec;
use crate::{Refusal, State, Volume, VolumeSettings, rules};
use quoin_api::v1;
use quoin_types::units::size::Size;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The most quotas that a cluster may have.
const QUOTAS_MAX: usize = 4096;

/// Limits the total size of the volumes with a name prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetQuota {
    /// The prefix; empty for all volumes.
    pub prefix: String,
    /// The most that they may have together; `None` for any size.
    pub bytes: Option<u64>,
}

codec!(SetQuota <=> v1::SetQuotaCommand { prefix, bytes });

impl SetQuota {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { ref prefix, bytes } = *self;
        if !prefix.is_empty() {
            rules::check_volume_name(prefix)?;
        }
        let is_new = !state.quotas.contains_key(prefix);
        match bytes {
            Some(_) if is_new && state.quotas.len() == QUOTAS_MAX => {
                let message = format!("there are already {QUOTAS_MAX} quotas");
                return Err(Refusal::Invalid(message, "remove those that are no longer needed"));
            }
            Some(bytes) => drop(state.quotas.insert(prefix.to_owned(), bytes)),
            None => drop(state.quotas.remove(prefix)),
        }
        state.roster_changed(None);
        Ok(Outcome::Done)
    }
}

/// Limits what all copies may take together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetOvercommit {
    /// In percent of the size of each pool's disks; `None` for any amount.
    pub percent: Option<u32>,
}

codec!(SetOvercommit <=> v1::SetOvercommitCommand { percent });

impl SetOvercommit {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        state.overcommit_percent = self.percent;
        state.roster_changed(None);
        Ok(Outcome::Done)
    }
}

/// Whether a volume may grow from `before` to `after` bytes.
pub(super) fn check(
    state: &State,
    name: &str,
    before: u64,
    after: u64,
    settings: &VolumeSettings,
) -> Result<(), Refusal> {
    if after <= before {
        return Ok(());
    }
    for (prefix, limit) in state.quotas.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str())) {
        let used = state.provisioned(prefix);
        if used.saturating_sub(before).saturating_add(after) > *limit {
            return Err(Refusal::OverQuota { prefix: prefix.clone(), limit: Size(*limit), used: Size(used) });
        }
    }
    check_overcommit(state, settings.placement.pool(), after - before, settings.replicas)
}

/// Whether a volume may come back from the bin under this name. It still counts there if its snapshots are kept.
pub(super) fn check_return(state: &State, volume: &Volume, name: &str) -> Result<(), Refusal> {
    match state.is_expendable(volume) {
        true => check(state, name, 0, size(volume), &volume.settings),
        false => check_rename(state, volume, name),
    }
}

/// Whether a volume may have another name. The quotas that cover both names do not notice.
pub(super) fn check_rename(state: &State, volume: &Volume, name: &str) -> Result<(), Refusal> {
    let is_added = |prefix: &str| name.starts_with(prefix) && !volume.name.starts_with(prefix);
    for (prefix, &limit) in state.quotas.iter().filter(|(prefix, _)| is_added(prefix)) {
        let used = state.provisioned(prefix);
        if used.saturating_add(size(volume)) > limit {
            return Err(Refusal::OverQuota { prefix: prefix.clone(), limit: Size(limit), used: Size(used) });
        }
    }
    Ok(())
}

/// Whether a volume may move to a pool.
pub(super) fn check_move(state: &State, volume: &Volume, pool: &str) -> Result<(), Refusal> {
    let bytes = if pool == volume.settings.placement.pool() { 0 } else { size(volume) };
    check_overcommit(state, pool, bytes, volume.settings.replicas)
}

fn check_overcommit(state: &State, pool: &str, bytes: u64, replicas: u32) -> Result<(), Refusal> {
    let Some(percent) = state.overcommit_percent else { return Ok(()) };
    if u128::from(bytes) * u128::from(replicas) > state.uncommitted(pool, percent) {
        return Err(Refusal::Overcommitted { percent });
    }
    Ok(())
}

/// The size that a volume has, or will have when it has grown.
fn size(volume: &Volume) -> u64 {
    volume.growing_to_bytes.unwrap_or(0).max(volume.size_bytes)
}

impl State {
    /// The largest size that the limits allow for a new volume.
    pub fn allowance(&self, name: &str, pool: &str, replicas: u32) -> u64 {
        let quotas = self.quotas.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        let left = quotas.map(|(prefix, limit)| limit.saturating_sub(self.provisioned(prefix)));
        let of_all = self
            .overcommit_percent
            .map(|percent| self.uncommitted(pool, percent) / u128::from(replicas.max(1)));
        left.chain(of_all.and_then(|bytes| bytes.try_into().ok())).min().unwrap_or(u64::MAX)
    }

    /// How much more the copies in a pool may take. An unknown pool counts as the whole cluster, as for older managers.
    fn uncommitted(&self, pool: &str, percent: u32) -> u128 {
        let is_known = self.has_pools() && self.pools().contains(pool);
        let counts = |other: &str| !is_known || other == pool;
        let nodes = self.nodes.values().filter(|node| counts(node.pool()));
        let disks: u128 = nodes.map(|node| u128::from(node.capacity_bytes)).sum();
        let provisioned = self.provisioned_copies().into_iter().filter(|(other, _)| counts(other));
        (disks * u128::from(percent) / 100).saturating_sub(provisioned.map(|(_, bytes)| bytes).sum())
    }

    /// The sizes of all volumes whose names begin with `prefix`, together.
    pub fn provisioned(&self, prefix: &str) -> u64 {
        let names = self.index.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let ids = names.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, id)| id);
        ids.filter_map(|id| self.volumes.get(id)).filter(|volume| self.is_wanted(volume)).map(size).sum()
    }

    /// What the volumes of each pool take at most, with all their copies.
    pub fn provisioned_copies(&self) -> BTreeMap<&str, u128> {
        let mut pools = BTreeMap::new();
        for volume in self.volumes.values().filter(|volume| self.is_wanted(volume)) {
            *pools.entry(volume.settings.placement.pool()).or_default() +=
                u128::from(size(volume)) * u128::from(volume.settings.replicas);
        }
        pools
    }
}
