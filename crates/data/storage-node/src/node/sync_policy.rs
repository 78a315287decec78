//! Decides when to sync writes, and when to apply them: at once if a client waits, otherwise when many have gathered or
//! some time has passed. So one sync serves many writes, one pass applies many records, and a thread is woken once for
//! all of them.

use quoin_types::Moment;
use std::time::Duration;

/// How long accepted writes wait for a sync that nobody asks for. A loss of power may take them, as with any disk that
/// has a volatile cache.
const SYNC_WITHIN: Duration = Duration::from_millis(10);
/// Such a sync also waits this many times as long as the last one took, up to `REST_MAX`. Otherwise a slow or busy
/// device would spend most of its time on them.
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_millis(50);
/// This many bytes are synced at once.
const SYNC_BYTES: u64 = 4 << 20;
/// Durable data is applied within this time. Nobody waits for that: reads find it in memory meanwhile.
const APPLY_WITHIN: Duration = Duration::from_millis(10);
/// This many bytes are applied at once.
const APPLY_BYTES: u64 = 1 << 20;
/// How often to look for space to free or to allocate, if nothing else happens on the data file.
const CHECK_SPACE_EVERY: Duration = Duration::from_millis(200);
/// A client that has asked for a sync will probably ask again. So this many of the next writes are synced at once.
const EAGER_WRITES: u32 = 8;

/// The data that waits for a job.
#[derive(Clone, Copy, Debug, Default)]
struct Gathered {
    /// Since when the first of it has waited; `None` if there is nothing.
    since: Option<Moment>,
    bytes: u64,
}

impl Gathered {
    fn add(&mut self, bytes: u64, now: Moment) {
        self.since.get_or_insert(now);
        self.bytes += bytes;
    }

    fn is_due(&self, due: Option<Moment>, bytes: u64, now: Moment) -> bool {
        due.is_some_and(|due| self.bytes >= bytes || now >= due)
    }
}

/// The data that gathers for the next sync and for the next pass that applies it, and what else they depend on.
#[derive(Debug, Default)]
pub(super) struct SyncPolicy {
    to_sync: Gathered,
    to_apply: Gathered,
    /// Whether a client waits for the next sync.
    asked: bool,
    /// The number of writes since a client last asked for a sync.
    writes_since_asked: u32,
    /// Whether only writes of volumes that the pace holds wait for the next sync.
    has_only_paced: bool,
    /// Whether it was such a volume that asked. A gateway does not say, so this is assumed if no other has written since the
    /// last request. After a wrong guess, the client waits for a neighbour's next sync, or for the timed one.
    has_paced_asked: bool,
    /// When the current sync began, and the bytes that it covers.
    syncing: Option<(Moment, u64)>,
    /// When the pause after the last sync ends.
    rested: Moment,
    applying: bool,
    /// Whether the next pass must look for space to free or to allocate, even without records to apply.
    checks_space: bool,
    /// When a tick last asked for that.
    checked: Moment,
    /// The bytes in the batch that is not in the journal yet.
    batch_bytes: u64,
}

impl SyncPolicy {
    /// It begins as if a client had just asked for a sync.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// A write was added to the batch.
    pub(super) fn took(&mut self, bytes: u64) {
        self.batch_bytes += bytes;
        self.writes_since_asked = self.writes_since_asked.saturating_add(1);
        self.has_only_paced = false;
    }

    /// The same for a volume that the pace holds. Its writes are not synced before somebody asks: that would gain it
    /// nothing, and a neighbour's next commit would have to wait for that sync to end.
    pub(super) fn took_paced(&mut self, bytes: u64) {
        self.has_only_paced |= !self.has_unsynced();
        self.batch_bytes += bytes;
    }

    /// The batch is in the journal.
    pub(super) fn wrote(&mut self, now: Moment) {
        self.to_sync.add(std::mem::take(&mut self.batch_bytes), now);
    }

    /// The batch waits for room in the journal, which the next sync and the next pass make. The engine may have written a
    /// part of the batch by itself.
    pub(super) fn make_room(&mut self, now: Moment) {
        self.to_sync.since.get_or_insert(now);
    }

    /// Writes wait for space that only a checkpoint frees, so the next sync starts without the usual pause.
    pub(super) fn end_rest(&mut self) {
        self.rested = Moment::ZERO;
    }

    /// A client asks for everything written so far to be durable.
    pub(super) fn ask(&mut self) {
        self.asked = self.has_unsynced() || self.syncing.is_some();
        self.has_paced_asked |= self.writes_since_asked == 0;
        self.writes_since_asked = 0;
    }

