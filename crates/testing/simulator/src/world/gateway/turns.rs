//! Carries out what a core wants for shared volumes, and shows it to the observer.

use super::Due;
use super::nbd::NbdLink;
use super::shards::RunningShard;
use crate::queue::{Nanos, SECOND};
use crate::world::network::{CALLED, ConnId};
use crate::world::{Process, World};
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_gateway::core::{Reply, Yielded};
use quoin_replication::writer::Failure;
use quoin_types::{Generation, VolumeId, mark};
use std::collections::BTreeSet;

/// How long a gateway may leave a socket unread whose requests wait.
const UNREAD_MAX: Nanos = 2 * SECOND;

impl World {
    pub(super) fn prepare_turn(&mut self, index: usize, volume: VolumeId) {
        let process = &self.gateways[index];
        if let Some(export) = process.export(volume) {
            self.observer.turn_is_ready(volume, &process.name, export.epoch.0);
        }
        self.arm_gateway_at(index, self.now, Due::ServeTurn(volume));
        self.note_switch(volume, index);
    }

    pub(super) fn serve_turn(&mut self, index: usize, volume: VolumeId) {
        let conns = self.gateways[index].running.iter().flat_map(|running| running.nbd_sessions.keys());
        let gone: BTreeSet<_> = conns.copied().filter(|conn| self.has_hung_up(*conn, CALLED)).collect();
        let closed = self.gateway_event(index, |running, now| {
            let RunningShard { core, connections, .. } = running.home_mut(volume);
            connections.on_turn_ready(core, volume, |link: &NbdLink| gone.contains(&link.conn), now)
        });
        let closed = closed.unwrap_or_default();
        for link in &closed {
            if gone.contains(&link.conn) {
                mark!("turns.hang_up_found");
            } else {
                mark!("turns.former_run_closed");
            }
        }
        self.hang_up_later(index, &closed);
    }

    pub(super) fn report_yield(&mut self, index: usize, yielded: Yielded) {
        self.note_switch(yielded.volume, index);
        let Some(running) = &mut self.gateways[index].running else { return };
        self.observer.yields(yielded, running.note_generations(yielded.volume, self.now), self.now);
        if let Some(request) = running.home(yielded.volume).control.detach_request(yielded) {
            self.call_manager(Process::Gateway(index), Request::Detach(request));
        }
    }

    /// A view's new configuration may complete a turn's last flush, and is then gone before any report shows it.
    pub(super) fn note_coming_generations(&mut self, index: usize, view: &v1::GatewayView) {
        let Some(running) = &mut self.gateways[index].running else { return };
        for volume in view.volumes.iter().filter(|volume| volume.shared) {
            let id = VolumeId(volume.id);
            let coming: Vec<_> =
                volume.segments.iter().map(|segment| Generation(segment.generation)).collect();
            if running.home(id).core.attachment(id).is_some_and(|own| own.epoch.0 == volume.epoch)
                && let Some(used) = running.generations.get_mut(&id)
                && let Some((until, last)) = used.last_mut()
                && *last < coming
            {
                *until = self.now;
                used.push((Nanos::MAX, coming));
            }
        }
    }

    /// A client is about to be answered.
    pub(super) fn check_turn(
        &mut self,
        index: usize,
        volume: VolumeId,
        conn: ConnId,
        cookie: u64,
        reply: &Result<Reply, Failure>,
    ) {
        let export = self.gateways[index].export(volume).filter(|_| !matches!(reply, Err(Failure::Fenced)));
        let Some(export) = export else {
            // T3
            return self
                .fail(format!("a guest is disturbed: connection {conn} gets an error for a lost turn"));
        };
        self.note_turn(conn, cookie, export.epoch.0);
        let result = self.observer.of(volume).turns.serves(conn, export.epoch.0);
        self.fail_if(result);
    }

    /// T5: a client has hung up. The shell stops reading a socket while it has no room for further requests.
    pub(super) fn overlooks_hang_up(&mut self, index: usize, conn: ConnId) -> bool {
        let may_overlook = self.setup.shared && !self.setup.only_migrates && !self.healed;
        let Some(running) = self.running_gateway(index).filter(|_| may_overlook) else { return false };
        if running.nbd_requests.values().all(|request| request.conn != conn) || self.fault_random.one_in(2) {
            return false;
        }
        self.note_end_of(index, conn);
        let wait = self.fault_random.below(UNREAD_MAX);
        self.arm_gateway_at(index, self.now + wait, Due::HangUp(conn));
        true
    }

    /// A connection's end has reached a gateway's machine. Only a turn that is available by now may still serve it.
    pub(super) fn note_end_of(&mut self, index: usize, conn: ConnId) {
        let process = &self.gateways[index];
        let Some(running) = &process.running else { return };
        let told = running.nbd_sessions.get(&conn).and_then(|session| session.described);
        let Some(export) = told.filter(|told| told.is_shared).and_then(|told| process.export(told.id)) else {
            return;
        };
        let report = running.home(export.id).core.report(export.id);
        let is_starting = report.is_some_and(|report| report.epoch == export.epoch && !report.exclusive);
        self.observer.of(export.id).turns.connection_ends(conn, export.epoch.0 - u64::from(is_starting));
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
