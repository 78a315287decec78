//! N1, N2: a snapshot shows the volume at one moment between its request and its records. Each block has a value that
//! was not overwritten by then, and no write that was requested later. If the snapshot has a write, it also has every
//! other write, to any block, that was answered before that one was requested.
//!
//! `replicas_converge.rs` checks that a snapshot is the same on all replicas. Writes that a lossy attachment may have
//! lost before the snapshot was requested are left out.

use crate::queue::Nanos;
use quoin_cluster::Volume;
use quoin_history::{History, Operation, What};
use quoin_types::SnapshotId;
use std::collections::BTreeMap;

/// The time within which a snapshot was taken.
#[derive(Clone, Copy)]
struct Window {
    /// When the managers knew of it, but no gateway did.
    requested: Nanos,
    /// When its first record was sent: it was placed before.
    placed: Option<Nanos>,
    /// The attachment that took it.
    epoch: u64,
}

/// The windows of all snapshots.
#[derive(Default)]
pub(crate) struct Windows(BTreeMap<SnapshotId, Window>);

impl Windows {
    pub(super) fn volume_is(&mut self, volume: &Volume, now: Nanos) {
        for snapshot in &volume.snapshots {
            let new = Window { requested: now, placed: None, epoch: 0 };
            let window = self.0.entry(snapshot.id).or_insert(new);
            window.epoch = snapshot.epoch.map_or(window.epoch, |epoch| epoch.0);
        }
    }

    /// The attachment that took a snapshot.
    pub(super) fn epoch_of(&self, id: SnapshotId) -> u64 {
        self.0.get(&id).map_or(0, |window| window.epoch)
    }

    /// B8: no attachment up to the one that took a final snapshot acknowledges a write that is requested after it.
    pub(super) fn check_final(&self, id: SnapshotId, history: &History) -> Result<(), String> {
        let Some(&Window { placed: Some(placed), epoch, .. }) = self.0.get(&id) else { return Ok(()) };
        let writes = history.operations().iter().filter(|it| matches!(it.what, What::Write { .. }));
        let mut acknowledged = writes.filter(|it| it.end_ns.is_some() && it.epoch <= epoch);
        let late = acknowledged.find(|it| it.start_ns > placed);
        late.map_or(Ok(()), |write| Err(format!("the {write} came after the final snapshot {id}")))
    }

    pub(super) fn placed(&mut self, id: SnapshotId, now: Nanos) {
        if let Some(window) = self.0.get_mut(&id) {
            window.placed.get_or_insert(now);
        }
    }
}

/// The writes that clients have requested, by register.
pub(crate) struct Writes<'a> {
    by_register: BTreeMap<u64, Vec<(u64, &'a Operation)>>,
    history: &'a History,
}

impl<'a> Writes<'a> {
    pub(crate) fn of(history: &'a History) -> Self {
        let mut by_register: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for operation in history.operations() {
            if let What::Write { block, value, .. } = operation.what {
                by_register.entry(block).or_default().push((value, operation));
            }
        }
        Self { by_register, history }
    }

    fn on(&self, register: u64) -> &[(u64, &'a Operation)] {
        self.by_register.get(&register).map(Vec::as_slice).unwrap_or_default()
    }

    fn of_value(&self, register: u64, value: u64) -> Option<&'a Operation> {
        self.on(register).iter().find(|(written, _)| *written == value).map(|(_, write)| *write)
    }

    /// Checks a snapshot by all registers that it shows.
    pub(crate) fn check(
        &self,
        id: SnapshotId,
        shown: &[(u64, u64)],
        windows: &Windows,
    ) -> Result<(), String> {
        self.check_since(id, shown, windows, 0).map(drop)
    }

    /// Like [`Writes::check`], and it must have every write that was answered before `at_least`. Returns the time before
    /// which it has all.
    pub(super) fn check_since(
        &self,
        id: SnapshotId,
        shown: &[(u64, u64)],
        windows: &Windows,
        at_least: Nanos,
    ) -> Result<Nanos, String> {
        let Some(window) = windows.0.get(&id).copied() else {
            return Err(format!("snapshot {id} is not a cut: nobody requested it"));
        };
        let Some(placed) = window.placed else {
            return Err(format!("snapshot {id} is not a cut: it is kept, but was never placed"));
        };
        // The snapshot must have every write that was answered before this time.
        let mut has_all_before = window.requested.max(at_least);
        for (register, value) in shown.iter().copied().filter(|(_, value)| *value != 0) {
            let Some(write) = self.of_value(register, value) else {
                return Err(format!(
                    "snapshot {id} is not a cut: {register} shows {value}, which nobody wrote there"
                ));
            };
            if write.start_ns > placed {
                return Err(format!(
                    "snapshot {id} is not a cut: it was placed at {placed}, but has the {write}, which came later"
                ));
            }
            has_all_before = has_all_before.max(write.start_ns);
        }
        let missing = shown.iter().find_map(|(register, value)| {
            self.missing(*register, *value, has_all_before, placed, window.epoch).map(|write| (*value, write))
        });
        match missing {
            None => Ok(has_all_before),
            Some((value, write)) => Err(format!(
                "snapshot {id} is not a cut: it shows {value}, but lacks the {write}, which was answered before {has_all_before}, \
                 when it or a write that it has was requested"
            )),
        }
    }

    /// A write, answered before `by`, that overwrote the value that a register shows.
    fn missing(
        &self,
        register: u64,
        shown: u64,
        by: Nanos,
        placed: Nanos,
        epoch: u64,
    ) -> Option<&'a Operation> {
        // When the shown value was surely written; `None` if that may have happened at any time up to now.
        let mut shown_since = (shown == 0).then_some(0);
        for (_, write) in
            self.on(register).iter().filter(|(value, write)| *value == shown && write.start_ns <= placed)
        {
            shown_since = shown_since.max(Some(write.end_ns?));
        }
        let shown_since = shown_since?;
        let kept_from = self.history.lossy().range(..=epoch).next_back().copied().unwrap_or_default();
        let writes = self.on(register).iter().map(|(_, write)| *write);
        let mut writes = writes.filter(|write| write.epoch >= kept_from && write.start_ns > shown_since);
        writes.find(|write| write.end_ns.is_some_and(|end| end < by))
    }
}
