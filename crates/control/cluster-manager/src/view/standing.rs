//! H2: whether a copy counts, from all that is known about it. What is shown and what is decided both begin here.

use super::View;
use crate::findings::Fault;
use crate::live::Presence;
use quoin_api::v1::{self, ReplicaHealth as Health};
use quoin_cluster::{Attachment, Cause, Replica, ReplicaState, Volume};

/// Whether a copy has all writes of its volume, and can serve them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Standing {
    Current(Basis),
    /// It is catching up.
    Behind,
    Unknown(Doubt),
    Gone(Loss),
}

/// Why a copy is taken to be current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Basis {
    /// Its gateway says so.
    InSync,
    /// The last attachment left it whole, and its node vouches for it.
    LeftWhole,
    /// One of those, but this leader does not hear its node.
    Unheard,
    /// It has no vote yet, and gets one only when it is in sync.
    Awaited,
}

/// Why nobody knows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Doubt {
    NotCreated,
    SilentGateway,
    /// Its gateway cannot check it without a majority.
    NoMajority,
    /// Its gateway has said nothing about it.
    Unreported,
    /// It is in sync, but the gateway may learn of its node's fault only with the next crash.
    FaultyNode,
    /// Its node does not vouch for it.
    Unvouched,
    /// The last attachment has not confirmed it.
    Unconfirmed,
    /// It was left whole, but some gateways cannot reach it.
    CutOff,
}

/// Why a copy is of no use now.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Loss {
    /// Its node has replaced the disk.
    Wiped,
    Absent,
    FaultyNode,
    /// Its gateway cannot reach it.
    Missed,
    /// It has lost what it promised to keep.
    Failed,
}

impl Standing {
    pub(crate) fn is_current(self) -> bool {
        matches!(self, Self::Current(_))
    }

    pub(crate) fn may_be_current(self) -> bool {
        matches!(self, Self::Current(_) | Self::Unknown(_))
    }

    pub(crate) fn is_gone(self) -> bool {
        matches!(self, Self::Gone(_))
    }
}

