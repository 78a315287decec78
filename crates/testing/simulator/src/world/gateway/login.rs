//! A gateway's iSCSI logins: carries out the steps of each login's [`Locator`]. Every initiator is allowed in.

use super::shards::RunningShard;
use super::{Due, Running};
use crate::world::network::{CALLED, CALLER, ConnId};
use crate::world::{Process, World};
use bytes::BytesMut;
use quoin_api::v1;
use quoin_cluster_manager::member::Request;
use quoin_gateway::access::{Grant, Rules};
use quoin_gateway::control::{OpenError, OpenErrorKind};
use quoin_gateway::iscsi::locate::{ANNOUNCE_MAX, Context, Event, LOGIN_WAIT_MAX, Locator, Outcome, Step};
use quoin_gateway::iscsi::login::Applicant;
use quoin_gateway::iscsi::{FIRST_WINDOW, Room};
use quoin_gateway::shards::Shard;
use quoin_iscsi::{Authentication, Login, PORT_DEFAULT, RANDOM_BYTES, Step as LoginStep};
use quoin_types::VolumeId;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::LazyLock;
use std::time::Duration;

/// So little that the window closes, and writes wait for their R2T.
const TIGHT: Room = Room { commands: 3, share_bytes: 96 << 10, pool_bytes: 1 << 20, ..Room::UNLIMITED };
/// The address of all initiators.
const INITIATORS: [u8; 4] = [10, 0, 1, 1];

static RULES: LazyLock<Rules> = LazyLock::new(|| {
    Rules::parse("[[allow]]\nvolumes = ['*']\nnetworks = ['10.0.1.0/24']").expect("valid rules")
});

/// Whether this initiator's writes may be answered before they are durable.
pub(in crate::world) fn writes_back(initiator: &str) -> bool {
    initiator.ends_with('0')
}

/// A gateway's portal. The last byte of its address is the gateway's index.
pub(super) fn portal(index: usize) -> SocketAddr {
    ([10, 0, 0, index as u8], PORT_DEFAULT).into()
}

/// A login that only lacks its last response.
pub(super) struct PendingLogin {
    login: Login,
    applicant: Applicant,
    locator: Locator,
    room: Room,
    /// The announcement whose answer it waits for.
    announcement: Option<v1::AnnounceLoginRequest>,
    /// The timer that ends its current step, and the step's result then.
    timer: Option<(u64, Event)>,
}

impl World {
    /// The name of a volume's target, if any gateway can list it.
    pub(in crate::world) fn target_name(&self, volume: VolumeId, name: &str) -> Option<String> {
        let naming =
            self.gateways.iter().find_map(|process| process.running.as_ref()?.shards[0].control.naming())?;
        Some(quoin_iscsi::target_name(&naming.target_prefix, volume.0, name))
    }

    fn pending_login(&mut self, index: usize, conn: ConnId) -> Option<&mut PendingLogin> {
        self.running_gateway(index)?.logins.get_mut(&conn)
    }

    /// Takes the first bytes of a connection, which are a whole login.
    pub(super) fn begin_login(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let room = self.fault_random.pick(&[Room::UNLIMITED, Room::UNLIMITED, TIGHT]);
        let (mut login, mut input) = (Login::new([0; RANDOM_BYTES], FIRST_WINDOW), BytesMut::from(bytes));
        let caller = loop {
            match login.advance(&mut input) {
                Ok(LoginStep::Introduced(_)) => login.require(Authentication::None),
                Ok(LoginStep::Open(caller)) => break caller,
                other => return self.fail(format!("a login at gateway {index} leads to {other:?}")),
            }
        };
        let applicant = Applicant { caller, address: INITIATORS.into() };
        let locator = Locator::new(applicant.clone(), Some(portal(index)));
        let Some(running) = self.running_gateway(index) else { return };
        running
            .logins
            .insert(conn, PendingLogin { login, applicant, locator, room, announcement: None, timer: None });
        self.arm_gateway(index, self.gateway_moment(index) + LOGIN_WAIT_MAX, Due::LoginTimeout(conn));
        self.advance_login(index, conn, Event::Start);
    }

    pub(super) fn advance_login(&mut self, index: usize, conn: ConnId, event: Event) {
        let Some(Running { shards, router, logins, .. }) = self.running_gateway(index) else { return };
        let Some(pending) = logins.get_mut(&conn) else { return };
        (pending.announcement, pending.timer) = (None, None);
        let volume = pending.locator.volume(&shards[0].control);
        let shard = volume.map_or(Shard::FIRST, |volume| router.home(volume));
        self.tell_shard(index, shard, move |world| world.take_step(index, shard, conn, volume, event));
    }

