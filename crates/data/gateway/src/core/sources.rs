//! Connects volumes with their sources. The gateway's reader fetches them (rule N7), whether they are snapshots or backups.

use super::Core;
use super::exports::Asker;
use super::volume::SourceOrder;
use quoin_replication::reader::{Answer, SnapshotRef};
use quoin_replication::writer::{Failure, Token};
use quoin_types::{Epoch, Moment, VolumeId};

/// A request of an attachment to its source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SourceTicket {
    volume: VolumeId,
    epoch: Epoch,
    token: Token,
}

impl Core {
    /// Takes the format of disks that the managers' last heartbeat allows writes to need. Every shard needs it.
    pub fn set_disk_format(&mut self, format: u32) {
        self.links.disk_format = format;
    }

    /// What they have said last.
    pub fn disk_format(&self) -> u32 {
        self.links.disk_format
    }

    /// Gives the reader what a volume wants from its source.
    pub(super) fn pass_source_orders(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        orders: Vec<(SnapshotRef, SourceOrder)>,
        now: Moment,
    ) {
        let asker = |token| Asker::Volume(SourceTicket { volume: id, epoch, token });
        for (source, order) in orders {
            match order {
                SourceOrder::Open => self.reader.open(source, None, now),
                SourceOrder::Ask(token, request) => self.reader.submit(source, asker(token), request, now),
                SourceOrder::AskInBackground(token, request) => {
                    self.reader.submit_in_background(source, asker(token), request, now);
                }
                SourceOrder::Cancel(token) => self.reader.withdraw(|other| *other == asker(token)),
                SourceOrder::Close => self.close_source(id, source),
            }
        }
    }

    pub(super) fn close_source(&mut self, id: VolumeId, source: SnapshotRef) {
        self.reader.withdraw(|asker| matches!(asker, Asker::Volume(ticket) if ticket.volume == id));
        self.reader.close(source);
    }

    pub(super) fn answer_volume(
        &mut self,
        ticket: SourceTicket,
        answer: Result<Answer, Failure>,
        now: Moment,
    ) {
        let volume = self.volumes.get_mut(&ticket.volume);
        if let Some(volume) = volume.filter(|volume| volume.attachment().epoch == ticket.epoch) {
            volume.on_source_answer(ticket.token, answer, now, &mut self.links);
            self.busy = true;
            self.collect_volume(ticket.volume, now);
        }
    }
}
