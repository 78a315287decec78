//! The names of states: in snake_case for JSON, and with spaces instead of underscores for people.

use super::paint::Mood;
use quoin_api::v1::{
    Gateway, ManagerRole, MoverRepository, MoverStatus, NodeHealth, NodeMode, Replica, ReplicaHealth,
    ReplicaReason, ReplicaRole, ReplicaState, SnapshotState, VolumeState,
};

pub(crate) const fn volume_state(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Unspecified => "unknown",
        VolumeState::Creating => "creating",
        VolumeState::Ready => "ready",
        VolumeState::Deleting => "deleting",
    }
}

pub(crate) const fn manager_role(role: ManagerRole) -> &'static str {
    match role {
        ManagerRole::Voter | ManagerRole::Unspecified => "voter",
        ManagerRole::Joining => "joining",
        ManagerRole::Waiting => "waiting",
    }
}

pub(crate) const fn replica_state(state: ReplicaState) -> &'static str {
    match state {
        ReplicaState::Unspecified => "unknown",
        ReplicaState::Creating => "creating",
        ReplicaState::Ready => "ready",
        ReplicaState::Dropping => "dropping",
    }
}

pub(crate) const fn replica_health(health: ReplicaHealth) -> &'static str {
    match health {
        ReplicaHealth::Unspecified | ReplicaHealth::Unknown => "unknown",
        ReplicaHealth::InSync => "in_sync",
        ReplicaHealth::CatchingUp => "catching_up",
        ReplicaHealth::Missing => "missing",
        ReplicaHealth::Failed => "failed",
    }
}

/// A replica's role in its segment's configuration. One that is only to be dropped has none.
pub(crate) const fn replica_role(role: ReplicaRole) -> &'static str {
    match role {
        ReplicaRole::Unspecified => "none",
        ReplicaRole::Voter => "voter",
        ReplicaRole::Learner => "learner",
        ReplicaRole::Incoming => "incoming",
        ReplicaRole::Outgoing => "outgoing",
    }
}

pub(crate) fn snapshot_state(snapshot: &quoin_api::v1::Snapshot) -> &'static str {
    match snapshot.state() {
        _ if snapshot.incomplete => "incomplete",
        SnapshotState::Unspecified => "unknown",
        SnapshotState::Taking => "taking",
        SnapshotState::Ready => "ready",
    }
}

pub(crate) const fn node_health(health: NodeHealth) -> &'static str {
    match health {
        NodeHealth::Unspecified => "unknown",
        NodeHealth::Online => "online",
        NodeHealth::Unreachable => "unreachable",
        NodeHealth::Refused => "refused",
        NodeHealth::Faulty => "faulty",
    }
}

pub(crate) const fn node_mode(mode: NodeMode) -> &'static str {
    match mode {
        NodeMode::Unspecified | NodeMode::Open => "open",
        NodeMode::Cordoned => "cordoned",
        NodeMode::Draining => "draining",
    }
}

pub(crate) fn gateway_state(gateway: &Gateway) -> &'static str {
    match (gateway.stopped, gateway.online) {
        (true, _) => "stopped",
        (false, false) => "unreachable",
        (false, true) if has_reported(gateway) => "online",
        // A new leader gives every gateway time to report, even one that is long gone.
        (false, true) => "unknown",
    }
}

/// Whether the current leader has a report of the gateway, and does not only know it from its volumes.
pub(crate) fn has_reported(gateway: &Gateway) -> bool {
    !gateway.instance.is_empty()
}

/// The version that a role reports, without the commit.
pub(crate) fn version(reported: &str) -> &str {
    reported.split_once('+').map_or(reported, |(version, _)| version)
}

/// The commit in the version that a role reports.
pub(crate) fn commit(reported: &str) -> Option<String> {
    reported.split_once('+').map(|(_, commit)| commit.to_owned())
}

/// Version and commit as one word, for tables.
pub(crate) fn build(reported: &str) -> String {
    if reported.is_empty() { "unknown" } else { reported }.to_owned()
}

/// `1 copy`, `2 copies`.
pub(crate) fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// Why a replica was made.
pub(crate) const fn replica_reason(reason: ReplicaReason) -> &'static str {
    match reason {
        ReplicaReason::Unspecified => "unknown",
        ReplicaReason::Created => "created",
        ReplicaReason::Requested => "requested",
        ReplicaReason::Repair => "repair",
        ReplicaReason::Drain => "drain",
        ReplicaReason::Balance => "balance",
        ReplicaReason::Local => "local",
        ReplicaReason::Found => "found",
        ReplicaReason::Outdated => "outdated",
        ReplicaReason::GivenUp => "given_up",
        ReplicaReason::Salvaged => "salvaged",
    }
}

/// Whether a replica has lost its vote, and is kept until it has caught up or is replaced.
pub(crate) fn is_outdated(replica: &Replica) -> bool {
    matches!(replica.reason(), ReplicaReason::Outdated | ReplicaReason::GivenUp)
        && replica.role() == ReplicaRole::Learner
}

/// A time in UTC, to the second, unless it is unknown.
pub(crate) fn time(unix_ms: u64) -> Option<String> {
    let time = jiff::Timestamp::from_second(i64::try_from(unix_ms / 1000).ok()?).ok()?;
    (unix_ms > 0).then(|| time.to_string())
}

pub(crate) const fn mover_state(mover: &MoverStatus) -> (Mood, &'static str) {
    if mover.online { (Mood::Good, "online") } else { (Mood::Bad, "unreachable") }
}

pub(crate) const fn repository_state(repository: &MoverRepository) -> (Mood, &'static str) {
    match (repository.id.is_empty(), repository.trouble.is_empty()) {
        (false, _) => (Mood::Good, "open"),
        (true, true) => (Mood::Watch, "opening"),
        (true, false) => (Mood::Bad, "unusable"),
    }
}

/// Whether a cluster refuses everybody without a certificate.
pub(crate) const fn security(is_secure: bool) -> &'static str {
    if is_secure { "secure" } else { "open" }
}