impl View<'_> {
    pub(crate) fn standing(&self, volume: &Volume, copy: &Replica) -> Standing {
        self.judge(volume, copy, volume.attachment.as_ref())
    }

    /// The standing that is left when the attachment ends, and its gateway's word with it.
    pub(crate) fn standing_at_rest(&self, volume: &Volume, copy: &Replica) -> Standing {
        self.judge(volume, copy, None)
    }

    fn judge(&self, volume: &Volume, copy: &Replica, attachment: Option<&Attachment>) -> Standing {
        let Some(node) = self.state.nodes().get(&copy.node) else { return Standing::Gone(Loss::Absent) };
        let report = attachment.and_then(|_| self.live.attachment_report(volume));
        let reported = report.and_then(|report| report.replica(copy.id));
        let health = reported.map(v1::ReplicaReport::health);
        let is_in_sync = health == Some(Health::InSync);
        let is_silent = attachment.is_some_and(|at| self.is_silent(&at.gateway));
        // A node that is only cut off from the managers still serves gateways, and only they can tell.
        let may_serve = (is_in_sync || report.is_none())
            && (attachment.is_some_and(|at| !at.purpose.is_steward()) || (is_in_sync && !is_silent))
            && node.health.cause() != Some(Cause::Left);
        let awaits_majority =
            report.is_some_and(|it| !it.available) && reported.is_some_and(|it| it.resync_total_bytes == 0);
        let (presence, fault) = (self.live.node_presence(node), self.fault_of(node));
        let current =
            |basis| Standing::Current(if presence == Presence::Online { basis } else { Basis::Unheard });
        match health {
            _ if node.disk != copy.disk => Standing::Gone(Loss::Wiped),
            _ if presence == Presence::Unreachable && !may_serve => Standing::Gone(Loss::Absent),
            None | Some(Health::Missing) if fault.is_some() && !may_serve => Standing::Gone(Loss::FaultyNode),
            _ if copy.state == ReplicaState::Creating => Standing::Unknown(Doubt::NotCreated),
            None | Some(Health::InSync) if is_silent => Standing::Unknown(Doubt::SilentGateway),
            Some(Health::CatchingUp) if awaits_majority => Standing::Unknown(Doubt::NoMajority),
            Some(Health::CatchingUp) => Standing::Behind,
            Some(Health::Missing) => Standing::Gone(Loss::Missed),
            Some(Health::Failed) => Standing::Gone(Loss::Failed),
            Some(Health::InSync)
                if fault.is_some_and(|fault| !matches!(fault, Fault::Unreachable { .. })) =>
            {
                quoin_types::mark!("status.copy_in_sync_on_a_faulty_node");
                Standing::Unknown(Doubt::FaultyNode)
            }
            Some(Health::InSync) => current(Basis::InSync),
            _ if attachment.is_some() => Standing::Unknown(Doubt::Unreported),
            _ if self.is_doubted_by(volume, node.id) => Standing::Unknown(Doubt::Unvouched),
            _ if volume.dirty => Standing::Unknown(Doubt::Unconfirmed),
            _ if self.has_cut_link(node.id) => Standing::Unknown(Doubt::CutOff),
            _ => current(Basis::LeftWhole),
        }
    }

    /// Puts a copy's standing into its message. That has no word for a copy which is only known to be current from the records.
    pub(super) fn show_standing(&self, shown: &mut v1::Replica, volume: &Volume, copy: &Replica) {
        let reported = self.live.attachment_report(volume).and_then(|report| report.replica(copy.id));
        let said = reported.map(|reported| reported.detail.clone()).filter(|detail| !detail.is_empty());
        let node = || self.node_name(copy.node);
        let gateway = volume.attachment.as_ref().map_or("", |attachment| &attachment.gateway.0);
        let standing = self.standing(volume, copy);
        let missing = |detail| (Health::Missing, detail);
        let unknown = |detail| (Health::Unknown, detail);
        let (health, detail) = match standing {
            _ if copy.state == ReplicaState::Dropping => {
                unknown(format!("no longer needed: waiting for {} to delete it", node()))
            }
            Standing::Gone(Loss::Wiped) => {
                missing(format!("it was on the disk that {} has replaced", node()))
            }
            Standing::Gone(Loss::Absent) => missing(format!("{} {}", node(), self.absence(copy.node))),
            Standing::Gone(Loss::FaultyNode | Loss::Missed) => {
                missing(said.unwrap_or_else(|| match self.fault_of(&self.state.nodes()[&copy.node]) {
                    Some(fault) => format!("{} {fault}", node()),
                    None => format!("{} cannot be reached by the gateway", node()),
                }))
            }
            Standing::Unknown(Doubt::NotCreated) => unknown(format!("{} has not created it yet", node())),
            Standing::Unknown(Doubt::SilentGateway) => {
                unknown(format!("unknown: gateway {gateway} no longer reports"))
            }
            Standing::Unknown(Doubt::NoMajority) => unknown(
                said.unwrap_or_else(|| "it answers, but cannot be checked without a majority".to_owned()),
            ),
            _ if let Some(reported) = reported => {
                shown.resync_done_bytes = reported.resync_done_bytes;
                shown.resync_total_bytes = reported.resync_total_bytes;
                shown.resync_bytes_per_second = reported.resync_bytes_per_second;
                (reported.health(), said.unwrap_or_default())
            }
            Standing::Unknown(Doubt::Unreported) => {
                unknown(format!("gateway {gateway} has not reported on it yet"))
            }
            Standing::Unknown(Doubt::Unvouched) => {
                unknown("no gateway has checked it since its node started".to_owned())
            }
            _ => unknown(
                self.cut_off_from(copy.node).unwrap_or_else(|| "idle: the volume is not attached".to_owned()),
            ),
        };
        shown.set_health(health);
        shown.detail = detail;
    }
}
