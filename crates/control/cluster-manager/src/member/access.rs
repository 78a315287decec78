//! Who may make which request.
//!
//! A caller's role decides which methods it may call, which any manager checks before it reads the request. The leader
//! checks that again, and also that storage nodes, gateways and movers speak only for themselves.

use super::mounts;
use super::request::Request;
use crate::refused::Refused;
use quoin_cluster::{RefusalKind, State, Volume};
use quoin_types::identity::{Certified, Principal, Role};
use quoin_types::{NodeId, SnapshotId, VolumeId};
use std::fmt;

/// Who may call a method. While the cluster is open, so may anybody without a certificate, unless it says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    /// Anybody, also in a secure cluster.
    Anybody,
    /// Every role.
    Viewers,
    /// Every role, and nobody without a certificate.
    Members,
    /// Those who may read the data of snapshots: admins, controllers, movers and gateways.
    Readers,
    /// Admins, controllers, and gateways for the CSI node plugins beside them.
    Mounters,
    /// Admins and controllers.
    Controllers,
    /// Admins, controllers, and gateways for the temporary volumes through which their machines mount snapshots and backups.
    Borrowers,
    /// Admins.
    Admins,
    /// Admins, and gateways to retire the storage nodes of their own machines.
    Owners,
    /// Admins, and nobody without a certificate.
    KnownAdmins,
    /// Admins, and gateways for the machines that have joined with their keys. Nobody without a certificate.
    Machines,
    /// The same, also through a console.
    Auditors,
    /// Storage nodes.
    Nodes,
    /// Gateways.
    Gateways,
    /// Movers.
    Movers,
    /// Storage nodes, gateways and movers.
    Agents,
    /// Admins, storage nodes, gateways and movers: root on a machine of the cluster has one of these identities.
    Hosts,
    /// The other managers.
    Managers,
    /// The leader itself.
    Leader,
}

impl Audience {
    /// Whether a console may call its methods in a person's name. It gets no tokens, certificates or data that way.
    pub fn admits_delegations(self) -> bool {
        matches!(
            self,
            Self::Viewers
                | Self::Controllers
                | Self::Borrowers
                | Self::Admins
                | Self::Owners
                | Self::Auditors
        )
    }

    /// Which role its methods take, in words that follow a method's name.
    fn needs(self) -> String {
        let roles: Vec<&str> =
            Role::ALL.into_iter().rev().filter(|role| self.has(*role)).map(Role::name).collect();
        match roles.as_slice() {
            [] => "is only for the leading manager".to_owned(),
            all if all.len() == Role::ALL.len() => "needs the role read-only, or any other".to_owned(),
            [only] => format!("needs the role {only}"),
            [others @ .., last] => format!("needs the role {} or {last}", others.join(", ")),
        }
    }

    fn has(self, role: Role) -> bool {
        use Role::{Admin, Controller, Gateway, Manager, Mover, StorageNode};
        match self {
            Self::Anybody | Self::Viewers | Self::Members => true,
            Self::Readers => matches!(role, Admin | Controller | Mover | Gateway),
            Self::Mounters | Self::Borrowers => matches!(role, Admin | Controller | Gateway),
            Self::Controllers => matches!(role, Admin | Controller),
            Self::Admins | Self::KnownAdmins | Self::Auditors => role == Admin,
            Self::Nodes => role == StorageNode,
            Self::Gateways => role == Gateway,
            Self::Machines | Self::Owners => matches!(role, Admin | Gateway),
            Self::Movers => role == Mover,
            Self::Agents => matches!(role, StorageNode | Gateway | Mover),
            Self::Hosts => matches!(role, Admin | StorageNode | Gateway | Mover),
            Self::Managers => role == Manager,
            Self::Leader => false,
        }
    }
}

/// Who has made a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Caller {
    /// Anybody who reaches a manager's port.
    Anonymous,
    /// Somebody with a valid certificate.
    Known(Certified),
    /// A newcomer whose name Kubernetes has confirmed.
    Vouched(Principal),
    /// The leader itself.
    Leader,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => f.write_str("anonymous"),
            Self::Known(Certified { principal, .. }) | Self::Vouched(principal) => principal.fmt(f),
            Self::Leader => f.write_str("leader"),
        }
    }
}

const JOIN_HINT: &str = "a person runs `quoin login TOKEN_FILE`, and a member needs the setting `join`; an admin creates \
                         tokens with `quoin token create`, on a manager's machine";

impl Caller {
    /// Who it is, if it has a certificate.
    pub fn principal(&self) -> Option<&Principal> {
        if let Self::Known(certified) = self { Some(&certified.principal) } else { None }
    }

    /// The name that its changes leave in the events. What gateways and storage nodes do is the cluster's own work.
    pub(super) fn actor(&self) -> String {
        let operator = self.principal().filter(|principal| Audience::Controllers.has(principal.role));
        operator.map(Principal::to_string).unwrap_or_default()
    }

