//! Decides whether an authenticated login is served here, waits, or is redirected to another gateway.
//!
//! Each attempt looks up the volume's name for the access rules, announces the login if the volume is idle, attaches
//! the volume, and checks that no earlier attachment can write any more. An attempt that meets a temporary obstacle is
//! repeated after a pause. A login to a volume that is attached here succeeds even if no cluster manager answers.

use super::login::{Applicant, Denial};
use super::{Link, Owner, Target, Verdict, nearest};
use crate::access::{Grant, Rules};
use crate::control::{AttachFor, Control, OpenError, OpenErrorKind};
use crate::core::Core;
use quoin_api::v1;
use quoin_types::{Backoff, Epoch, Moment, VolumeId, import_name, mark};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a login waits for its volume. After that, its outcome is [`Locator::timed_out`].
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long [`Step::Announce`] waits for an answer. It leaves time to pass over a manager that hangs, and is well below
/// the five seconds that ESXi gives a login.
pub const ANNOUNCE_MAX: Duration = Duration::from_secs(2);
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));
const LEAVING: &str = "the volume is leaving this gateway";

/// What to do next for a login.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    /// Ask the managers for a volume, and continue with [`Event::LookedUp`].
    LookUp(v1::VolumeRef),
    /// Send this to the managers, and continue with [`Event::Announced`] after at most [`ANNOUNCE_MAX`].
    Announce(v1::AnnounceLoginRequest),
    /// Run an [`Attaching`](crate::control::Attaching), and continue with [`Event::Attached`].
    Attach(AttachFor),
    /// Try briefly to connect to another gateway's portal, and continue with [`Event::Probed`].
    Probe(SocketAddr),
    /// Wait for this long, and continue with [`Event::Start`].
    Pause(Duration),
    /// The login is decided.
    Done(Outcome),
}

/// The result of a [`Step`].
#[derive(Clone, PartialEq, Debug)]
pub enum Event {
    /// An attempt may start.
    Start,
    /// The volume's name.
    LookedUp(Result<String, OpenError>),
    /// The announcement is answered, or has timed out.
    Announced {
        /// Whether the managers refused it, because the volume is going to another gateway.
        refused: bool,
    },
    /// The result of [`Control::on_attach_reply`], or the reason why there was no reply.
    Attached(Result<Option<v1::Redirect>, OpenError>),
    /// The probe has ended.
    Probed {
        /// Whether the connection was refused. A timeout does not count.
        refused: bool,
    },
}

/// What becomes of a login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Open a session with the volume's target.
    Serve(Grant),
    /// Send the initiator to this portal.
    Redirect(String),
    /// Refuse it.
    Deny(Denial),
    /// Log this reason, and close the connection without an answer. ESXi would take "not available" for a permanent
    /// loss of the disk.
    Unavailable(String),
}

/// The state of the gateway, as far as a login depends on it.
pub struct Context<'a, L> {
    /// The control plane's state.
    pub control: &'a mut Control,
    /// The core.
    pub core: &'a Core,
    /// The access rules.
    pub rules: &'a Rules,
    /// The target of [`Locator::volume`], if that is attached. Create it if this is its first login.
    pub target: Option<&'a mut Target<L>>,
    /// Whether that volume has NBD clients.
    pub has_nbd_clients: bool,
    /// Whether the initiator has closed its connection.
    pub has_hung_up: bool,
    /// The time.
    pub now: Moment,
}

/// One login on its way to a volume. Call [`Locator::advance`] with [`Event::Start`], and then with the result of each
/// step that it returns.
#[derive(Clone, Debug)]
pub struct Locator {
    applicant: Applicant,
    /// The address to which the initiator has connected.
    local_address: Option<SocketAddr>,
    retry: Backoff,
    /// Why the last attempt failed.
    obstacle: Option<String>,
    /// The volume's name, and what the rules allow, in this attempt.
    name: String,
    grant: Option<Grant>,
    /// The gateway that this attempt found to have the volume, and its portal for this initiator.
    elsewhere: Option<(v1::Redirect, String)>,
}

enum Obstacle {
    Denied(Denial),
    Temporary(String),
}