    fn take_step(
        &mut self,
        index: usize,
        shard: Shard,
        conn: ConnId,
        volume: Option<VolumeId>,
        event: Event,
    ) {
        let has_hung_up = !self.network.is_open(conn, CALLER);
        let step = self.gateway_event(index, |running, now| {
            volume.into_iter().for_each(|volume| running.create_target(volume));
            let has_nbd_clients = volume
                .is_some_and(|volume| running.home(volume).connections.nbd_peers().contains_key(&volume));
            let Running { shards, targets, logins, .. } = running;
            let RunningShard { core, control, .. } = &mut shards[shard.0];
            let target = volume.and_then(|volume| targets.get_mut(&volume)).map(|served| &mut served.target);
            let context = Context { control, core, rules: &RULES, target, has_nbd_clients, has_hung_up, now };
            Some(logins.get_mut(&conn)?.locator.advance(event, context))
        });
        let Some(step) = step.flatten() else { return };
        self.trace.line(self.now, || format!("gateway {index} takes the login on {conn} to {step:?}"));
        let round_trip = Duration::from_nanos(2 * self.network.call_delay());
        match step {
            Step::LookUp(volume) => {
                let name = self.managers.volume(VolumeId(volume.id)).map(|volume| volume.name.clone());
                let name = name.ok_or_else(|| OpenError::new(OpenErrorKind::Unknown, "no such volume"));
                self.end_step_after(index, conn, round_trip, Event::LookedUp(name));
            }
            Step::Announce(request) => {
                self.pending_login(index, conn)
                    .into_iter()
                    .for_each(|login| login.announcement = Some(request));
                self.call_manager(Process::Gateway(index), Request::AnnounceLogin(request));
                self.end_step_after(index, conn, ANNOUNCE_MAX, Event::Announced { refused: false });
            }
            Step::Attach(client) => self.attach_for(index, conn, client, None),
            Step::Probe(address) => {
                // The port of a process that has ended refuses connections.
                let mut gateways = self.gateways.iter().enumerate();
                let refused =
                    gateways.any(|(other, process)| portal(other) == address && process.running.is_none());
                self.end_step_after(index, conn, round_trip, Event::Probed { refused });
            }
            Step::Pause(time) => self.end_step_after(index, conn, time, Event::Start),
            Step::Done(outcome) => self.end_login(index, conn, &outcome),
        }
    }

    fn end_step_after(&mut self, index: usize, conn: ConnId, time: Duration, result: Event) {
        let Some(timer) = self.running_gateway(index).map(Running::next_number) else { return };
        let Some(pending) = self.pending_login(index, conn) else { return };
        pending.timer = Some((timer, result));
        self.arm_gateway(index, self.gateway_moment(index) + time, Due::LoginStep(conn, timer));
    }

    pub(super) fn on_login_timer(&mut self, index: usize, conn: ConnId, timer: u64) {
        let pending = self.pending_login(index, conn);
        if let Some((_, result)) = pending.and_then(|one| one.timer.take_if(|(current, _)| *current == timer))
        {
            self.advance_login(index, conn, result);
        }
    }

    pub(super) fn on_announced(&mut self, index: usize, request: v1::AnnounceLoginRequest, refused: bool) {
        let Some(running) = self.running_gateway(index) else { return };
        if let Some((&conn, _)) = running.logins.iter().find(|(_, login)| login.announcement == Some(request))
        {
            self.advance_login(index, conn, Event::Announced { refused });
        }
    }

    pub(super) fn on_login_timeout(&mut self, index: usize, conn: ConnId) {
        if let Some(outcome) = self.pending_login(index, conn).map(|pending| pending.locator.timed_out()) {
            self.end_login(index, conn, &outcome);
        }
    }

    fn end_login(&mut self, index: usize, conn: ConnId, outcome: &Outcome) {
        let Some(running) = self.running_gateway(index) else { return };
        let Some(PendingLogin { mut login, applicant, locator, room, .. }) = running.logins.remove(&conn)
        else {
            return;
        };
        let (volume, tsih) = (locator.volume(&running.first().control), NonZeroU16::MIN);
        match outcome {
            Outcome::Serve(_) => login.accept(tsih),
            Outcome::Redirect(address) => login.redirect(address),
            Outcome::Deny(denial) => login.refuse(denial.refusal()),
            Outcome::Unavailable(_) => return self.close(conn, CALLED),
        }
        loop {
            match (login.advance(&mut BytesMut::new()), outcome, volume) {
                (Ok(LoginStep::Send(bytes)), ..) => self.send_on(conn, CALLED, bytes),
                (Ok(LoginStep::FullFeature(session)), Outcome::Serve(grant), Some(volume)) => {
                    let grant = Grant { write_back: writes_back(&applicant.caller.initiator), ..*grant };
                    return self.open_session(
                        index,
                        volume,
                        conn,
                        applicant.entry(grant, tsih.get(), session),
                        room,
                    );
                }
                _ => return self.close(conn, CALLED),
            }
        }
    }
}
