//! Answers the requests of peers that resync (rules S1, N4). Fetches are served like reads.

use super::snapshots::view;
use super::uncached::Then;
use super::{Fatal, Node, refusal_or_fatal};
use quoin_types::{Seq, SessionId};
use quoin_wire::{List, ListReply, Message, PullHeader, Refusal, SnapshotList, SnapshotPoint};

/// The most extents in one list.
const LIST_MAX: u32 = 8192;

impl Node {
    /// Whether a peer may pull from the replica. Returns the replica's position.
    pub(super) fn may_pull(&self, header: PullHeader) -> Result<Seq, Refusal> {
        let replica = self.replicas.get(&header.replica).ok_or(Refusal::UnknownReplica)?;
        replica.may_pull(header)?;
        Ok(replica.state().seq)
    }

    pub(super) fn on_list_snapshots(&mut self, session: SessionId, header: PullHeader) {
        let result = self.may_pull(header);
        // N4: snapshots of a mixed replica beyond its state belong to no valid history.
        let of_the_state = |position| {
            let snapshots = self.snapshots_of(header.replica);
            (position, snapshots.into_iter().filter(|snapshot| snapshot.seq <= position).collect())
        };
        let result: Result<(_, Vec<SnapshotPoint>), _> = result.map(of_the_state);
        self.send(session, Message::SnapshotList(SnapshotList { replica: header.replica, result }));
    }

    pub(super) fn on_list(&mut self, session: SessionId, list: &List) -> Result<(), Fatal> {
        if self.may_pull(list.header).is_ok()
            && let Some(entries) =
                self.engine.uncached_changes(list.header.replica, view(list.view), list.since, list.from)
        {
            self.read_entries(session, entries, Then::List(*list));
            return Ok(());
        }
        self.answer_list(session, list)
    }

    pub(super) fn answer_list(&mut self, session: SessionId, list: &List) -> Result<(), Fatal> {
        let result = match self.may_pull(list.header) {
            Ok(position) => {
                let max = list.max.min(LIST_MAX) as usize;
                match self.engine.changed_since(
                    list.header.replica,
                    view(list.view),
                    list.since,
                    list.from,
                    max,
                ) {
                    Ok(changed) => Ok((position, changed.into_iter().map(|(extent, _)| extent).collect())),
                    Err(error) => Err(refusal_or_fatal(error)?),
                }
            }
            Err(refusal) => Err(refusal),
        };
        self.send(session, Message::ListReply(ListReply { replica: list.header.replica, result }));
        Ok(())
    }
}
