//! A gateway's calls to the cluster managers, and their answers and views.

use super::keys::KeyWork;
use super::{Attaching, Due, Running};
use crate::world::manager::{is_refused, reply};
use crate::world::network::ConnId;
use crate::world::{Process, World};
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_gateway::control::{AttachFor, Clients, OpenError, OpenErrorKind};
use quoin_gateway::convert;
use quoin_gateway::iscsi::locate::Event as LoginEvent;
use quoin_types::VolumeId;

impl World {
    /// Attaches the volume of a client, unless it is attached, and then continues with that client.
    pub(super) fn attach_for(&mut self, index: usize, conn: ConnId, client: AttachFor) {
        let Some(running) = self.running_gateway(index) else { return };
        if running.control.attach_request(&running.core, &client, &[]).is_none() {
            return self.continue_after_attach(index, conn, Ok(None));
        }
        self.queue_attach(index, Attaching { conn, client, ciphers: Vec::new() });
    }

    pub(super) fn queue_attach(&mut self, index: usize, attaching: Attaching) {
        let Some(running) = self.running_gateway(index) else { return };
        running.attach_queue.push_back(attaching);
        self.attach_next(index);
    }

    fn attach_next(&mut self, index: usize) {
        while let Some(running) = self.running_gateway(index).filter(|running| running.attaching.is_none())
            && let Some(attaching) = running.attach_queue.pop_front()
        {
            let Attaching { conn, ref client, ref ciphers } = attaching;
            if !running.nbd_sessions.contains_key(&conn) && !running.logins.contains_key(&conn) {
                continue;
            }
            let Some(request) = running.control.attach_request(&running.core, client, ciphers) else {
                self.continue_after_attach(index, conn, Ok(None));
                continue;
            };
            running.attaching = Some(attaching);
            let known = self.managers.volume(VolumeId(request.volume_id));
            let name = known.map_or(&request.volume, |volume| &volume.name).clone();
            self.before_attach(index, &name);
            let request = self.sometimes_by_force(request);
            self.call_manager(Process::Gateway(index), Request::Attach(request));
        }
    }

    /// Makes some requests take their volume by force, so that gateways that are alive and in use lose volumes too.
    fn sometimes_by_force(&mut self, request: v1::AttachRequest) -> v1::AttachRequest {
        if request.redirects && (self.healed || self.fault_random.permille(700)) {
            return request;
        }
        let take_over = self.fault_random.permille(700);
        v1::AttachRequest { take_over, redirects: false, take_over_epoch: None, ..request }
    }

    fn on_attach_answer(&mut self, index: usize, answer: Option<Box<Answer>>) {
        let reply = if let Some(Reply::Attach(reply)) = reply(answer) { Some(reply) } else { None };
        if let Some(keys) = reply.as_ref().and_then(convert::wrapped_keys)
            && let Some(attaching) = self.running_gateway(index).and_then(|one| one.attaching.take())
        {
            self.fetch_keys(index, KeyWork::Client(attaching, keys));
            return self.attach_next(index);
        }
        let result = self.gateway_event(index, |running, now| {
            let reply = reply.ok_or_else(|| OpenError::new(OpenErrorKind::Unavailable, "not attached"))?;
            let ciphers = running.attaching.as_ref().map_or(&[][..], |attaching| &attaching.ciphers);
            let volume = reply.volume.as_ref().map(|volume| VolumeId(volume.id));
            running.unchecked.extend(volume);
            running.control.on_attach_reply(&mut running.core, reply, ciphers, now)
        });
        self.note_all_generations(index);
        if let Some((Attaching { conn, .. }, result)) =
            self.running_gateway(index).and_then(|one| one.attaching.take()).zip(result)
        {
            self.continue_after_attach(index, conn, result);
        }
        self.attach_next(index);
    }

