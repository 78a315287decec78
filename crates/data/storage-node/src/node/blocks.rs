//! Answers gateways' questions about the state of blocks, at once from the engine's maps.

use super::{Fatal, Node, refusal_or_fatal};
use quoin_types::SessionId;
use quoin_wire::{BlockStatus, BlockStatusReply, Message};

impl Node {
    pub(super) fn on_block_status(&mut self, session: SessionId, request: &BlockStatus) -> Result<(), Fatal> {
        let BlockStatus { id, replica, epoch, after, offset, length, since, for_write } = *request;
        let range = offset..offset.saturating_add(length);
        let result = match self.may_read_range(replica, epoch, after, &range) {
            Ok(()) => {
                let runs = match for_write {
                    false => self.engine.block_runs(replica, since, offset, length),
                    true => self.engine.runs_in_place(replica, offset, length),
                };
                match runs {
                    Ok(runs) => Ok(runs),
                    Err(error) => Err(refusal_or_fatal(error)?),
                }
            }
            Err(refusal) => Err(refusal),
        };
        self.counters.refused += u64::from(result.is_err());
        self.send(session, Message::BlockStatusReply(BlockStatusReply { id, replica, result }));
        Ok(())
    }
}