    /// Whether something waits for the next sync.
    fn has_unsynced(&self) -> bool {
        self.to_sync.since.is_some() || self.batch_bytes > 0
    }

    /// Whether a client waits for the next sync.
    pub(super) fn is_asked(&self) -> bool {
        self.asked && (self.has_paced_asked || !self.has_only_paced)
    }

    /// Whether a sync must begin now. `awaited`: somebody waits for records other than writes.
    pub(super) fn wants_sync(&self, awaited: bool, now: Moment) -> bool {
        let is_eager = self.writes_since_asked < EAGER_WRITES && !self.has_only_paced;
        let at_once = self.is_asked() || awaited || is_eager;
        let is_due = || self.to_sync.is_due(self.sync_due(), SYNC_BYTES, now);
        self.syncing.is_none() && self.to_sync.since.is_some() && (at_once || is_due())
    }

    /// A sync of everything begins, unless there was nothing to sync.
    pub(super) fn sync_begins(&mut self, has_begun: bool, now: Moment) {
        (self.asked, self.has_only_paced, self.has_paced_asked) = (false, false, false);
        let gathered = std::mem::take(&mut self.to_sync);
        self.syncing = has_begun.then_some((now, gathered.bytes));
    }

    /// How long the current sync has taken so far.
    pub(super) fn sync_runs_for(&self, now: Moment) -> Option<Duration> {
        self.syncing.map(|(begun, _)| now.since(begun))
    }

    /// The sync has ended.
    pub(super) fn synced(&mut self, now: Moment) {
        let (begun, bytes) = self.syncing.take().unwrap_or((now, 0));
        self.rested = now + (now.since(begun) * REST_FACTOR).min(REST_MAX);
        // If a client asked meanwhile, and this sync covered everything, nobody waits for the next one.
        self.asked &= self.has_unsynced();
        self.to_apply.add(bytes, now);
        // Without bytes, the sync was for other records. These are few, so they are applied at once.
        self.checks_space |= bytes == 0;
    }

    /// Asks for a check of the free space: there may be some to free or to allocate.
    pub(super) fn check_space(&mut self) {
        self.checks_space = true;
    }

    /// Asks for a check of the free space now and then. Returns whether it did.
    pub(super) fn tick(&mut self, now: Moment) -> bool {
        let checks = now.since(self.checked) >= CHECK_SPACE_EVERY;
        if checks {
            self.checked = now;
            self.checks_space = true;
        }
        checks
    }

    /// Whether a pass must begin now.
    pub(super) fn wants_apply(&self, now: Moment) -> bool {
        let is_due = || self.to_apply.is_due(self.apply_due(), APPLY_BYTES, now);
        !self.applying && (self.checks_space || is_due())
    }

    /// A pass begins with everything that is durable, unless there was nothing to apply.
    pub(super) fn apply_begins(&mut self, has_begun: bool) {
        self.to_apply = Gathered::default();
        self.checks_space = false;
        self.applying = has_begun;
    }

    /// The pass has ended. The next one applies what it has left.
    pub(super) fn applied(&mut self, now: Moment) {
        self.applying = false;
        self.to_apply.add(0, now);
    }

    /// When the next sync or pass must begin, if nothing starts it sooner.
    pub(super) fn due(&self) -> Option<Moment> {
        self.sync_due().into_iter().chain(self.apply_due()).min()
    }

    fn sync_due(&self) -> Option<Moment> {
        let since = self.to_sync.since.filter(|_| self.syncing.is_none())?;
        Some((since + SYNC_WITHIN).max(self.rested))
    }

