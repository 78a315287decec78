//! Clients that always do the same, so that what they get from a disk can be compared.

use crate::queue::{MICROSECOND, MILLISECOND, Nanos, SECOND};
use crate::world::World;
use quoin_types::BLOCK_BYTES;

const LOG_BYTES: u64 = 4 << 20;
const LARGE_BYTES: u64 = 1 << 20;
const LARGE_DEPTH: usize = 4;
/// The average pause of a modest client. It is long enough for its neighbours to fill a disk's queue.
const PAUSE: Nanos = 300 * MILLISECOND;

/// What the client of a volume does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Habit {
    /// Appends to a log durably, and reads from it, with one request at a time. Now and then it pauses.
    Modest,
    /// Appends so many bytes to a log, and flushes. A volume's further clients write beside it.
    Commits { bytes: u64 },
    /// Writes single blocks anywhere, as fast as it can.
    SmallWrites { depth: usize },
    /// The same with whole extents.
    LargeWrites,
    /// Keeps so many requests of this size open, anywhere.
    Bulk { bytes: u64, depth: usize, reads_permille: u64 },
}

impl World {
    /// Makes the client's next request, if it may. Returns the average time until the one after that.
    pub(super) fn follow_habit(&mut self, index: usize, habit: Habit) -> Nanos {
        let client = &self.clients[index];
        let (open, blocks, logged) = (client.pending.len(), client.size_bytes / BLOCK_BYTES, client.answers);
        let random = &mut self.workload.random;
        let anywhere = random.below(blocks) * BLOCK_BYTES;
        // Nobody is greedy before all have begun.
        match if self.steady_since.is_some() { habit } else { Habit::Modest } {
            Habit::Modest => {
                if open == 0
                    && self.steady_since.is_some()
                    && self.setup.culprit.is_none()
                    && random.one_in(20)
                {
                    return PAUSE;
                }
                if open == 0 && logged > 0 && random.permille(300) {
                    let written = random.below(logged.min(blocks)) * BLOCK_BYTES;
                    self.ask_read(index, written, BLOCK_BYTES, false);
                } else if open == 0 {
                    self.ask_write(index, logged % blocks * BLOCK_BYTES, BLOCK_BYTES, true, false);
                }
                return 3 * MILLISECOND;
            }
            Habit::Commits { .. } if self.clients_of(self.clients[index].volume).next() != Some(index) => {
                quoin_types::mark!("habits.client_writes_beside_commits");
                self.clients[index].habit = Some(Habit::SmallWrites { depth: 1 });
            }
            Habit::Commits { .. } if open == 0 && logged % 2 == 1 => self.ask_flush(index),
            Habit::Commits { bytes } if open == 0 => {
                self.ask_write(index, logged / 2 % (LOG_BYTES / bytes) * bytes, bytes, false, false);
            }
            Habit::SmallWrites { depth } if open < depth => {
                self.ask_write(index, anywhere, BLOCK_BYTES, false, false);
            }
            Habit::LargeWrites if open < LARGE_DEPTH => {
                self.ask_write(index, anywhere / LARGE_BYTES * LARGE_BYTES, LARGE_BYTES, false, false);
            }
            Habit::Bulk { bytes, depth, reads_permille } => {
                let offset = anywhere / bytes * bytes;
                match (open < depth).then(|| self.workload.random.permille(reads_permille)) {
                    Some(true) => self.ask_read(index, offset, bytes, false),
                    Some(false) => self.ask_write(index, offset, bytes, false, false),
                    None => {}
                }
                // After a first burst, it asks for twice as much as a link carries. A local copy would give it any amount.
                let asked = self.clients[index].asked_in_bulk;
                if let Some(rate) = self.setup.link_bytes_per_second.filter(|_| asked >= depth) {
                    let wanted = (2 * rate).min(self.workload.bulk_bytes_per_second_max);
                    return (bytes * SECOND / wanted).max(200 * MICROSECOND);
                }
                self.clients[index].asked_in_bulk += 1;
            }
            Habit::Commits { .. } | Habit::SmallWrites { .. } | Habit::LargeWrites => {}
        }
        200 * MICROSECOND
    }
}
