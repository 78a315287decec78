//! Ends the attachments of gateway processes that have certainly ended. A gateway that is only silent keeps its volumes,
//! because it may still be serving clients; see `abandoned` for the exception.

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::Detach;
use quoin_cluster::{Attachment, Command, State, Volume};
use quoin_types::{GatewayId, InstanceId};

/// The most attachments that are ended in one run.
const AT_ONCE: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct EndedAttachments;

impl Duty for EndedAttachments {
    fn run(&mut self, View { state, live, .. }: View<'_>) -> Vec<Command> {
        let ended = state.attached_processes().filter(|(gateway, process)| live.has_ended(gateway, *process));
        let attached = ended.flat_map(|(gateway, process)| served_by(state, gateway, process));
        // A process that has just attached may not have reported yet.
        let old = attached.filter(|(volume, attachment)| !live.is_attaching(volume, &attachment.gateway));
        old.take(AT_ONCE).map(|(volume, attachment)| detach(volume, attachment, false)).collect()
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
