//! A gateway's calls to the cluster managers, and their answers and views.

use super::keys::KeyWork;
use super::shards::RunningShard;
use crate::world::World;
use crate::world::manager::{is_refused, reply};
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_gateway::shards::Shard;
use quoin_types::VolumeId;

impl World {
    /// Ends an attachment in an orderly way.
    pub(in crate::world) fn release_volume(&mut self, index: usize, volume: VolumeId) {
        let request = self.gateway_event(index, |running, now| {
            let RunningShard { core, control, .. } = running.home_mut(volume);
            let report = core.report(volume);
            control.release(core, volume, now).map(|request| (request, report))
        });
        if let Some((request, report)) = request.flatten() {
            if let Some(report) = report.filter(|_| request.clean) {
                report.replicas.iter().for_each(|copy| self.observer.calls_clean(copy.replica, report.epoch));
            }
            // The process may end at once, and its calls would end with it.
            self.operate(Request::Detach(request));
        }
    }

    /// Handles the managers' answer to a request. `None`: the call was abandoned.
    pub(in crate::world) fn gateway_is_answered(
        &mut self,
        index: usize,
        request: &Request,
        answer: Option<Box<Answer>>,
    ) {
        match request {
            Request::Attach(request) => self.on_attach_answer(index, request, answer),
            Request::Locate(request) => self.on_locate_answer(index, request, answer.map(|answer| *answer)),
            Request::AnnounceLogin(request) => {
                self.on_announced(index, *request, is_refused(answer.as_deref()));
            }
            Request::SetReservations(request) => {
                self.reservations_answered(index, request, answer.as_deref());
            }
            Request::GatewayHeartbeat(_) => {
                let is_half_upgraded = self.setup.is_half_upgraded;
                if let (Some(running), Some(Reply::GatewayHeartbeat(reply))) =
                    (self.running_gateway(index), reply(answer))
                {
                    running.first().control.on_heartbeat_reply(&reply);
                    let format = if is_half_upgraded { 0 } else { reply.disk_format };
                    running.shards.iter_mut().for_each(|shard| shard.core.set_disk_format(format));
                    for order in running.first().control.take_key_orders(&reply) {
                        self.fetch_keys(index, KeyWork::Order(order));
                    }
                    self.probe_nodes(index, reply.probe);
                    self.report_if_urgent(index, Shard::FIRST);
                }
            }
            _ => {}
        }
    }

    pub(in crate::world) fn gateway_sees(&mut self, index: usize, view: &v1::GatewayView) {
        let Some(running) = self.running_gateway(index) else { return };
        running.router.on_view(view.clone());
        running.router.shards().for_each(|shard| self.show_view(index, shard));
        self.wake_queued(index);
    }

    pub(super) fn show_view(&mut self, index: usize, shard: Shard) {
        let Some(view) = self.running_gateway(index).map(|one| one.router.view_for(shard)) else {
            return;
        };
        self.tell_shard(index, shard, move |world| world.shard_sees(index, shard, &view));
    }

    fn shard_sees(&mut self, index: usize, Shard(shard): Shard, view: &v1::GatewayView) {
        self.note_coming_generations(index, view);
        let leaving = self.gateway_event(index, |running, now| {
            let RunningShard { core, control, .. } = &mut running.shards[shard];
            control.on_view(core, view, now)
        });
        self.report_if_urgent(index, Shard(shard));
        self.note_all_generations(index);
        for volume in leaving.unwrap_or_default() {
            self.running_gateway(index).into_iter().for_each(|running| running.create_target(volume));
            self.target_event(index, volume, |served, now| served.target.hand_over(now));
        }
    }

    fn report_if_urgent(&mut self, index: usize, shard: Shard) {
        let shard = self.running_gateway(index).map(|running| &mut running.shards[shard.0]);
        if let Some(shard) = shard.filter(|shard| shard.control.has_urgent_news()) {
            shard.awaits_news = true;
            self.gateway_may_have_news(index);
        }
    }

    pub(super) fn note_all_generations(&mut self, index: usize) {
        let process = &mut self.gateways[index];
        let exports: Vec<_> = process.exports().collect();
        let Some(running) = &mut process.running else { return };
        for export in exports {
            running.note_generations(export.id, self.now);
        }
    }
}
