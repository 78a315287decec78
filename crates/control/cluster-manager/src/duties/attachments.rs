//! Ends the attachments of gateway processes that have certainly ended. A gateway that is only silent keeps its volumes,
//! because it may still be serving clients; see `abandoned` for the exception.
//!
//! It also ends the attachments that their gateways do not have, because a `Detach` or the reply to an `Attach` was lost.
//! Those would hold up fences, snapshots and repairs until the next client comes (rules C4, T7).

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::Detach;
use quoin_cluster::{Attachment, ClusterTime, Command, State, Volume};
use quoin_types::{Epoch, GatewayId, InstanceId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most attachments that are ended in one run.
const AT_ONCE: usize = 128;
/// How long a gateway's reports may lack its attachment.
const UNREPORTED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct EndedAttachments {
    /// Since when the reports have lacked each attachment.
    unreported: BTreeMap<(VolumeId, Epoch), ClusterTime>,
}

impl EndedAttachments {
    fn lost<'a>(&mut self, View { state, live, .. }: View<'a>) -> Vec<(&'a Volume, &'a Attachment)> {
        let before = std::mem::take(&mut self.unreported);
        // Counting saves a visit to every volume of the cluster. A volume that a gateway has just lost can make up for a
        // missing one, so those that were missing before are examined in any case.
        let short =
            live.online_gateways().filter(|(id, report)| report.attachments.len() < state.attached_count(id));
        let earlier = before.keys().filter_map(|(id, _)| state.volumes().get(id));
        for volume in short.flat_map(|(id, _)| state.volumes_attached_to(id)).chain(earlier) {
            if let Some(attachment) = volume.serving()
                && live
                    .gateways()
                    .get(&attachment.gateway)
                    .is_some_and(|report| report.instance == attachment.instance)
                && live.attachment_report(volume).is_none()
            {
                let key = (volume.id, attachment.epoch);
                self.unreported.insert(key, before.get(&key).copied().unwrap_or(live.now()));
            }
        }
        let lost = self.unreported.iter().filter_map(|((id, _), since)| {
            let volume = state.volumes().get(id)?;
            // Time alone proves nothing: the gateway may have been cut off from the managers right after their reply.
            let is_confirmed = live.is_report_newer(volume, since.after(UNREPORTED_MAX));
            is_confirmed.then_some((volume, volume.serving()?))
        });
        lost.collect()
    }
}

impl Duty for EndedAttachments {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        let ended = state.attached_processes().filter(|(gateway, process)| live.has_ended(gateway, *process));
        let attached = ended.flat_map(|(gateway, process)| served_by(state, gateway, process));
        // A process that has just attached may not have reported yet.
        let old = attached.filter(|(volume, attachment)| !live.is_attaching(volume, &attachment.gateway));
        let all = old.chain(self.lost(view));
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
