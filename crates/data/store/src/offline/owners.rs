//! Checks that each slot has one owner, and that entries borrow only from older ones of their extent (E6).

use crate::format::entry::{Entry, Layer};
use crate::offline::report::{Part, Problem};
use crate::space::slots::{Slot, Slots};
use quoin_types::collections::HashMap;
use quoin_types::{ExtentIndex, ReplicaId};

/// The slots that the entries seen so far own and borrow.
pub(super) struct Owners {
    slots: Slots,
    /// Those entries of the current replica that may lend, and those that borrow.
    lenders: HashMap<Slot, (ExtentIndex, Layer)>,
    borrowers: Vec<(Slot, ExtentIndex, Layer)>,
    /// Borrowed slots for which the replica has no such lender.
    strays: Vec<(Slot, ReplicaId, ExtentIndex)>,
}

impl Owners {
    pub(super) fn new(slots: u64) -> Self {
        let (lenders, borrowers, strays) = Default::default();
        Self { slots: Slots::new(slots), lenders, borrowers, strays }
    }

    /// Adds an entry of the current replica.
    pub(super) fn add(
        &mut self,
        replica: ReplicaId,
        layer: Layer,
        extent: ExtentIndex,
        entry: &Entry,
    ) -> Result<(), Problem> {
        let Some(slot) = entry.slot else { return Ok(()) };
        if !self.slots.mark_used(slot) {
            return Err(foreign(slot, replica, extent));
        }
        match entry.borrowed {
            Some(borrowed) => self.borrowers.push((borrowed.slot, extent, layer)),
            None if layer != Layer::LIVE => _ = self.lenders.insert(slot, (extent, layer)),
            None => {}
        }
        Ok(())
    }

    /// All entries of the replica were added.
    pub(super) fn end_replica(&mut self, replica: ReplicaId) {
        let lenders = std::mem::take(&mut self.lenders);
        for (slot, extent, layer) in self.borrowers.drain(..) {
            let is_older = |(of, lender): &(ExtentIndex, Layer)| {
                *of == extent && (layer == Layer::LIVE || *lender < layer)
            };
            if !lenders.get(&slot).is_some_and(is_older) {
                self.strays.push((slot, replica, extent));
            }
        }
    }

    /// The entries that borrow from the wrong owner. A slot without any is no problem: its owner was damaged, and a start
    /// keeps it for those that borrow.
    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let is_foreign = |slot: Slot| slot.0 >= self.slots.count() || self.slots.is_used(slot);
        let wrong = self.strays.iter().filter(move |(slot, ..)| is_foreign(*slot));
        wrong.map(|(slot, replica, extent)| foreign(*slot, *replica, *extent))
    }
}

fn foreign(Slot(slot): Slot, replica: ReplicaId, extent: ExtentIndex) -> Problem {
    let message = format!(
        "extent {extent} of copy {replica} names slot {slot}, which belongs to another extent or does not exist"
    );
    Problem::new(Part::Map, message)
}
