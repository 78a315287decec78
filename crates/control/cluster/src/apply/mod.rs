//! Carries out the commands that change the state, with one file for each group of them. Each command checks everything
//! before it changes anything, so a refused one leaves no trace.

mod attachments;
mod changes;
mod health;
mod iscsi;
mod managers;
mod node_modes;
mod nodes;
mod outdated;
mod publications;
mod quotas;
mod remove_node;
mod replicas;
mod retire;
mod salvage;
mod snapshots;
mod volumes;

pub use managers::{keep_managers, put_manager};
pub use nodes::{check_next_start, check_unformatted_disk};
pub use publications::{check_admitted, check_unpublished};
pub(crate) use retire::unwritten_on;

use crate::amendment::Amendment;
use crate::command::{Command, Outcome, Proposal};
use crate::managers::Manager;
use crate::refusal::Refusal;
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{ClusterId, VolumeId};
use std::collections::BTreeMap;

/// Carries out an entry of the log. A request that was proposed several times is carried out once.
pub fn apply_proposal(state: &mut State, proposal: &Proposal) -> Result<Outcome, Refusal> {
    if let Some(outcome) = state.answered.get(proposal.request) {
        return Ok(outcome);
    }
    state.events.unix_ms = proposal.unix_ms;
    let outcome = apply(state, &proposal.command)?;
    state.answered.insert(proposal.request, outcome);
    Ok(outcome)
}

/// Carries out a command. If it is refused, the state stays as it was.
pub fn apply(state: &mut State, command: &Command) -> Result<Outcome, Refusal> {
    // Changes are marked with the new revision; a refused command gives it back.
    state.revision += 1;
    let changes_roster = changes_roster(state, command);
    let result = dispatch(state, command);
    if result.is_err() {
        state.revision -= 1;
    } else if changes_roster {
        state.index.roster = state.revision;
        if let (
            Command::RemoveNode { node, .. }
            | Command::SetNodeMode { node, .. }
            | Command::LabelNode { node, .. },
            _,
        )
        | (_, Ok(Outcome::Node(node))) = (command, &result)
        {
            state.index.entries.insert(*node, state.revision);
        }
    }
    result
}

fn changes_roster(state: &State, command: &Command) -> bool {
    match command {
        Command::RegisterNode(node) => state.node_of_disk(node.disk).is_none(),
        Command::RemoveNode { .. }
        | Command::SetNodeMode { .. }
        | Command::LabelNode { .. }
        | Command::SetQuota { .. }
        | Command::SetOvercommit { .. } => true,
        _ => false,
    }
}

