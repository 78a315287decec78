//! A gateway's heartbeats: each shard looks for news, and the first one collects the reports of all.

use super::shards::RunningShard;
use super::{Due, Running};
use crate::world::promises::FOR_EVER;
use crate::world::{Process, World};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_gateway::control::{Clients, Control};
use quoin_gateway::core::{Core, VolumeReport};
use quoin_gateway::shards::{REPORT_MAX, Shard};
use quoin_types::{Moment, VolumeId, mark};

/// One of the functions of [`Control`] that look at all volumes and their clients.
type Check<T> = fn(&mut Control, &Core, &[VolumeReport], &dyn Fn(VolumeId) -> Clients, Moment) -> T;

impl Running {
    fn look<T>(&mut self, shard: Shard, check: Check<T>, now: Moment) -> T {
        let Running { shards, targets, .. } = self;
        let peers = shards[shard.0].connections.nbd_peers();
        let clients = |volume: VolumeId| {
            let nbd = peers.get(&volume).into_iter().flatten().map(String::as_str);
            Clients::new(nbd, targets.get(&volume).map(|served| &served.target), now)
        };
        let RunningShard { core, control, .. } = &mut shards[shard.0];
        check(control, core, &core.reports(), &clients, now)
    }

    /// Returns the number of the timer for a shard's next check.
    fn plan_check(&mut self, shard: Shard) -> u64 {
        let (timer, shard) = (self.next_number(), &mut self.shards[shard.0]);
        (shard.heartbeat_timer, shard.awaits_news) = (timer, !shard.core.is_busy());
        timer
    }
}

impl World {
    /// Something has happened that the managers may have to learn at once.
    pub(super) fn gateway_may_have_news(&mut self, index: usize) {
        while let Some(running) = self.running_gateway(index)
            && let Some(shard) = running.shards.iter().position(|shard| shard.awaits_news)
        {
            let (timer, shard) = (running.next_number(), &mut running.shards[shard]);
            (shard.heartbeat_timer, shard.awaits_news) = (timer, false);
            self.arm_gateway_at(index, self.now, Due::Heartbeat(timer));
        }
    }

    /// Stops a gateway in order, until somebody starts it again.
    pub(in crate::world) fn stop_gateway(&mut self, index: usize) {
        let now = self.gateway_moment(index);
        let Some(running) = self.running_gateway(index) else { return };
        let of_shard: Check<Vec<VolumeId>> = |control, _, _, clients, _| control.volumes_in_use(clients);
        let shards = (0..running.shards.len()).map(Shard);
        let in_use: Vec<VolumeId> = shards.flat_map(|shard| running.look(shard, of_shard, now)).collect();
        let first = running.first();
        let goodbye = first.control.goodbye(&first.core, &in_use);
        let exports: Vec<_> = self.gateways[index].exports().collect();
        exports.into_iter().for_each(|export| self.release_volume(index, export.id));
        self.operate(Request::GatewayHeartbeat(goodbye));
        self.kill(Process::Gateway(index), FOR_EVER);
    }

    /// The check of one of the other shards.
    pub(super) fn pass_news_on(&mut self, index: usize, shard: Shard) {
        let now = self.gateway_moment(index);
        let Some(running) = self.running_gateway(index) else { return };
        let (has_news, timer) = (running.look(shard, Control::has_news, now), running.plan_check(shard));
        let RunningShard { core, control, .. } = &running.shards[shard.0];
        if let Some(next) = control.next_check(core) {
            self.arm_gateway(index, next, Due::Heartbeat(timer));
        }
        if has_news {
            self.hasten_heartbeat(index);
        }
    }

    fn hasten_heartbeat(&mut self, index: usize) {
        self.running_gateway(index)
            .into_iter()
            .for_each(|running| running.first().control.hasten_heartbeat());
        self.gateway_heartbeat(index);
    }

    pub(super) fn gateway_heartbeat(&mut self, index: usize) {
        let (now, probes) = (self.gateway_moment(index), self.setup.has_defects || self.setup.tests_promises);
        let Some(running) = self.running_gateway(index) else { return };
        let request = running.look(Shard::FIRST, Control::heartbeat, now);
        let request = request.map(|request| v1::GatewayHeartbeatRequest {
            probes,
            probed: std::mem::take(&mut running.probed),
            ..request
        });
        let (timer, first) = (running.plan_check(Shard::FIRST), running.first());
        let next = first.control.next_heartbeat(&first.core);
        self.arm_gateway(index, next, Due::Heartbeat(timer));
        if let Some(request) = request {
            self.complete_heartbeat(index, request, Shard(1), now);
        }
    }

    /// Adds the reports of this shard and the later ones, and sends the heartbeat unless that takes too long.
    fn complete_heartbeat(
        &mut self,
        index: usize,
        mut request: v1::GatewayHeartbeatRequest,
        shard: Shard,
        begun: Moment,
    ) {
        if self.gateway_moment(index).since(begun) > REPORT_MAX {
            mark!("shards.heartbeat_withheld");
            return self.hasten_heartbeat(index);
        }
        if self.running_gateway(index).is_some_and(|running| shard.0 == running.shards.len()) {
            return self.call_manager(Process::Gateway(index), Request::GatewayHeartbeat(request));
        }
        self.tell_shard(index, shard, move |world| {
            let now = world.gateway_moment(index);
            let Some(running) = world.running_gateway(index) else { return };
            let attachments = running.look(shard, Control::contribute, now);
            running.first().control.add_attachments(&mut request, attachments);
            world.complete_heartbeat(index, request, Shard(shard.0 + 1), begun);
        });
    }
}
