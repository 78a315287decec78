//! The names of states: in snake_case for JSON, and with spaces instead of underscores for people.

use quoin_api::v1::{
    Fill, Gateway, MachineState, Manager, ManagerRole, MoverRepository, MoverStatus, Node, NodeHealth,
    NodeMode, Publication, Replica, ReplicaHealth, ReplicaReason, ReplicaRole, ReplicaState, SnapshotState,
    Volume, VolumeState,
};
use quoin_types::units::size::Size;

/// How good the news is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Mood {
    /// All is well.
    Good,
    /// Neither good nor bad.
    #[default]
    Plain,
    /// It should get better by itself, or is not known.
    Watch,
    /// Something has failed.
    Bad,
}

/// The state of a volume.
pub const fn volume_state(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Unspecified => "unknown",
        VolumeState::Creating => "creating",
        VolumeState::Ready => "ready",
        VolumeState::Deleting => "deleting",
    }
}

/// The state of a machine.
pub const fn machine_state(state: MachineState) -> (Mood, &'static str) {
    match state {
        MachineState::Unspecified => (Mood::Watch, "unknown"),
        MachineState::Up => (Mood::Good, "up"),
        MachineState::Degraded => (Mood::Watch, "degraded"),
        MachineState::Down => (Mood::Bad, "down"),
    }
}

/// The role of a manager.
pub const fn manager_role(role: ManagerRole) -> &'static str {
    match role {
        ManagerRole::Voter | ManagerRole::Unspecified => "voter",
        ManagerRole::Joining => "joining",
        ManagerRole::Waiting => "waiting",
    }
}

/// The state of a manager, for people. One that is not a member is not missed.
pub fn manager_state(manager: &Manager) -> (Mood, &'static str) {
    match manager.role() {
        ManagerRole::Waiting => (Mood::Watch, "not a member"),
        _ if !manager.reachable => (Mood::Bad, "unreachable"),
        ManagerRole::Joining => (Mood::Watch, "joining"),
        _ if manager.leader => (Mood::Good, "leader"),
        _ => (Mood::Good, "follower"),
    }
}

/// The state of a replica.
pub const fn replica_state(state: ReplicaState) -> &'static str {
    match state {
        ReplicaState::Unspecified => "unknown",
        ReplicaState::Creating => "creating",
        ReplicaState::Ready => "ready",
        ReplicaState::Dropping => "dropping",
    }
}

/// The health of a replica.
pub const fn replica_health(health: ReplicaHealth) -> &'static str {
    match health {
        ReplicaHealth::Unspecified | ReplicaHealth::Unknown => "unknown",
        ReplicaHealth::InSync => "in_sync",
        ReplicaHealth::CatchingUp => "catching_up",
        ReplicaHealth::Missing => "missing",
        ReplicaHealth::Failed => "failed",
    }
}

/// A replica's role in its segment's configuration. One that is only to be dropped has none.
pub const fn replica_role(role: ReplicaRole) -> &'static str {
    match role {
        ReplicaRole::Unspecified => "none",
        ReplicaRole::Voter => "voter",
        ReplicaRole::Learner => "learner",
        ReplicaRole::Incoming => "incoming",
        ReplicaRole::Outgoing => "outgoing",
    }
}

/// The state of a snapshot.
pub fn snapshot_state(snapshot: &quoin_api::v1::Snapshot) -> &'static str {
    match snapshot.state() {
        _ if snapshot.incomplete => "incomplete",
        SnapshotState::Unspecified => "unknown",
        SnapshotState::Taking => "taking",
        SnapshotState::Ready => "ready",
    }
}

/// The health of a storage node.
pub const fn node_health(health: NodeHealth) -> (Mood, &'static str) {
    match health {
        NodeHealth::Unspecified => (Mood::Watch, "unknown"),
        NodeHealth::Online => (Mood::Good, "online"),
        NodeHealth::Unreachable => (Mood::Bad, "unreachable"),
        NodeHealth::Refused => (Mood::Bad, "refused"),
        NodeHealth::Faulty => (Mood::Bad, "faulty"),
    }
}

/// `1 GiB of 10 GiB`. A disk from which the leader has no report is not called empty.
pub fn node_space(node: &Node) -> String {
    let used = node.reported_used_bytes().map_or_else(|| "?".to_owned(), |bytes| Size(bytes).to_string());
    format!("{used} of {}", Size(node.usable_bytes()))
}

/// Whether a storage node's disk keeps failing.
pub fn has_failing_disk(node: &Node) -> bool {
    node.disk_record.is_some_and(|record| record.failing)
}

