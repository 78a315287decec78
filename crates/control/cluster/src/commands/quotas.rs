//! Limits on the sizes of volumes.

use super::Outcome;
use crate::codec::codec;
use crate::{Refusal, State, Volume, rules};
use quoin_api::v1;
use quoin_types::units::size::Size;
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
    /// In percent of the size of all disks; `None` for any amount.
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
    replicas: u32,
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
    let Some(percent) = state.overcommit_percent else { return Ok(()) };
    if u128::from(after - before) * u128::from(replicas) > state.uncommitted(percent) {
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
    pub fn allowance(&self, name: &str, replicas: u32) -> u64 {
        let quotas = self.quotas.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        let left = quotas.map(|(prefix, limit)| limit.saturating_sub(self.provisioned(prefix)));
        let of_all =
            self.overcommit_percent.map(|percent| self.uncommitted(percent) / u128::from(replicas.max(1)));
        left.chain(of_all.and_then(|bytes| bytes.try_into().ok())).min().unwrap_or(u64::MAX)
    }

    /// How much more all copies may take.
    fn uncommitted(&self, percent: u32) -> u128 {
        let disks: u128 = self.nodes.values().map(|node| u128::from(node.capacity_bytes)).sum();
        (disks * u128::from(percent) / 100).saturating_sub(self.provisioned_copies())
    }

    /// The sizes of all volumes whose names begin with `prefix`, together.
    pub fn provisioned(&self, prefix: &str) -> u64 {
        let names = self.index.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let ids = names.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, id)| id);
        ids.filter_map(|id| self.volumes.get(id)).map(size).sum()
    }

    /// What all volumes take at most, with all their copies.
    pub fn provisioned_copies(&self) -> u128 {
        let living = self.volumes.values().filter(|volume| !volume.deleting);
        living.map(|volume| u128::from(size(volume)) * u128::from(volume.settings.replicas)).sum()
    }
}