    pub(super) fn continue_after_attach(
        &mut self,
        index: usize,
        conn: ConnId,
        result: Result<Option<v1::Redirect>, OpenError>,
    ) {
        if self.running_gateway(index).is_some_and(|running| running.logins.contains_key(&conn)) {
            self.advance_login(index, conn, LoginEvent::Attached(result));
        } else {
            self.answer_open(index, conn, result.map(drop));
        }
    }

    /// Ends an attachment in an orderly way.
    pub(in crate::world) fn release_volume(&mut self, index: usize, volume: VolumeId) {
        let request = self.gateway_event(index, |one, now| one.control.release(&mut one.core, volume, now));
        if let Some(request) = request.flatten() {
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
            Request::Attach(_) => self.on_attach_answer(index, answer),
            Request::Locate(request) => self.on_locate_answer(index, request, answer.map(|answer| *answer)),
            Request::AnnounceLogin(request) => {
                self.on_announced(index, *request, is_refused(answer.as_deref()));
            }
            Request::SetReservations(request) => {
                self.reservations_answered(index, request, answer.as_deref());
            }
            Request::GatewayHeartbeat(_) => {
                if let (Some(running), Some(Reply::GatewayHeartbeat(reply))) =
                    (self.running_gateway(index), reply(answer))
                {
                    running.control.on_heartbeat_reply(&reply);
                    for order in running.control.take_key_orders(&reply) {
                        self.fetch_keys(index, KeyWork::Order(order));
                    }
                    self.probe_nodes(index, reply.probe);
                }
            }
            _ => {}
        }
    }

    pub(in crate::world) fn gateway_sees(&mut self, index: usize, view: &v1::GatewayView) {
        let leaving = self.gateway_event(index, |one, now| one.control.on_view(&mut one.core, view, now));
        if let Some(running) = self.running_gateway(index).filter(|one| one.control.has_urgent_news()) {
            running.awaits_news = true;
            self.gateway_may_have_news(index);
        }
        self.note_all_generations(index);
        for volume in leaving.unwrap_or_default() {
            self.running_gateway(index).into_iter().for_each(|running| running.create_target(volume));
            self.target_event(index, volume, |served, now| served.target.hand_over(now));
        }
    }

    fn note_all_generations(&mut self, index: usize) {
        let process = &mut self.gateways[index];
        let exports: Vec<_> = process.exports().collect();
        let Some(running) = &mut process.running else { return };
        for export in exports {
            running.note_generations(export.id, self.now);
        }
    }

    /// Something has happened that the managers may have to learn at once.
    pub(super) fn gateway_may_have_news(&mut self, index: usize) {
        let Some(running) = self.running_gateway(index).filter(|running| running.awaits_news) else { return };
        let timer = running.next_number();
        (running.heartbeat_timer, running.awaits_news) = (timer, false);
        self.arm_gateway_at(index, self.now, Due::Heartbeat(timer));
    }

    pub(super) fn gateway_heartbeat(&mut self, index: usize) {
        let (now, probes) = (self.gateway_moment(index), self.setup.has_defects);
        let Some(running) = self.running_gateway(index) else { return };
        let Running { core, control, nbd_sessions, targets, probed, .. } = running;
        let clients = |volume| {
            let nbd =
                nbd_sessions.values().filter(|session| session.volume() == Some(volume)).map(|_| "client");
            Clients::new(nbd, targets.get(&volume).map(|served| &served.target), now)
        };
        let request = control.heartbeat(core, &core.reports(), clients, now);
        let request = request.map(|request| v1::GatewayHeartbeatRequest {
            probes,
            probed: std::mem::take(probed),
            ..request
        });
        let (next, timer) = (running.control.next_heartbeat(&running.core), running.next_number());
        (running.heartbeat_timer, running.awaits_news) = (timer, !running.core.is_busy());
        self.arm_gateway(index, next, Due::Heartbeat(timer));
        if let Some(request) = request {
            self.call_manager(Process::Gateway(index), Request::GatewayHeartbeat(request));
        }
    }
}