    /// Whether it may call a method that has this audience.
    pub fn may_call(&self, method: &str, audience: Audience, is_required: bool) -> Result<(), Refused> {
        let unknown = |why: &str| {
            let message = format!("{why}: {method} {}", audience.needs());
            Err(Refused::new(RefusalKind::Unauthenticated, "no_identity", message, JOIN_HINT))
        };
        match (self, audience) {
            (Self::Leader, _) | (_, Audience::Anybody) => Ok(()),
            (Self::Known(Certified { principal, .. }), _) if audience.has(principal.role) => Ok(()),
            (Self::Known(_), _) | (_, Audience::Leader) => Err(denied(
                "not_allowed",
                format!("{self} may not call {method}, which {}", audience.needs()),
            )),
            _ if is_required => unknown("this cluster requires a certificate, and the caller has none"),
            (_, Audience::Members | Audience::KnownAdmins | Audience::Auditors | Audience::Machines) => {
                unknown("this needs a certificate, even in an open cluster")
            }
            _ => Ok(()),
        }
    }

    /// Whether it may make a request, as far as this state knows.
    pub(super) fn may_ask(&self, request: &Request, state: &State) -> Result<(), Refused> {
        let trust = state.security().trust();
        self.may_call(request.method(), request.audience(), trust.required)?;
        let Self::Known(Certified { principal, serial, .. }) = self else { return Ok(()) };
        // The manager that has accepted the call may be behind.
        if trust.is_revoked(principal, *serial) || self.is_superseded(state) {
            let message = format!("the certificate of {principal} was revoked");
            return Err(Refused::new(RefusalKind::Unauthenticated, "revoked", message, JOIN_HINT));
        }
        let is_for_all =
            matches!(request.audience(), Audience::Anybody | Audience::Viewers | Audience::Members);
        let is_own = match principal.role {
            _ if is_for_all => true,
            _ if let Request::Answer(answer) = request => answer.member == principal.to_string(),
            // Its handler finds out which machine the caller runs on.
            _ if matches!(request, Request::ReportShutdown(_)) => true,
            // A machine's roles may have other names than the machine, and this only decides about a note.
            _ if matches!(request, Request::ReportAlerts(_)) => true,
            Role::Gateway if request.audience() == Audience::Borrowers => {
                return mounts::check(request, &principal.name, state);
            }
            Role::StorageNode => is_of_node(request, &principal.name, state),
            Role::Gateway if let Some(name) = machine_of(request) => {
                return self.check_is_machine(name, state);
            }
            Role::Gateway if retires_own_node(request, &principal.name, state) => {
                return self.check_is_machine(&principal.name, state);
            }
            Role::Gateway => is_of_gateway(request, &principal.name, state),
            Role::Mover => is_of_mover(request, &principal.name),
            Role::Admin | Role::Controller => true,
            Role::Manager | Role::ReadOnly => false,
        };
        if is_own { Ok(()) } else { Err(self.speaks_for_other(request.method())) }
    }

    /// Whether another gateway has joined under its name since.
    pub fn is_superseded(&self, state: &State) -> bool {
        matches!(self, Self::Known(own) if state.security().is_superseded(&own.principal, own.serial))
    }

    /// Checks that it has the key with which this machine has joined.
    pub(super) fn check_is_machine(&self, name: &str, state: &State) -> Result<(), Refused> {
        state.joined_machine(name)?;
        if let Self::Known(Certified { public_key, .. }) = self
            && state.machine_with_key(name, public_key).is_some()
        {
            return Ok(());
        }
        let message = format!("{self} does not have the key with which machine {name} has joined");
        let hint = "only admins act for other machines; on that machine, repeat `quoin join` with a token for its name";
        Err(Refused::new(RefusalKind::Denied, "not_own", message, hint))
    }

    /// Whether it may replace a volume's name or contents. Controllers only need that for the disks of virtual machines.
    pub(super) fn may_replace(&self, volume: &Volume, verb: &str) -> Result<(), Refused> {
        if volume.settings.shared || self.principal().is_none_or(|own| own.role != Role::Controller) {
            return Ok(());
        }
        let message =
            format!("{self} may only {verb} shared volumes; volume `{}` needs the role admin", volume.name);
        Err(denied("not_allowed", message))
    }

    /// Whether it may watch a storage node's replicas.
    pub fn may_watch_node(&self, node: NodeId, state: &State) -> Result<(), Refused> {
        let is_own = self.principal().is_none_or(|own| is_node(node.0, &own.name, state));
        if is_own { Ok(()) } else { Err(self.speaks_for_other("WatchReplicas")) }
    }

    /// Whether it may watch a gateway's volumes.
    pub fn may_watch_gateway(&self, gateway: &str) -> Result<(), Refused> {
        if self.principal().is_none_or(|own| own.name == gateway) {
            Ok(())
        } else {
            Err(self.speaks_for_other("WatchGateway"))
        }
    }

