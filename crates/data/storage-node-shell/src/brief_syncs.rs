//! Decides which thread waits for a sync: the node's own, if syncs are brief and only one gateway is active with few
//! requests at a time, or else another one.
//!
//! Another thread must be woken for a sync, and must wake this one when it has ended. With one request at a time, that
//! costs more than all the rest of the node's work, and this thread has nothing else to do. But all other requests wait
//! meanwhile. With several active connections, one sync should serve them all. With long syncs, there are requests that
//! need not wait for them.

use quoin_store::SyncJob;
use quoin_types::SessionId;
use std::cell::Cell;
use std::time::Duration;

/// The longest time that a brief sync takes, for which another request may have to wait.
const BRIEF_MAX: Duration = Duration::from_micros(400);
/// A session is the only active one after this many batches of messages in a row.
const ALONE_AFTER: u32 = 16;

/// How long syncs take, and which sessions are active.
#[derive(Debug)]
pub(super) struct BriefSyncs {
    /// The longest recent sync. Its influence fades with each new one.
    longest: Cell<Duration>,
    /// During a checkpoint, a sync may take as long as that, even if earlier ones were brief.
    checkpoint_runs: Cell<bool>,
    speaker: Cell<Option<SessionId>>,
    in_a_row: Cell<u32>,
}

impl BriefSyncs {
    /// Begins as if syncs were long.
    pub(super) fn new() -> Self {
        Self {
            longest: Cell::new(BRIEF_MAX * 2),
            checkpoint_runs: Cell::default(),
            speaker: Cell::default(),
            in_a_row: Cell::default(),
        }
    }

    /// A session has sent messages, or for `None`, a peer has answered.
    pub(super) fn note_messages(&self, speaker: Option<SessionId>) {
        let same = speaker.is_some() && self.speaker.replace(speaker) == speaker;
        self.in_a_row.set(if same { self.in_a_row.get().saturating_add(1) } else { 0 });
    }

    /// A sync has taken this long, on any thread.
    pub(super) fn took(&self, time: Duration) {
        self.longest.set(time.max(self.longest.get() * 3 / 4));
    }

    /// A checkpoint begins, or has ended.
    pub(super) fn checkpoint_runs(&self, runs: bool) {
        self.checkpoint_runs.set(runs);
    }

    /// Whether the node's own thread should wait for this sync.
    pub(super) fn waits_here(&self, job: &SyncJob, little_in_flight: bool) -> bool {
        little_in_flight && job.is_of_journal_only() && self.are_brief() && self.one_session_is_active()
    }

    fn are_brief(&self) -> bool {
        self.longest.get() <= BRIEF_MAX && !self.checkpoint_runs.get()
    }

    fn one_session_is_active(&self) -> bool {
        self.in_a_row.get() >= ALONE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sync_counts_for_a_while() {
        let syncs = BriefSyncs::new();
        let is_brief = || syncs.are_brief();
        assert!(!is_brief(), "nothing is known yet");
        let until_brief = || {
            let mut count = 0;
            while !is_brief() {
                syncs.took(Duration::from_micros(100));
                count += 1;
            }
            count
        };
        assert!((2..5).contains(&until_brief()));
        syncs.took(Duration::from_millis(10));
        assert!(!is_brief());
        assert!(
            (10..20).contains(&until_brief()),
            "another thread waits for a disk that is slow now and then"
        );
        syncs.took(BRIEF_MAX);
        assert!(is_brief());
        syncs.checkpoint_runs(true);
        assert!(!is_brief());
        syncs.checkpoint_runs(false);
        syncs.took(BRIEF_MAX + Duration::from_micros(1));
        assert!(!is_brief());
    }

    #[test]
    fn several_active_sessions_share_a_sync() {
        let syncs = BriefSyncs::new();
        let speak = |speakers: &[Option<u64>]| {
            speakers.iter().for_each(|speaker| syncs.note_messages(speaker.map(SessionId)));
            syncs.one_session_is_active()
        };
        assert!(!speak(&[Some(1); ALONE_AFTER as usize]));
        assert!(speak(&[Some(1)]));
        assert!(!speak(&[Some(2)]), "another session");
        assert!(!speak(&[Some(1), Some(2)].repeat(50)));
        assert!(speak(&[Some(2); 20]), "a heartbeat now and then does not matter");
        assert!(!speak(&[None; 20]), "answers of a peer that is pulled from");
    }
}