impl From<Denial> for Obstacle {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<&str> for Obstacle {
    fn from(reason: &str) -> Self {
        Self::Temporary(reason.to_owned())
    }
}

impl From<OpenError> for Obstacle {
    fn from(error: OpenError) -> Self {
        match error.kind {
            OpenErrorKind::Unknown => Denial::NoVolume.into(),
            OpenErrorKind::Unavailable | OpenErrorKind::Denied => Self::Temporary(error.message),
        }
    }
}

impl Locator {
    /// Starts with a login that names a target.
    pub fn new(applicant: Applicant, local_address: Option<SocketAddr>) -> Self {
        Self {
            applicant,
            local_address,
            retry: RETRY,
            obstacle: None,
            name: String::new(),
            grant: None,
            elsewhere: None,
        }
    }

    /// The volume that the login asks for, if its target's name can be resolved.
    pub fn volume(&self, control: &Control) -> Option<VolumeId> {
        let (naming, target) = (control.naming()?, self.applicant.caller.target.as_ref()?);
        quoin_iscsi::target_number(&naming.target_prefix, target).map(VolumeId)
    }

    /// Takes the result of the last step, and returns the next one.
    ///
    /// # Panics
    /// The event does not belong to the last step.
    pub fn advance<L: Link>(&mut self, event: Event, mut cx: Context<'_, L>) -> Step {
        // A login that its initiator has abandoned must neither take a volume nor replace a newer session.
        if cx.has_hung_up && event == Event::Start {
            return self.abandoned();
        }
        match self.try_advance(event, &mut cx) {
            Ok(Step::Done(_)) if cx.has_hung_up => self.abandoned(),
            Ok(step) => step,
            Err(Obstacle::Denied(denial)) => Step::Done(Outcome::Deny(denial)),
            Err(Obstacle::Temporary(reason)) => {
                self.obstacle = Some(reason);
                Step::Pause(self.retry.next_pause())
            }
        }
    }

    /// The outcome of a login that has waited for [`LOGIN_WAIT_MAX`].
    pub fn timed_out(&self) -> Outcome {
        self.unavailable("no cluster manager answers")
    }

    /// The last step of a login whose initiator has closed its connection.
    pub fn abandoned(&self) -> Step {
        Step::Done(self.unavailable("the initiator did not wait for the answer"))
    }

    fn unavailable(&self, fallback: &str) -> Outcome {
        Outcome::Unavailable(self.obstacle.as_deref().unwrap_or(fallback).to_owned())
    }

    fn try_advance<L: Link>(&mut self, event: Event, cx: &mut Context<'_, L>) -> Result<Step, Obstacle> {
        let (cluster, naming) =
            (cx.control.cluster().zip(cx.control.naming())).ok_or("no cluster manager has answered yet")?;
        let volume =
            self.volume(cx.control).ok_or_else(|| Denial::ForeignName(naming.target_prefix.clone()))?;
        // The managers would refuse it, but they are not asked about a volume that is attached.
        if cx.control.attached(volume).is_some_and(|attached| import_name::split(&attached.name).1.is_some())
        {
            return Err("the volume is being imported".into());
        }
        match event {
            Event::Start => {
                self.elsewhere = None;
                match cx.control.attached(volume) {
                    Some(attached) => self.authorize(volume, &attached.name, cx),
                    None => Ok(Step::LookUp(v1::VolumeRef { cluster_id: cluster.0.to_vec(), id: volume.0 })),
                }
            }
            Event::LookedUp(name) => self.authorize(volume, &name?, cx),
            Event::Announced { refused: true } => Err(LEAVING.into()),
            Event::Announced { refused: false } => Ok(self.attach(volume, None)),
            Event::Attached(result) => match (result?, self.elsewhere.take()) {
                (None, None) => self.admit(volume, cx),
                (None, Some((former, _))) => {
                    mark!("login.took_volume_over");
                    let (from, initiator) = (former.gateway, &self.applicant.caller.initiator);
                    tracing::warn!(%volume, from, initiator, "took a volume over from an unreachable gateway");
                    self.admit(volume, cx)
                }
                (Some(redirect), None) => self.on_redirect(volume, redirect, cx),
                (Some(_), Some((owner, _))) => Err(has_volume(&owner, "and keeps it")),
            },
            Event::Probed { refused } => self.decide(volume, refused, cx),
        }
    }