    /// Whether it may read a snapshot of this volume. A gateway may if no guard keeps it out, or if it needs the snapshot
    /// for one that it has. Any gateway may read a snapshot with a hold, which is all that a `ReadOnlyMany` claim is. The hold of
    /// an import does not count.
    pub(super) fn may_read(
        &self,
        volume: VolumeId,
        snapshot: SnapshotId,
        state: &State,
    ) -> Result<(), Refused> {
        let Some(Principal { role: Role::Gateway, name }) = self.principal() else { return Ok(()) };
        let Some(volume) = state.volumes().get(&volume).filter(|volume| !volume.deleting) else {
            return Ok(());
        };
        let gateway = quoin_types::GatewayId(name.clone());
        let inherits = |own: &Volume| own.source.is_some_and(|source| source.snapshot == snapshot);
        let has_it = |own: &&Volume| {
            own.access.admits(&gateway) || own.attachment.as_ref().is_some_and(|at| at.gateway == gateway)
        };
        let is_admitted = volume.access.admits(&gateway);
        let is_held = volume
            .snapshot(snapshot)
            .is_some_and(|one| one.holds.iter().any(|hold| hold != quoin_cluster::rules::IMPORT_HOLD));
        if is_admitted || is_held || state.volumes_watched_by(&gateway).filter(has_it).any(inherits) {
            return Ok(());
        }
        let message = format!(
            "volume `{}` is not published to gateway {name}, which therefore may not read its snapshots",
            volume.name
        );
        Err(Refused {
            hint: "clone or export the snapshot, or let all gateways read it with `quoin snapshot hold`"
                .to_owned(),
            ..denied("not_published", message)
        })
    }

    fn speaks_for_other(&self, method: &str) -> Refused {
        let hint = "its `name` must be the one under which it has joined".to_owned();
        Refused {
            hint,
            ..denied("not_own", format!("{self} may call {method} only for itself and its own volumes"))
        }
    }
}

fn denied(code: &'static str, message: String) -> Refused {
    Refused::new(
        RefusalKind::Denied,
        code,
        message,
        "choose another identity with --identity, or ask an admin for a token with that role",
    )
}

/// Requests about a node that does not exist change nothing, and have answers of their own.
fn is_node(id: u64, name: &str, state: &State) -> bool {
    state.nodes().get(&NodeId(id)).is_none_or(|node| node.name == name)
}

fn is_of_node(request: &Request, name: &str, state: &State) -> bool {
    match request {
        Request::RegisterNode(request) => request.name == name,
        Request::NodeHeartbeat(request) => is_node(request.node, name, state),
        Request::ReportReplicas(request) => is_node(request.node, name, state),
        _ => false,
    }
}

fn is_of_gateway(request: &Request, name: &str, state: &State) -> bool {
    // Likewise for an attachment that has ended. A later epoch may belong to anybody by the time it is applied.
    let is_own = |volume, epoch| {
        state.volumes().get(&VolumeId(volume)).is_none_or(|volume| {
            let mut holders = volume.attachment.iter().filter(|attachment| attachment.epoch.0 == epoch);
            epoch <= volume.epoch.0 && holders.all(|attachment| attachment.gateway.0 == name)
        })
    };
    match request {
        Request::Attach(request) => request.gateway == name,
        Request::Detach(request) => request.gateway == name,
        Request::GatewayHeartbeat(request) => request.gateway == name,
        Request::SetContent(request) => request.gateway == name,
        Request::ReportFilesystem(request) => request.gateway == name,
        Request::SetReservations(request) => is_own(request.volume, request.epoch),
        Request::AnnounceLogin(request) => is_own(request.volume, request.epoch),
        // Its handler finds out which snapshot is meant.
        Request::Locate(_) => true,
        _ => false,
    }
}

/// A machine may drain and remove one of its nodes, as it may all of them. Only an admin opens one again.
fn retires_own_node(request: &Request, machine: &str, state: &State) -> bool {
    let name = match request {
        Request::SetNodeMode(request) if request.mode() == quoin_api::v1::NodeMode::Draining => &request.name,
        Request::RemoveNode(request) => &request.name,
        _ => return false,
    };
    state.joined_machine(machine).is_ok_and(|machine| state.nodes_of(machine).any(|node| node.name == *name))
}

/// The machine that a request is about.
fn machine_of(request: &Request) -> Option<&str> {
    match request {
        Request::GetMachine(request) => Some(&request.name),
        Request::AdmitRole(request) => Some(&request.machine),
        Request::FetchAuthorities(request) => Some(&request.machine),
        Request::DrainMachine(request) => Some(&request.name),
        Request::RemoveMachine(request) => Some(&request.name),
        _ => None,
    }
}

fn is_of_mover(request: &Request, name: &str) -> bool {
    match request {
        Request::MoverHeartbeat(request) => request.name == name,
        Request::Locate(_) => true,
        _ => false,
    }
}
