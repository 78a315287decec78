//! How much more each pool can hold, and when it will be full.

use super::{View, pools};
use crate::remark::Remark;
use quoin_api::usage::FULL_WARNING;
use quoin_api::v1;
use quoin_cluster::planner::{capacity, placement};
use quoin_cluster::{Placement, rules};
use quoin_diagnosis::space::time_left;
use quoin_types::units::size::Size;
use std::time::Duration;

const DAY_MS: u128 = 24 * 3_600_000;

impl View<'_> {
    /// All pools, with the space of these storage nodes.
    pub fn pools(&self, nodes: &[v1::Node]) -> Vec<v1::Pool> {
        let candidates = self.candidates();
        let usual_copies = if self.state.is_pair_with_witness() { 2 } else { rules::REPLICAS_DEFAULT };
        let mut all = pools::all(self.state, nodes);
        for pool in &mut all {
            pool.copies = usual_copies.min(pool.nodes);
            pool.growth_bytes_per_day = self.live.growth_of(&pool.name);
            let mut wanted = Placement::default();
            wanted.set_pool(&pool.name);
            let loads = placement::loads(self.state, &candidates.online, &wanted);
            // While disks are away, volumes grow on the others.
            let copies = loads.len().min(pool.copies as usize);
            if candidates.unknown > 0 || copies == 0 {
                continue;
            }
            let room_bytes = capacity::largest_volume(&loads, copies);
            (pool.room_bytes, pool.copies) = (Some(room_bytes), copies as u32);
            let growth = pool.growth_bytes_per_day.and_then(|bytes| u128::try_from(bytes).ok());
            let time =
                (u128::from(room_bytes) * u128::from(pool.copies) * DAY_MS).checked_div(growth.unwrap_or(0));
            pool.full_in_ms = time.map(|ms| ms.try_into().unwrap_or(u64::MAX));
        }
        all
    }

    /// The pools that will be full within a week. A disk that is full already is a problem of its own.
    pub(crate) fn filling_pools(&self) -> Vec<Remark> {
        let remark = |pool: v1::Pool| {
            let left = Duration::from_millis(pool.full_in_ms.filter(|ms| *ms > 0)?);
            let fact = format!(
                "the disks{} will be full in {}, if they go on filling by {} a day",
                pools::within(self.state, &pool.name),
                time_left(left),
                Size(pool.growth_bytes_per_day?.unsigned_abs())
            );
            let advice =
                Remark::suggest("add disks, or delete data; ", "quoin df", " shows what takes the space");
            (left < FULL_WARNING).then(|| advice.as_advice_for(fact))
        };
        self.pools(&[]).into_iter().filter_map(remark).collect()
    }
}
