//! Ends the attachments of gateway processes that have certainly ended. A gateway that is only silent keeps its volumes,
//! because it may still be serving clients; see `abandoned` for the exception.
//!
//! It also ends the turns that their gateways do not have, because a `Detach` or the reply to an `Attach` was lost. Those
//! would hold up fences, snapshots and repairs until somebody asks for a turn (rule T7).

use super::Duty;
use crate::live::Presence;
use crate::view::View;
use quoin_cluster::commands::Detach;
use quoin_cluster::{Attachment, ClusterTime, Command, State, Volume};
use quoin_types::{Epoch, GatewayId, InstanceId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most attachments that are ended in one run.
const AT_ONCE: usize = 128;
/// How long a gateway's reports may lack its turn.
const UNREPORTED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct EndedAttachments {
    /// Since when the reports have lacked each turn that holds something up.
    unreported: BTreeMap<(VolumeId, Epoch), ClusterTime>,
}

impl EndedAttachments {
    fn lost_turns<'a>(&mut self, View { state, live, .. }: View<'a>) -> Vec<(&'a Volume, &'a Attachment)> {
        let before = std::mem::take(&mut self.unreported);
        let mut lost = Vec::new();
        for volume in state.tended_volumes().filter(|volume| volume.settings.shared) {
            if let Some(turn) = volume.serving()
                && live.gateway_presence(&turn.gateway) == Presence::Online
                && live.attachment_report(volume).is_none()
            {
                let since = before.get(&(volume.id, turn.epoch)).copied().unwrap_or(live.now());
                self.unreported.insert((volume.id, turn.epoch), since);
                if live.now().since(since) >= UNREPORTED_MAX {
                    lost.push((volume, turn));
                }
            }
        }
        lost
    }
}

impl Duty for EndedAttachments {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        let ended = state.attached_processes().filter(|(gateway, process)| live.has_ended(gateway, *process));
        let attached = ended.flat_map(|(gateway, process)| served_by(state, gateway, process));
        // A process that has just attached may not have reported yet.
        let old = attached.filter(|(volume, attachment)| !live.is_attaching(volume, &attachment.gateway));
        let all = old.chain(self.lost_turns(view));
        all.take(AT_ONCE).map(|(volume, attachment)| detach(volume, attachment, false)).collect()
    }
}

/// The volumes that a process serves to clients.
pub(super) fn served_by<'a>(
    state: &'a State,
    gateway: &'a GatewayId,
    process: InstanceId,
) -> impl Iterator<Item = (&'a Volume, &'a Attachment)> {
    let served = state.volumes_attached_to(gateway).filter_map(|volume| Some((volume, volume.serving()?)));
    served.filter(move |(_, attachment)| attachment.instance == process)
}

pub(super) fn detach(volume: &Volume, attachment: &Attachment, clean: bool) -> Command {
    ending(volume, attachment, clean).into()
}

/// Ends an attachment, whoever waits for it.
pub(super) fn ending(volume: &Volume, attachment: &Attachment, clean: bool) -> Detach {
    Detach {
        volume: volume.name.clone(),
        gateway: attachment.gateway.clone(),
        epoch: attachment.epoch,
        clean,
        unless_awaited: false,
    }
}