fn dispatch(state: &mut State, command: &Command) -> Result<Outcome, Refusal> {
    match command {
        Command::InitCluster { cluster_id, managers } => init_cluster(state, *cluster_id, managers),
        Command::RegisterNode(node) => nodes::register(state, node),
        Command::RemoveNode { node, disk, start_count } => {
            remove_node::remove(state, *node, *disk, *start_count)
        }
        Command::SetNodeMode { node, mode } => node_modes::set(state, *node, *mode),
        Command::LabelNode { node, set, remove } => node_modes::label(state, *node, set, remove),
        Command::ExcuseNodes { nodes, at, until } => node_modes::excuse(state, nodes, *at, *until),
        Command::ReportReplicas { node, disk, created, dropped } => {
            replicas::report(state, *node, *disk, created, dropped)
        }
        Command::CreateVolume {
            name,
            size_bytes,
            segment_bytes,
            replicas,
            min_replicas,
            durability,
            placement,
            labels,
            guarded,
            candidates,
        } => {
            let wanted = volumes::Wanted {
                name,
                size_bytes: *size_bytes,
                segment_bytes: *segment_bytes,
                replicas: *replicas,
                min_replicas: *min_replicas,
                durability: *durability,
                placement,
                labels,
                guarded: *guarded,
            };
            volumes::create(state, &wanted, candidates)
        }
        Command::DeleteVolume { name, expected_epoch } => volumes::delete(state, name, *expected_epoch),
        Command::AmendVolume { volume, amendment } => {
            amend(state, *volume, amendment).map(|()| Outcome::Volume(*volume))
        }
        Command::ResizeVolume { name, size_bytes, candidates } => {
            volumes::resize(state, name, *size_bytes, candidates)
        }
        Command::Attach { volume, gateway, instance, expected_epoch } => {
            attachments::attach(state, volume, gateway, *instance, *expected_epoch)
        }
        Command::Detach { volume, gateway, epoch, clean } => {
            attachments::detach(state, volume, gateway, *epoch, *clean)
        }
        Command::AssignSteward { volume, gateway, instance, expected_epoch } => {
            attachments::assign_steward(state, *volume, gateway, *instance, *expected_epoch)
        }
        Command::MarkLossy { volume, epoch } => attachments::mark_lossy(state, *volume, *epoch),
        Command::BeginChange { volume, epoch, replicas, segments } => {
            changes::begin(state, *volume, *epoch, *replicas, segments)
        }
        Command::EnterJoint { volume, epoch, segments } => {
            changes::enter_joint(state, *volume, *epoch, segments)
        }
        Command::FinishChange { volume, epoch, segments } => {
            changes::finish(state, *volume, *epoch, segments)
        }
        Command::AbortChange { volume, epoch, segments } => changes::abort(state, *volume, *epoch, segments),
        Command::Shrink { volume, epoch, segment, remove } => {
            changes::shrink(state, *volume, *epoch, *segment, *remove)
        }
        Command::BeginSnapshot { volume, name } => snapshots::begin(state, volume, name),
        Command::CommitSnapshot { volume, snapshot, epoch, size_bytes } => {
            snapshots::commit(state, *volume, *snapshot, *epoch, *size_bytes)
        }
        Command::DeleteSnapshot { volume, name } => snapshots::delete(state, volume, name),
        Command::Upgrade { history, directories } => managers::upgrade(state, *history, directories),
        Command::RaiseFormat { format, members } => managers::raise_format(state, *format, members),
        Command::Note { kind, subject, text } => {
            state.record_once(kind, subject, text.clone());
            Ok(Outcome::Done)
        }
        Command::RelocateManager { id, address } => managers::relocate(state, *id, address),
        Command::SetQuota { prefix, bytes } => quotas::set(state, prefix, *bytes),
        Command::SetOvercommit { percent } => Ok(quotas::set_overcommit(state, *percent)),
        Command::ChangeHealth { at, changes } => Ok(health::change(state, *at, changes)),
    }
}

fn amend(state: &mut State, id: VolumeId, amendment: &Amendment) -> Result<(), Refusal> {
    match amendment {
        Amendment::Modify(wanted) => volumes::modify(state, id, wanted),
        Amendment::Publish(wanted) => publications::publish(state, id, wanted),
        Amendment::Withdraw(gateway) => publications::withdraw(state, id, gateway),
        Amendment::Fenced(epoch) => publications::fenced(state, id, *epoch),
        Amendment::SetContent(gateway, content) => publications::set_content(state, id, gateway, *content),
        Amendment::DeleteUnused => volumes::delete_unused(state, id),
        Amendment::SetReservations(epoch, next) => iscsi::set_reservations(state, id, *epoch, next),
        Amendment::ClearReservations => iscsi::clear_reservations(state, id),
        Amendment::HandOver(gateway) => iscsi::hand_over(state, id, gateway),
        Amendment::Readmit(epoch, segments) => outdated::readmit(state, id, *epoch, segments),
        Amendment::DropOutdated(epoch, segments) => outdated::drop_all(state, id, *epoch, segments),
        Amendment::PlaceAgain(wanted) => retire::place_again(state, id, wanted),
        Amendment::Salvage(wanted) => salvage::salvage(state, id, wanted),
    }
}

fn init_cluster(
    state: &mut State,
    cluster_id: ClusterId,
    managers: &BTreeMap<u64, String>,
) -> Result<Outcome, Refusal> {
    if let Some(known) = state.cluster_id {
        return Err(Refusal::ClusterExists(known));
    }
    state.cluster_id = Some(cluster_id);
    let numbered = |(id, address): (&u64, &String)| (*id, Manager::numbered(*id, address.clone()));
    state.managers = managers.iter().map(numbered).collect();
    Ok(Outcome::Done)
}

/// The volume, unless it is deleted.
fn living(state: &State, id: VolumeId) -> Result<&Volume, Refusal> {
    state.volumes.get(&id).filter(|volume| !volume.deleting).ok_or(Refusal::VolumeGone(id))
}