/// The record of a storage node's disk, and the damage that is left.
pub fn node_damage(node: &Node) -> (Mood, String) {
    // A node that has not reported may have damage left.
    let is_current = node.health() != NodeHealth::Unreachable && node.reported_used_bytes().is_some();
    let left = match node.damaged_extents {
        0 if is_current => "nothing left to repair".to_owned(),
        0 => "no current report".to_owned(),
        1 => "1 extent, not repaired yet".to_owned(),
        more => format!("{more} extents, not repaired yet"),
    };
    match node.disk_record.and_then(|record| record.errors) {
        Some(errors) if has_failing_disk(node) => {
            (Mood::Bad, format!("the disk keeps failing: {errors} on record; {left}"))
        }
        Some(errors) if errors.count() > 0 => (Mood::Watch, format!("{errors} on record; {left}")),
        _ if node.damaged_extents > 0 => (Mood::Watch, left),
        Some(_) if is_current => (Mood::Plain, "none".to_owned()),
        _ => (Mood::Plain, left),
    }
}

/// Whether a storage node gets new copies.
pub const fn node_mode(mode: NodeMode) -> &'static str {
    match mode {
        NodeMode::Unspecified | NodeMode::Open => "open",
        NodeMode::Cordoned => "cordoned",
        NodeMode::Draining => "draining",
    }
}

/// The state of a gateway.
pub fn gateway_state(gateway: &Gateway) -> (Mood, &'static str) {
    match (gateway.stopped, gateway.online) {
        (true, _) => (Mood::Plain, "stopped"),
        (false, false) => (Mood::Bad, "unreachable"),
        (false, true) if has_reported(gateway) => (Mood::Good, "online"),
        // A new leader gives every gateway time to report, even one that is long gone.
        (false, true) => (Mood::Watch, "unknown"),
    }
}

/// Whether the current leader has a report of the gateway, and does not only know it from its volumes.
pub fn has_reported(gateway: &Gateway) -> bool {
    !gateway.instance.is_empty()
}

/// The version that a role reports, without the commit.
pub fn version(reported: &str) -> &str {
    reported.split_once('+').map_or(reported, |(version, _)| version)
}

/// The commit in the version that a role reports.
pub fn commit(reported: &str) -> Option<String> {
    reported.split_once('+').map(|(_, commit)| commit.to_owned())
}

/// Version and commit as one word, for tables.
pub fn build(reported: &str) -> String {
    if reported.is_empty() { "unknown" } else { reported }.to_owned()
}

/// `1 copy`, `2 copies`.
pub fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// Why a replica was made.
pub const fn replica_reason(reason: ReplicaReason) -> &'static str {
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
        ReplicaReason::Degraded => "degraded",
        ReplicaReason::Spread => "spread",
        ReplicaReason::Relocation => "relocation",
    }
}

/// Whether a replica has lost its vote, and is kept until it has caught up or is replaced.
pub fn is_outdated(replica: &Replica) -> bool {
    matches!(replica.reason(), ReplicaReason::Outdated | ReplicaReason::GivenUp)
        && replica.role() == ReplicaRole::Learner
}

/// A time in UTC, to the second, unless it is unknown.
pub fn time(unix_ms: u64) -> Option<String> {
    let time = jiff::Timestamp::from_second(i64::try_from(unix_ms / 1000).ok()?).ok()?;
    (unix_ms > 0).then(|| time.to_string())
}

/// Whether a job's last attempt has failed, and it is going to be tried again.
pub fn is_failing(job: &quoin_api::v1::BackupJob) -> bool {
    job.stage() == quoin_api::v1::BackupJobStage::Pending && job.failures > 0
}

/// What stays if a volume is deleted, because its clones need it; nothing if it has none.
pub fn stays_for_clones(volume: &Volume) -> Option<String> {
    let others = volume.dependents.iter().filter(|dependent| dependent.volume != volume.name);
    let clones = Vec::from_iter(std::collections::BTreeSet::from_iter(others.map(|one| one.volume.clone())));
    let (noun, verb) = if clones.len() == 1 { ("clone", "is") } else { ("clones", "are") };
    (!clones.is_empty()).then(|| {
        format!(
            "Its {noun} {} will keep working. The data inherited from {} stays on the disks until the {noun} {verb} flattened or deleted.",
            crate::words::list(&clones),
            volume.name
        )
    })
}

/// The state of a mover.
pub const fn mover_state(mover: &MoverStatus) -> (Mood, &'static str) {
    if mover.online { (Mood::Good, "online") } else { (Mood::Bad, "unreachable") }
}

