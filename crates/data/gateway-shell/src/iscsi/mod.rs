//! The front end for iSCSI initiators: sockets, timers and calls to the cluster managers around [`quoin_gateway::iscsi`].

mod connection;
mod discovery;
mod locate;
mod login;
mod metrics;
mod refusals;
mod served;
mod wire;

pub(super) use metrics::Metrics;

use super::front_end::{Ended, LEAVE_MAX};
use super::socket::ClientSocket;
use super::{Gateway, Shell};
use crate::access_file::{AccessFile, REFRESH_RULES};
use bytes::BytesMut;
use login::LoggedIn;
use quoin_gateway::access::Rules;
use quoin_gateway::control::Clients;
use quoin_gateway::iscsi::Target;
use quoin_service::admission::Permit;
use quoin_types::collections::HashMap;
use quoin_types::{Moment, VolumeId};
use served::Served;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a login may take, unless `handshake_timeout` is less. Initiators time out after that.
const LOGIN_MAX: Duration = Duration::from_secs(15);
/// How much to read at once outside of a target's sessions, where there may be many unknown clients.
const LOGIN_READ_BYTES: usize = 4 * 1024;

/// What all logins of a gateway share.
pub(super) struct Portal {
    access: AccessFile,
    refusals: refusals::Log,
    last_tsih: Cell<NonZeroU16>,
}

impl Portal {
    pub(super) fn new(access: AccessFile) -> Self {
        Self { access, refusals: refusals::Log::default(), last_tsih: Cell::new(NonZeroU16::MAX) }
    }

    fn next_tsih(&self) -> NonZeroU16 {
        self.last_tsih.update(|last| last.checked_add(1).unwrap_or(NonZeroU16::MIN));
        self.last_tsih.get()
    }
}

/// What all sessions of a shard share.
pub(super) struct Targets {
    rules: RefCell<Arc<Rules>>,
    /// A target stays until its volume's attachment ends, because it has the reservations.
    targets: RefCell<HashMap<VolumeId, Rc<Served>>>,
}

impl Targets {
    pub(super) fn new(rules: Arc<Rules>) -> Self {
        Self { rules: RefCell::new(rules), targets: RefCell::default() }
    }

    pub(super) fn rules(&self) -> Arc<Rules> {
        self.rules.borrow().clone()
    }

    /// Applies new rules, also to the sessions that exist.
    fn set_rules(&self, rules: Arc<Rules>) {
        self.rules.replace(rules);
        let targets: Vec<_> = self.targets.borrow().values().cloned().collect();
        targets.iter().for_each(Served::enforce_rules);
    }

    /// A volume has this size now. Its target must know even while it has no sessions.
    pub(super) fn resized(&self, volume: VolumeId, size_bytes: u64) {
        if let Some(served) = self.target(volume) {
            served.target.borrow_mut().resize(size_bytes);
        }
    }

    /// A volume's attachment has ended.
    pub(super) fn fenced(&self, volume: VolumeId) {
        if let Some(served) = self.targets.borrow_mut().remove(&volume) {
            served.ended.cancel();
        }
    }

    fn target(&self, volume: VolumeId) -> Option<Rc<Served>> {
        self.targets.borrow().get(&volume).cloned()
    }
}

/// The clients of a volume, in both protocols.
pub(super) fn clients_of(shell: &Shell, volume: VolumeId, nbd: &[String], now: Moment) -> Clients {
    let served = shell.iscsi.target(volume);
    let target = served.as_ref().map(|served| served.target.borrow());
    Clients::new(nbd.iter().map(String::as_str), target.as_deref(), now)
}

/// Asks a volume's initiators to log out, so that another gateway can serve them.
pub(super) fn hand_over(shell: &Rc<Shell>, volume: VolumeId) {
    if let Some(served) = Served::of(shell, volume) {
        served.event(Target::hand_over);
    }
}

/// Applies changes of the access file to the sessions that exist.
pub(super) async fn watch_rules(gateway: Rc<Gateway>) {
    if gateway.shell.config.iscsi.access_file.is_none() {
        return;
    }
    loop {
        tokio::time::sleep(REFRESH_RULES).await;
        current_rules(&gateway);
    }
}

fn current_rules(Gateway { shell, shards, portal, .. }: &Gateway) -> Arc<Rules> {
    if let Some(is_good) = portal.access.refresh() {
        shell.metrics.iscsi.rules_reloaded(is_good);
        let rules = portal.access.rules();
        shards.tell_all(move |shell| shell.iscsi.set_rules(rules));
    }
    portal.access.rules()
}

/// A connection from an initiator, as long as it has no volume.
struct Incoming<'a> {
    gateway: &'a Gateway,
    /// The first shard.
    shell: &'a Rc<Shell>,
    socket: Rc<ClientSocket>,
    peer: SocketAddr,
    permit: Permit,
}

impl Incoming<'_> {
    /// Runs a part of the connection in which it has no volume. `None`: the gateway stops.
    async fn without_volume<T>(
        &self,
        limit: Duration,
        part: impl Future<Output = Result<T, Ended>>,
    ) -> Result<Option<T>, Ended> {
        tokio::select! {
            result = tokio::time::timeout(limit, part) => result.map_err(|_| Ended::Slow)?.map(Some),
            () = self.permit.displaced() => Err(Ended::Displaced),
            () = self.shell.shutdown.cancelled() => Ok(None),
        }
    }
}

impl From<quoin_iscsi::ProtocolError> for Ended {
    fn from(error: quoin_iscsi::ProtocolError) -> Self {
        Self::Protocol(error.into())
    }
}

/// Serves an initiator until its connection ends.
pub(super) async fn serve(
    gateway: &Gateway,
    socket: ClientSocket,
    peer: SocketAddr,
    permit: Permit,
) -> Result<(), Ended> {
    let shell = &gateway.shell;
    let limits = shell.config.limits;
    socket.prepare(limits.peer_timeout, shell.config.tcp_congestion_control.as_deref())?;
    socket.ask_when_silent(wire::ASK_AFTER)?;
    let incoming = Incoming { gateway, shell, socket: Rc::new(socket), peer, permit };
    let mut input = BytesMut::new();
    let login =
        incoming.without_volume(limits.handshake_timeout.min(LOGIN_MAX), login::run(&incoming, &mut input));
    match login.await?.flatten() {
        Some(LoggedIn { applicant, session, admitted: None, .. }) => {
            discovery::run(&incoming, &applicant, session, &mut input).await?;
        }
        Some(LoggedIn { applicant, session, admitted: Some(admitted), tsih }) => {
            incoming.permit.set_stranger(false);
            let shard = gateway.shards.home(admitted.volume);
            let serve = async move |shell: Rc<Shell>, socket: Rc<ClientSocket>| {
                connection::run(&shell, (&socket, peer), applicant, admitted, (tsih, session), input).await?;
                linger(&socket).await;
                Ok(())
            };
            return gateway.shards.hand_over(shard, incoming.socket, serve).await;
        }
        None => {}
    }
    linger(&incoming.socket).await;
    Ok(())
}

/// An initiator that stays is not waited for.
async fn linger(socket: &ClientSocket) {
    let _ = tokio::time::timeout(LEAVE_MAX, socket.linger()).await;
}
