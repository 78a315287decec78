//! A gateway's iSCSI logins. Everybody is allowed; a login waits for the volume, or is sent to the gateway that has it.

use super::Running;
use super::served::{Due, Served};
use crate::queue::{MILLISECOND, Nanos};
use crate::world::World;
use crate::world::manager::HEARTBEAT;
use crate::world::network::{CALLED, CALLER, ConnId};
use bytes::BytesMut;
use quoin_api::v1;
use quoin_gateway::access::Grant;
use quoin_gateway::iscsi::login::Applicant;
use quoin_gateway::iscsi::{Owner, Redirects, Room, Verdict, first_window};
use quoin_iscsi::{Authentication, Caller, Login, RANDOM_BYTES, Step};
use quoin_types::Epoch;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;

/// The pause before the managers are asked again.
const ASK_AGAIN: Nanos = 40 * MILLISECOND;
/// So little that the window closes, and writes wait for their R2T.
const TIGHT: Room = Room { commands: 3, share_bytes: 96 << 10, free_bytes: 1 << 20 };

/// Whether this initiator's writes may be answered before they are durable.
pub(in crate::world) fn writes_back(initiator: &str) -> bool {
    initiator.ends_with('0')
}

/// The address of a gateway's portal.
pub(super) fn address(index: usize) -> String {
    format!("{index}:3260")
}

/// The iSCSI side of a gateway's process.
#[derive(Default)]
pub(super) struct Portal {
    pub(super) served: Option<Served>,
    waiting: BTreeMap<ConnId, Waiting>,
    redirects: Redirects,
    /// The attachment that the next request to the managers is to replace.
    take_over: Option<Epoch>,
}

/// A login that only lacks its last response.
struct Waiting {
    login: Login,
    caller: Caller,
    room: Room,
}

impl Portal {
    pub(super) fn has_logins(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Makes a request to attach into the one that a login needs.
    pub(super) fn request(&mut self, request: v1::AttachRequest) -> v1::AttachRequest {
        let take_over_epoch = self.take_over.take().map(|epoch| epoch.0);
        v1::AttachRequest { take_over: false, redirects: true, take_over_epoch, ..request }
    }
}

impl Running {
    fn takes_sessions(&self) -> bool {
        self.exports.values().any(|export| self.core.is_sole_writer(export.id))
            && self.portal.served.as_ref().is_some_and(|served| served.target.is_serving())
    }
}

impl World {
    pub(super) fn portal(&mut self, index: usize) -> Option<&mut Portal> {
        self.gateways[index].running.as_mut().map(|running| &mut running.portal)
    }

    /// Takes the first bytes of a connection, which are a whole login.
    pub(super) fn begin_login(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let room = self.fault_random.pick(&[Room::UNLIMITED, Room::UNLIMITED, TIGHT]);
        let (mut login, mut input) =
            (Login::new([0; RANDOM_BYTES], first_window(room)), BytesMut::from(bytes));
        let caller = loop {
            match login.advance(&mut input) {
                Ok(Step::Introduced(_)) => login.require(Authentication::None),
                Ok(Step::Open(caller)) => break caller,
                other => return self.fail(format!("a login at gateway {index} leads to {other:?}")),
            }
        };
        let Some(portal) = self.portal(index) else { return };
        portal.waiting.insert(conn, Waiting { login, caller, room });
        self.arm_portal(index, self.now, Due::Logins);
    }

    /// Goes on with the logins that wait, after the managers have answered or if the volume is here.
    pub(super) fn answer_logins(&mut self, index: usize, redirect: Option<&v1::Redirect>) {
        let now = self.gateways[index].clock.at(self.now);
        let waiting = self.portal(index).map(|portal| std::mem::take(&mut portal.waiting));
        for (conn, mut waiting) in waiting.unwrap_or_default() {
            if !self.network.is_open(conn, CALLER) {
                self.close(conn, CALLED);
            } else if self.gateways[index].running.as_ref().is_some_and(Running::takes_sessions) {
                waiting.login.accept(NonZeroU16::MIN);
                self.end_login(index, conn, waiting);
            } else if let Some(address) =
                redirect.and_then(|redirect| self.decide(index, &waiting.caller, redirect))
            {
                waiting.login.redirect(address);
                self.end_login(index, conn, waiting);
            } else if let Some(portal) = self.portal(index) {
                if let Some(served) = &mut portal.served {
                    served.target.on_login_waits(&waiting.caller.initiator, now);
                }
                portal.waiting.insert(conn, waiting);
            }
        }
        if self.portal(index).is_some_and(|portal| portal.has_logins()) {
            self.arm_portal(index, self.now + ASK_AGAIN, Due::Logins);
        }
    }

    /// The address to which an initiator is sent, if it is.
    fn decide<'a>(
        &mut self,
        index: usize,
        caller: &Caller,
        redirect: &'a v1::Redirect,
    ) -> Option<&'a String> {
        let (volume, now) =
            (self.managers.volume_named(super::EXPORT)?.id, self.gateways[index].clock.at(self.now));
        let mut owner = Owner::new(redirect, HEARTBEAT);
        // The port of a process that has ended refuses connections.
        owner.seems_gone |=
            self.gateways.iter().any(|it| it.name.0 == redirect.gateway && it.running.is_none());
        let portal = self.portal(index)?;
        let verdict = portal.redirects.decide(&caller.initiator, volume, &owner, now);
        if verdict == Verdict::TakeOver {
            portal.take_over = Some(owner.epoch);
        }
        self.trace.line(self.now, || format!("gateway {index} decides on {verdict:?}: {owner:?}"));
        redirect.iscsi_addresses.first().filter(|_| verdict == Verdict::Redirect)
    }

    fn end_login(&mut self, index: usize, conn: ConnId, Waiting { mut login, caller, room }: Waiting) {
        let session = loop {
            match login.advance(&mut BytesMut::new()) {
                Ok(Step::Send(bytes)) => self.send_on(conn, CALLED, bytes),
                Ok(Step::FullFeature(session)) => break session,
                _ => return self.close(conn, CALLED),
            }
        };
        let grant = Grant { read_only: false, write_back: writes_back(&caller.initiator) };
        let applicant = Applicant { caller, address: Ipv4Addr::LOCALHOST.into() };
        self.open_session(index, conn, applicant.entry(grant, NonZeroU16::MIN.get(), session), room);
    }
}