/// Whether a mover can use a repository.
pub fn repository_state(repository: &MoverRepository) -> (Mood, &'static str) {
    match (repository.id.is_empty(), repository.trouble.is_empty()) {
        (false, _) if repository_trouble(repository).is_some() => (Mood::Watch, "read-only"),
        (false, _) => (Mood::Good, "open"),
        (true, true) => (Mood::Watch, "opening"),
        (true, false) => (Mood::Bad, "unusable"),
    }
}

/// Why a mover cannot open a repository, or cannot write to it.
pub fn repository_trouble(repository: &MoverRepository) -> Option<&str> {
    let of_writing = repository.write_trial.iter().map(|trial| trial.trouble.as_str());
    std::iter::once(repository.trouble.as_str()).chain(of_writing).find(|trouble| !trouble.is_empty())
}

/// Whether a cluster refuses everybody without a certificate.
pub const fn security(is_secure: bool) -> &'static str {
    if is_secure { "secure" } else { "open" }
}

/// Which part a volume has among the sites. Only a primary admits clients.
pub const fn role(volume: &Volume) -> &'static str {
    match (&volume.standby, &volume.demotion) {
        (Some(_), _) => "standby",
        (None, Some(_)) => "demoted",
        (None, None) => "primary",
    }
}

/// The Kubernetes claim of a volume with these labels, as `NAMESPACE/NAME`.
pub fn claim(labels: &std::collections::BTreeMap<String, String>) -> Option<String> {
    let claim = labels.get("claim")?;
    Some(labels.get("namespace").map_or_else(|| claim.clone(), |namespace| format!("{namespace}/{claim}")))
}

/// What a volume that is ready is busy with, if anything.
pub fn activity(volume: &Volume) -> Option<String> {
    if volume.retained {
        return Some(if volume.bin.is_some() { "in the bin" } else { "retained" }.to_owned());
    }
    if volume.import.is_some() {
        return Some("importing".to_owned());
    }
    if role(volume) != "primary" {
        return Some(role(volume).to_owned());
    }
    if volume.rollback.is_some() {
        return Some("rolling back".to_owned());
    }
    if !volume.source_trouble.is_empty() {
        return Some("lacks its source".to_owned());
    }
    let percent = percent(volume.fill.as_ref()?).map(|percent| format!(" {percent} %"));
    let what = if volume.restoring().is_some() { "restoring" } else { "filling" };
    Some(format!("ready, {what}{}", percent.unwrap_or_default()))
}

fn percent(fill: &Fill) -> Option<u128> {
    (u128::from(fill.done_bytes) * 100).checked_div(u128::from(fill.total_bytes))
}

/// How far a fill is, and what holds it up.
pub fn progress(fill: &Fill) -> String {
    let done = percent(fill)
        .map(|percent| format!("{} of {} ({percent} %)", Size(fill.done_bytes), Size(fill.total_bytes)));
    match (done, fill.detail.as_str()) {
        (None, "") => "starting".to_owned(),
        (None, detail) => detail.to_owned(),
        (Some(done), "") => done,
        (Some(done), detail) => format!("{done}: {detail}"),
    }
}

/// The gateways that a guarded volume is published to, and whose turn it is.
pub fn publications(volume: &Volume) -> String {
    let describe = |known: &Publication| {
        let remarks = [
            (known.read_only && !known.withdrawn, ", read-only"),
            (known.withdrawn, ", which is being fenced"),
            (volume.shared && volume.serving_gateway() == Some(known.gateway.as_str()), ", whose turn it is"),
            (volume.successor == known.gateway, ", which is next"),
        ];
        let remarks: String =
            remarks.iter().filter(|(applies, _)| *applies).map(|(_, words)| *words).collect();
        format!("{}{remarks}", known.gateway)
    };
    let all: Vec<String> = volume.all_publications().iter().map(describe).collect();
    if all.is_empty() { "no gateway, so none may open it".to_owned() } else { all.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Attachment;

    #[test]
    fn publications_say_whose_turn_it_is() {
        let to = |gateway: &str, withdrawn| Publication {
            gateway: gateway.to_owned(),
            withdrawn,
            ..Default::default()
        };
        let volume = Volume {
            shared: true,
            publications: vec![to("a", true), to("b", false), to("c", false)],
            attachment: Some(Attachment { gateway: "b".to_owned(), ..Default::default() }),
            successor: "c".to_owned(),
            ..Default::default()
        };
        assert_eq!(publications(&volume), "a, which is being fenced; b, whose turn it is; c, which is next");
    }
}
