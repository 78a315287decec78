//! Finds the target for an authenticated login: attaches its volume, or learns which gateway has it. A login to a
//! volume that is attached here succeeds even if no cluster manager answers.

use super::Incoming;
use super::served::Served;
use crate::manager;
use crate::volumes::{self, Refusal, RefusalKind};
use quoin_api::v1;
use quoin_gateway::access::Grant;
use quoin_gateway::iscsi::login::{Applicant, Denial};
use quoin_gateway::iscsi::{Owner, Verdict, nearest};
use quoin_os::clock;
use quoin_types::VolumeId;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long a login waits for its volume.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The pauses between attempts double from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// How long another gateway's portal may take to refuse a connection.
const CONNECT_MAX: Duration = Duration::from_millis(100);

/// A target of this gateway, and what the rules allow there.
pub(super) struct Admitted {
    pub(super) served: Rc<Served>,
    pub(super) grant: Grant,
}

pub(super) enum Found {
    Here(Admitted),
    /// At this portal.
    Elsewhere(String),
}

pub(super) enum Obstacle {
    Denied(Denial),
    /// For this reason, which may pass.
    NotYet(String),
}

impl From<Denial> for Obstacle {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<Refusal> for Obstacle {
    fn from(refusal: Refusal) -> Self {
        match refusal.kind {
            RefusalKind::Unknown => Denial::NoVolume.into(),
            RefusalKind::Unavailable | RefusalKind::Denied => Self::NotYet(refusal.message),
        }
    }
}

pub(super) async fn find(
    incoming: &Incoming<'_>,
    applicant: &Applicant,
    target: &str,
) -> Result<Found, Obstacle> {
    let mut reason = None;
    let attempts = async {
        let mut pause = PAUSE_MIN;
        // A login that its initiator has given up must neither take a volume nor replace a newer session.
        while !incoming.socket.has_hung_up() {
            match attempt(incoming, applicant, target).await {
                Err(Obstacle::NotYet(why)) => reason = Some(why),
                Ok(_) if incoming.socket.has_hung_up() => break,
                result => return result,
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        Err(Obstacle::NotYet(
            reason.take().unwrap_or_else(|| "the initiator has not waited for the answer".into()),
        ))
    };
    // A client is not displaced while it waits for the gateway.
    incoming.permit.set_stranger(false);
    let found = timeout(WAIT_MAX, attempts).await;
    incoming.permit.set_stranger(true);
    found.unwrap_or(Err(Obstacle::NotYet(reason.unwrap_or_else(|| "no cluster manager answers".into()))))
}

async fn attempt(incoming: &Incoming<'_>, applicant: &Applicant, target: &str) -> Result<Found, Obstacle> {
    let (shell, portal) = (incoming.shell, &incoming.shell.iscsi);
    let Some(v1::Naming { target_prefix, .. }) = portal.naming.get() else {
        return Err(Obstacle::NotYet(
            "no cluster manager has answered yet, or one is too old for iSCSI".into(),
        ));
    };
    let number = quoin_iscsi::target_number(target_prefix, target);
    let volume = VolumeId(number.ok_or_else(|| Denial::ForeignName(target_prefix.clone()))?);
    let name = volumes::name_of(shell, volume).await?;
    let grant = applicant.grant(&portal.access.rules(), &name)?;
    applicant.check_new(|port, tsih| {
        portal.target(volume).is_some_and(|served| served.target.borrow().has_session(port, tsih))
    })?;
    let leaving = || Obstacle::NotYet("the volume is leaving this gateway".into());
    if let Some(attached) = shell.volumes.by_id(volume)
        && !manager::announce_login(shell, &attached).await
    {
        return Err(leaving());
    }
    if let Some(address) = attach(incoming, applicant, volume).await? {
        return Ok(Found::Elsewhere(address));
    }
    let served =
        Served::of(shell, volume).filter(|served| served.target.borrow().is_serving()).ok_or_else(leaving)?;
    if !shell.core.borrow().is_sole_writer(volume) {
        served.event(|target, now| target.on_login_waits(&applicant.caller.initiator, now));
        return Err(Obstacle::NotYet("too few of the volume's storage nodes have answered".into()));
    }
    Ok(Found::Here(Admitted { served, grant }))
}

/// Attaches the volume, or returns the portal to send the initiator to.
async fn attach(
    incoming: &Incoming<'_>,
    applicant: &Applicant,
    volume: VolumeId,
) -> Result<Option<String>, Obstacle> {
    let (shell, initiator) = (incoming.shell, &applicant.caller.initiator);
    let Some(redirect) = volumes::attach_or_redirect(shell, volume, None).await? else { return Ok(None) };
    let gateway = &redirect.gateway;
    let not_yet = |what: &str| Err(Obstacle::NotYet(format!("gateway {gateway} has the volume, {what}")));
    // An address that both gateways advertise would lead back here.
    let mut addresses = redirect.iscsi_addresses.clone();
    addresses.retain(|address| !shell.config.iscsi.advertise.contains(address));
    let Some(address) = nearest(&addresses, applicant.address) else {
        return not_yet("but its `iscsi_advertise` has no address of its own");
    };
    let mut owner = Owner::new(&redirect, shell.config.heartbeat_interval);
    owner.seems_gone = owner.seems_gone || refuses(incoming, address).await;
    let verdict = shell.iscsi.redirects.borrow_mut().decide(initiator, volume, &owner, clock::now());
    match verdict {
        Verdict::Redirect => Ok(Some(address.clone())),
        Verdict::Wait => not_yet("but seems out of reach"),
        Verdict::TakeOver => {
            if volumes::attach_or_redirect(shell, volume, Some(owner.epoch)).await?.is_some() {
                return not_yet("and keeps it");
            }
            tracing::warn!(%volume, from = gateway, initiator, "took a volume over from a gateway out of reach");
            shell.metrics.iscsi.takeovers.inc();
            Ok(None)
        }
    }
}

/// Whether nothing listens at another gateway's portal. It is only tried if addresses mean the same here as to the
/// initiator: behind a NAT, it would be some other machine's.
async fn refuses(incoming: &Incoming<'_>, portal: &str) -> bool {
    let (Some(own), Ok(portal)) = (incoming.socket.local_address(), portal.parse::<SocketAddr>()) else {
        return false;
    };
    let is_untranslated = incoming.shell.config.iscsi.advertise.iter().any(|told| told.parse() == Ok(own));
    if !is_untranslated || own.ip().is_loopback() != portal.ip().is_loopback() {
        return false;
    }
    let connected = timeout(CONNECT_MAX, TcpStream::connect(portal)).await;
    matches!(connected, Ok(Err(error)) if matches!(error.kind(), ConnectionRefused | ConnectionReset))
}
