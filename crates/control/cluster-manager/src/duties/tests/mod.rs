//! Single duties on made-up reports. `quoin_fleet` tests all of them together.

mod damage;
mod health;
mod policies;
mod repair;
mod steps;
mod temporary;

use super::Duties;
use crate::live::{InUse, Live, NodeReport, Presence};
use quoin_cluster::ClusterTime;
use quoin_types::{GatewayId, Moment, NodeId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A moment, in seconds.
fn at(seconds: u32) -> Moment {
    Moment::ZERO + SECOND * seconds
}

/// Advances the clock to this second, without a pause.
fn advance(live: &mut Live, second: u32) -> &mut Live {
    (0..=second).for_each(|second| live.advance(at(second)));
    live
}