    fn authorize<L: Link>(
        &mut self,
        volume: VolumeId,
        name: &str,
        cx: &Context<'_, L>,
    ) -> Result<Step, Obstacle> {
        let target = cx.target.as_deref();
        name.clone_into(&mut self.name);
        self.grant = Some(self.applicant.grant(cx.rules, name)?);
        self.applicant.check_new(|port, tsih| target.is_some_and(|target| target.has_session(port, tsih)))?;
        let is_idle = !cx.has_nbd_clients && target.is_none_or(|target| target.usage(cx.now).clients == 0);
        Ok(match cx.control.attached(volume) {
            // Otherwise any other gateway could take the volume until the next heartbeat reports this session.
            Some(attached) if is_idle && cx.core.last_turn(volume).is_none() => {
                Step::Announce(v1::AnnounceLoginRequest { volume: volume.0, epoch: attached.epoch.0 })
            }
            _ => self.attach(volume, None),
        })
    }

    fn attach(&self, volume: VolumeId, take_over: Option<Epoch>) -> Step {
        Step::Attach(AttachFor::Login { volume, name: self.name.clone(), take_over })
    }

    fn admit<L: Link>(&self, volume: VolumeId, cx: &mut Context<'_, L>) -> Result<Step, Obstacle> {
        let target = cx.target.as_deref_mut().filter(|target| target.is_serving()).ok_or(LEAVING)?;
        if !cx.core.is_sole_writer(volume) {
            mark!("login.waits_for_promises");
            target.on_login_waits(&self.applicant.caller.initiator, cx.now);
            return Err("too few of the volume's storage nodes have answered".into());
        }
        Ok(Step::Done(Outcome::Serve(self.grant.expect("a login is authorized before it attaches"))))
    }

    fn on_redirect<L>(
        &mut self,
        volume: VolumeId,
        redirect: v1::Redirect,
        cx: &mut Context<'_, L>,
    ) -> Result<Step, Obstacle> {
        let profile = cx.control.profile();
        // An address that both gateways advertise would lead back here.
        let mut addresses = redirect.iscsi_addresses.clone();
        addresses.retain(|address| !profile.iscsi_addresses.contains(address));
        let Some(portal) = nearest(&addresses, self.applicant.address) else {
            return Err(has_volume(&redirect, "but its `iscsi_advertise` has no address of its own"));
        };
        let seems_gone = Owner::new(&redirect, profile.heartbeat_interval).seems_gone;
        let probe = self.address_to_probe(portal, &profile.iscsi_addresses).filter(|_| !seems_gone);
        self.elsewhere = Some((redirect, portal.clone()));
        probe.map_or_else(|| self.decide(volume, false, cx), |address| Ok(Step::Probe(address)))
    }

    /// A portal is only probed if addresses mean the same here as to the initiator. Behind a NAT, the probe would reach
    /// some other machine.
    fn address_to_probe(&self, portal: &str, advertised: &[String]) -> Option<SocketAddr> {
        let (own, portal) = (self.local_address?, portal.parse::<SocketAddr>().ok()?);
        let is_untranslated = advertised.iter().any(|address| address.parse() == Ok(own));
        (is_untranslated && own.ip().is_loopback() == portal.ip().is_loopback()).then_some(portal)
    }

    fn decide<L>(&self, volume: VolumeId, refused: bool, cx: &mut Context<'_, L>) -> Result<Step, Obstacle> {
        let (redirect, portal) = self.elsewhere.as_ref().expect("only the portal of a redirect is probed");
        let mut owner = Owner::new(redirect, cx.control.profile().heartbeat_interval);
        owner.seems_gone |= refused;
        match cx.control.redirects.decide(&self.applicant.caller.initiator, volume, &owner, cx.now) {
            Verdict::Redirect => Ok(Step::Done(Outcome::Redirect(portal.clone()))),
            Verdict::Wait => Err(has_volume(redirect, "but seems unreachable")),
            Verdict::TakeOver => Ok(self.attach(volume, Some(owner.epoch))),
        }
    }
}

fn has_volume(owner: &v1::Redirect, problem: &str) -> Obstacle {
    Obstacle::Temporary(format!("gateway {} has the volume, {problem}", owner.gateway))
}
