//! Has an I/O thread read the map entries that the page cache lacks, before the node's own thread uses them.
//!
//! A message that must keep its order waits in [`super::held`] meanwhile. Any other travels with the job. Either way,
//! its entries are not checked a second time, so it makes progress however little the cache holds.

use super::pull::PullId;
use super::read_ahead::Window;
use super::reads::PendingPlan;
use super::snapshots::view;
use super::{Fatal, Node, Output, ReadJob};
use quoin_store::{MapRead, View};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, SessionId};
use quoin_wire::{Changes, Fetch, List, Message, Read, ReadSnapshot};

/// Names the entries that a held message waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Ticket(pub(super) u64);

/// What to do when the entries are cached.
#[derive(Clone, Copy)]
pub(super) enum Then {
    Release(Ticket),
    Read(Read),
    ReadAhead(ReplicaId, Window),
    ReadSnapshot(ReadSnapshot),
    SnapshotChanges(Changes),
    Fetch(Fetch),
    List(List),
    Fold,
    Survey,
}

impl Node {
    pub(super) fn read_entries(&mut self, session: SessionId, entries: MapRead, then: Then) {
        self.counters.map_reads += 1;
        let job = ReadJob::new(session, PendingPlan::Entries(entries, then));
        self.outputs.push(Output::Read(ReadJob { stopwatch: self.stopwatch, ..job }));
    }

    pub(super) fn entries_read(&mut self, session: SessionId, then: Then) -> Result<(), Fatal> {
        match then {
            Then::Release(ticket) => {
                self.held.entries_read(ticket);
                Ok(())
            }
            Then::Read(read) => self.plan_read(session, read),
            Then::ReadAhead(id, window) => {
                self.plan_read_ahead(id, window);
                Ok(())
            }
            Then::ReadSnapshot(read) => self.plan_snapshot_read(session, read),
            Then::SnapshotChanges(asked) => self.finish_snapshot_changes(session, &asked),
            Then::Fetch(fetch) => self.plan_fetch(session, &fetch),
            Then::List(list) => self.answer_list(session, &list),
            Then::Fold => self.fold(),
            Then::Survey => self.take_survey_step(),
        }
    }

    /// Begins to read what a gateway's message needs, if that has to keep its order.
    pub(super) fn read_entries_for_gateway(&mut self, message: &Message) -> Option<Ticket> {
        let entries = match message {
            Message::Write(write) => {
                self.engine.uncached(write.replica, View::Live, write.offset, write.data.len() as u64)
            }
            Message::Erase(erase) => {
                self.engine.uncached(erase.replica, View::Live, erase.offset, erase.length)
            }
            Message::Zero(zero) => self.engine.uncached_to_zero(zero.replica, zero.offset, zero.length),
            Message::BlockStatus(request) => {
                self.engine.uncached_for_runs(request.replica, request.since, request.offset, request.length)
            }
            Message::Changes(asked) => self.uncached_for_changes(asked),
            Message::Compare(asked) => {
                let length = u64::from(asked.count) * EXTENT_BYTES;
                self.engine.uncached(asked.replica, view(asked.view), asked.first.byte_offset(), length)
            }
            _ => None,
        };
        entries.map(|entries| self.hold_for(entries))
    }

    /// The same for a peer's answer.
    pub(super) fn read_entries_for_pull(&mut self, id: PullId, message: &Message) -> Option<Ticket> {
        let (replica, since) = self.pulls.resyncs(id)?;
        let entries = match message {
            Message::FetchReply(reply) => {
                self.engine.uncached(replica, View::Live, reply.extent.byte_offset(), EXTENT_BYTES)
            }
            // The replica's own changes are listed next.
            Message::SnapshotList(_) => {
                self.engine.uncached_changes(replica, View::Live, since, ExtentIndex::ZERO)
            }
            _ => None,
        };
        entries.map(|entries| self.hold_for(entries))
    }

    fn hold_for(&mut self, entries: MapRead) -> Ticket {
        let ticket = self.held.await_entries();
        self.read_entries(ReadJob::NO_SESSION, entries, Then::Release(ticket));
        ticket
    }
}
