//! Carries out what a core wants for shared volumes.

use super::nbd::NbdLink;
use super::shards::RunningShard;
use crate::world::network::CALLED;
use crate::world::{Process, World};
use quoin_cluster_manager::member::Request;
use quoin_gateway::core::Yielded;
use quoin_types::VolumeId;
use std::collections::BTreeSet;

impl World {
    pub(super) fn serve_turn(&mut self, index: usize, volume: VolumeId) {
        let conns = self.gateways[index].running.iter().flat_map(|running| running.nbd_sessions.keys());
        let gone: BTreeSet<_> = conns.copied().filter(|conn| self.has_hung_up(*conn, CALLED)).collect();
        let closed = self.gateway_event(index, |running, now| {
            let RunningShard { core, connections, .. } = running.home_mut(volume);
            connections.on_turn_ready(core, volume, |link: &NbdLink| gone.contains(&link.conn), now)
        });
        self.hang_up_later(index, &closed.unwrap_or_default());
    }

    pub(super) fn report_yield(&mut self, index: usize, yielded: Yielded) {
        let Some(running) = self.running_gateway(index) else { return };
        if let Some(request) = running.home(yielded.volume).control.detach_request(yielded) {
            self.call_manager(Process::Gateway(index), Request::Detach(request));
        }
    }

    pub(super) fn has_asked_for_turn(&mut self, index: usize, volume: VolumeId) {
        let Some(shard) = self.running_gateway(index).map(|running| running.router.home(volume)) else {
            return;
        };
        self.tell_shard(index, shard, move |world| {
            world.gateway_event(index, |running, _| running.shards[shard.0].core.on_asked_for_turn(volume));
        });
    }
}