    fn apply_due(&self) -> Option<Moment> {
        self.to_apply.since.filter(|_| !self.applying).map(|since| since + APPLY_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment::ZERO;

    fn after(millis: u64) -> Moment {
        START + Duration::from_millis(millis)
    }

    /// A policy after many writes for which nobody has asked.
    fn unasked() -> SyncPolicy {
        let mut policy = SyncPolicy::new();
        for _ in 0..EAGER_WRITES {
            policy.took(4096);
            policy.wrote(START);
        }
        policy
    }

    #[test]
    fn writes_that_nobody_waits_for_gather_for_a_while() {
        let mut policy = unasked();
        assert!(!policy.wants_sync(false, after(9)));
        assert_eq!(policy.due(), Some(after(10)));
        assert!(policy.wants_sync(false, after(10)));
        policy.sync_begins(true, after(10));
        policy.took(4096);
        policy.wrote(after(11));
        assert!(!policy.wants_sync(false, after(60)), "one at a time");
        assert_eq!(policy.due(), None);
        policy.synced(after(12));
        assert_eq!(policy.due(), Some(after(21)));
        assert!(!policy.wants_apply(after(21)) && policy.wants_apply(after(22)));
    }

    #[test]
    fn a_slow_device_rests_between_syncs_unless_somebody_waits() {
        let after_a_sync_of = |millis| {
            let mut policy = unasked();
            policy.sync_begins(true, START);
            policy.took(4096);
            policy.wrote(START);
            policy.synced(after(millis));
            policy
        };
        for (took, next) in [(1, 10), (6, 30), (200, 250)] {
            let policy = after_a_sync_of(took);
            assert!(
                !policy.wants_sync(false, after(next - 1)) && policy.wants_sync(false, after(next)),
                "{took}"
            );
        }
        let (mut asked, mut full) = (after_a_sync_of(20), after_a_sync_of(20));
        assert!(asked.wants_sync(true, after(20)));
        asked.ask();
        full.end_rest();
        assert!(asked.wants_sync(false, after(20)) && full.wants_sync(false, after(20)));
    }

    #[test]
    fn paced_writes_leave_the_early_syncs_to_others() {
        let mut policy = SyncPolicy::new();
        (0..2 * EAGER_WRITES).for_each(|_| policy.took_paced(4096));
        policy.wrote(START);
        assert!(!policy.wants_sync(false, START) && policy.wants_sync(false, START + SYNC_WITHIN));
        policy.took(4096);
        policy.took_paced(4096);
        policy.wrote(START);
        assert!(policy.wants_sync(false, START));
    }

    #[test]
    fn a_neighbours_flush_does_not_sync_paced_writes_but_their_own_does() {
        let mut policy = SyncPolicy::new();
        policy.took(4096);
        policy.wrote(START);
        policy.sync_begins(true, START);
        policy.took_paced(4096);
        policy.wrote(START);
        policy.ask();
        policy.synced(START);
        assert!(!policy.wants_sync(false, START));
        policy.ask();
        assert!(policy.wants_sync(false, START));
    }

    #[test]
    fn much_data_is_synced_and_applied_at_once() {
        let mut policy = unasked();
        policy.took(SYNC_BYTES);
        assert!(!policy.wants_sync(false, START), "it is not in the journal yet");
        policy.wrote(START);
        assert!(policy.wants_sync(false, START));
        policy.sync_begins(true, START);
        assert!(!policy.wants_apply(START));
        policy.synced(START);
        assert!(policy.wants_apply(START));
        policy.apply_begins(true);
        assert!(!policy.wants_apply(after(60)), "one at a time");
        policy.applied(after(1));
        assert!(!policy.wants_apply(after(10)) && policy.wants_apply(after(11)));
        policy.apply_begins(false);
        assert_eq!(policy.due(), None);
        policy.check_space();
        assert!(policy.wants_apply(after(12)));
    }

    #[test]
    fn records_other_than_writes_are_applied_at_once() {
        let mut policy = unasked();
        policy.sync_begins(true, START);
        policy.synced(START);
        assert!(!policy.wants_apply(START));
        policy.wrote(START);
        assert!(policy.wants_sync(true, START));
        policy.sync_begins(true, START);
        policy.synced(START);
        assert!(policy.wants_apply(START));
    }

    #[test]
    fn asking_for_durable_data_starts_no_other_sync() {
        let mut policy = unasked();
        policy.sync_begins(true, START);
        policy.ask();
        assert!(policy.is_asked(), "another sync may be needed for that");
        policy.synced(START);
        assert!(!policy.is_asked());
        policy.ask();
        assert!(!policy.is_asked());
        policy.took(4096);
        policy.ask();
        assert!(policy.is_asked());
    }

    #[test]
    fn a_sync_begins_at_once_when_asked_for_and_next_time_before_that() {
        let mut policy = unasked();
        assert!(policy.wants_sync(true, START), "somebody waits for a record");
        policy.ask();
        assert!(policy.wants_sync(false, START));
        policy.sync_begins(true, START);
        policy.synced(START);
        assert!(!policy.wants_sync(false, START), "there is nothing to sync");
        policy.took(4096);
        policy.wrote(START);
        assert!(policy.wants_sync(false, START));
        for _ in 1..EAGER_WRITES {
            policy.took(4096);
        }
        assert!(!policy.wants_sync(false, START));
    }
}
