//! A connection to a shared volume is served only in a turn that has become available (rule T1), and not if the client
//! had hung up by then (T5) or its run had ended (T6). Being served shows in answers, and in the writes that are sent.
//!
//! A turn is yielded only when all its writes are durable (T2, T4). No other gateway's fence ends it (T7).

use super::{Observer, Run, Sent};
use crate::queue::Nanos;
use crate::world::{ConnId, World};
use quoin_cluster::Volume;
use quoin_gateway::core::Yielded;
use quoin_types::collections::HashMap;
use quoin_types::{GatewayId, Generation, VolumeId, mark};
use std::collections::{BTreeMap, BTreeSet};

/// What the observer knows about one shared volume. It works out the runs by itself.
#[derive(Default)]
pub(crate) struct Turns {
    /// The epoch that each connection was told.
    pub(crate) told: HashMap<ConnId, u64>,
    /// The connection that each value was written to.
    pub(crate) written: HashMap<u64, ConnId>,
    /// The last turn that may serve each connection that has ended.
    ended: HashMap<ConnId, u64>,
    /// The epochs during which each gateway was being fenced.
    withdrawals: BTreeMap<GatewayId, BTreeSet<u64>>,
    /// The turns that have become available, with the earliest epochs that their connections may have been told.
    runs: BTreeMap<u64, u64>,
}

impl Turns {
    pub(super) fn volume_is(&mut self, volume: &Volume) {
        for gateway in volume.sharers().filter(|gateway| volume.access.is_fencing(gateway)) {
            self.withdrawals.entry(gateway.clone()).or_default().insert(volume.epoch.0);
        }
    }

    pub(crate) fn connection_ends(&mut self, conn: ConnId, last_turn: u64) {
        self.ended.entry(conn).or_insert(last_turn);
    }

    pub(crate) fn serves(&self, conn: ConnId, turn: u64) -> Result<(), String> {
        let why = match self.runs.get(&turn) {
            None => "which is not available yet",
            Some(since) if self.told[&conn] < *since => "after its run has ended",
            Some(_) if self.ended.get(&conn).is_some_and(|last| *last < turn) => "after its client has gone",
            Some(_) => return Ok(()),
        };
        Err(format!("connection {conn}: a request is served in turn {turn}, {why}"))
    }

    /// A value is sent to a storage node for the first time.
    pub(super) fn sends(&self, value: u64, turn: u64) -> Result<(), String> {
        self.written.get(&value).map_or(Ok(()), |conn| self.serves(*conn, turn))
    }
}

impl Observer {
    /// A gateway is about to serve in a turn.
    pub(crate) fn turn_is_ready(&mut self, id: VolumeId, gateway: &GatewayId, turn: u64) {
        let volume = self.of(id);
        let loss = volume.history.lossy().range(..=turn).next_back().copied();
        if loss == Some(turn) {
            mark!("turns.lossy");
        }
        let fence = volume.turns.withdrawals.get(gateway).and_then(|all| all.range(..turn).next_back());
        let since = loss.max(fence.map(|epoch| epoch + 1)).unwrap_or_default();
        volume.turns.runs.entry(turn).or_insert(since);
    }

    /// A gateway yields. `ran` lists the generations that it has used.
    pub(crate) fn yields(&mut self, yielded: Yielded, ran: &[(Nanos, Vec<Generation>)], now: Nanos) {
        let Yielded { volume, epoch, is_clean } = yielded;
        let run = Run { configurations: &self.configurations, ran };
        let is_durable = |sent: &Sent| {
            let is_everywhere = run.any_since(now, sent.segment, |members| {
                members
                    .iter()
                    .all(|(replica, role)| !role.votes() || self.positions.has(*replica, sent, true))
            });
            if is_clean { is_everywhere } else { self.positions.has_majority(sent, true, 0, run) }
        };
        let own = self.sent.values().filter(|sent| sent.segment.volume == volume && sent.epoch == epoch);
        // A gateway that was replaced long ago may have a configuration that is no longer kept.
        let mut known = own.filter(|sent| run.any_since(now, sent.segment, |_| true));
        let lacking = known.find(|sent| !is_durable(sent)).copied();
        if let Some(sent) = lacking {
            let place = if is_clean { "all copies, although it is called clean" } else { "a majority" };
            self.note(Err(format!("turn {epoch} is yielded, but {sent:?} is not durable on {place}")));
        }
    }
}

/// The managers' state has changed.
pub(crate) fn fences_spare_others(world: &World, before: &BTreeMap<VolumeId, Volume>) -> Result<(), String> {
    for former in before.values() {
        let (Some(turn), Some(volume)) = (former.serving(), world.managers.volume(former.id)) else {
            continue;
        };
        let is_withdrawn =
            |gateway: &GatewayId| volume.access.is_fencing(gateway) && former.access.admits(gateway);
        if !volume.sharers().any(is_withdrawn) || !volume.access.admits(&turn.gateway) {
            continue;
        }
        mark!("turns.fence_beside_turn");
        let mut running = world.gateways.iter().filter_map(|process| process.running.as_ref());
        let is_held = running.any(|one| {
            one.home(volume.id).core.attachment(volume.id).is_some_and(|own| own.epoch == turn.epoch)
        });
        if is_held && volume.serving().is_none() {
            return Err(format!("volume {}: turn {} is disturbed by another's fence", volume.id, turn.epoch));
        }
    }
    Ok(())
}
