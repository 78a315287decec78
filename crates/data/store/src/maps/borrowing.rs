//! Entries that borrow blocks (E6, E7), so that a write after a snapshot copies nothing.
//!
//! The entries of an extent form a line, from the oldest layer to the live map. One that borrows nothing may *lend* its
//! slot to those that follow it. Each of these borrows at most the blocks that the one before it does, and lends nothing
//! itself. So the next entry that borrows at all tells whether a slot is lent. This module makes the changes that keep
//! it so; it appends nothing.

use crate::engine::Engine;
use crate::format::entry::{Borrowed, Cell, Entry, Layer, MapId};
use crate::format::record::ExtentChange;
use crate::maps::layer::LayerMap;
use crate::maps::pool::{CHUNK_ENTRIES, bit};
use crate::maps::replica::Replica;
use crate::maps::uncached::MapRead;
use crate::maps::view::OldExtent;
use crate::space::slots::Slot;
use quoin_types::{ExtentIndex, ReplicaId};

/// The entries that may borrow from one chunk of a layer.
pub(crate) struct Borrowers<'a> {
    replica: &'a Replica,
    /// The newer layers, in order, with the extents that borrow there. Those without any are left out.
    layers: Vec<(Layer, &'a LayerMap, u128)>,
}

impl<'a> Borrowers<'a> {
    pub(crate) fn of(replica: &'a Replica, layer: Layer, chunk: u32) -> Self {
        let newer = replica.layer_maps.range(Layer(layer.0 + 1)..);
        let layers = newer.map(|(layer, map)| (*layer, map, map.borrowing_in(chunk)));
        Self { replica, layers: layers.filter(|(.., extents)| *extents != 0).collect() }
    }
}

/// What becomes of the slot of an entry that leaves a layer.
#[derive(Default)]
pub(crate) struct Released {
    /// The change of the entry that owns the slot from now on, if it was lent.
    pub(crate) heir: Option<ExtentChange>,
    /// The slot that becomes free: the entry's own, or else the heir's.
    pub(crate) freed: Option<Slot>,
}

impl Engine {
    /// The change of a live entry to `entry`, whose record brings the blocks in `data_mask`. If it leaves its former slot
    /// to a layer, it borrows the other blocks that are there. They are copied instead if that would take a third slot.
    pub(crate) fn partial_change(
        &self,
        id: ReplicaId,
        extent: ExtentIndex,
        old: &OldExtent,
        mut entry: Entry,
        data_mask: u16,
    ) -> ExtentChange {
        let mask = entry.own_mask() & !data_mask;
        let mut copy_from = old.shared_slot().filter(|_| mask != 0);
        if old.entry.borrowed.is_none() {
            entry.borrowed = copy_from.take().map(|slot| Borrowed { slot, mask });
        } else if copy_from.is_some() {
            quoin_types::mark!("layers.copied_beside_borrowed");
        }
        ExtentChange { copy_from, data_mask, ..self.live_change(id, extent, entry) }
    }

    /// E7: releases the slot of an entry that leaves its layer. A lent slot goes to its oldest borrower, whose own blocks
    /// are copied into it. Later borrowers use none of those, so they stay as they are. The heir's change must be in the
    /// record that removes the entry.
    pub(crate) fn release(&self, borrowers: &Borrowers<'_>, extent: ExtentIndex, leaving: Cell) -> Released {
        let Some(slot) = leaving.slot() else { return Released::default() };
        let next = leaving.borrowed_slot().is_none().then(|| self.next_borrower(borrowers, extent)).flatten();
        let Some((layer, entry, borrowed)) = next.filter(|(.., borrowed)| borrowed.slot == slot) else {
            return Released { heir: None, freed: Some(slot) };
        };
        if layer == Layer::LIVE {
            quoin_types::mark!("layers.slot_handed_to_live_entry");
        } else {
            quoin_types::mark!("layers.slot_handed_to_layer");
        }
        let whole = Cell::Entry(Entry { slot: Some(slot), borrowed: None, ..entry });
        let change = self.change(MapId { replica: borrowers.replica.id, layer }, extent, whole);
        let heir = ExtentChange { copy_from: entry.slot, inherited_mask: borrowed.mask, ..change };
        Released { heir: Some(heir), freed: entry.slot }
    }

    /// The oldest of these entries that borrows. A damaged one does not count, because its repair replaces all blocks.
    fn next_borrower(
        &self,
        borrowers: &Borrowers<'_>,
        extent: ExtentIndex,
    ) -> Option<(Layer, Entry, Borrowed)> {
        let layers = borrowers.layers.iter().filter(|(.., extents)| extents & bit(extent) != 0);
        let kept =
            layers.map(|(layer, map, _)| (*layer, map.get(&self.pool, extent).and_then(Cell::as_live)));
        let live = std::iter::once_with(|| (Layer::LIVE, borrowers.replica.own(extent).ok()));
        kept.chain(live).find_map(|(layer, entry)| Some((layer, entry?, entry?.borrowed?)))
    }

    /// Adds the entries that [`Engine::release`] reads for a chunk of a layer, if they are not cached.
    pub(crate) fn add_uncached_borrowers(
        &self,
        replica: &Replica,
        layer: Layer,
        chunk: u32,
        read: &mut MapRead,
    ) {
        let mut wanted = u128::MAX;
        for (_, map, extents) in Borrowers::of(replica, layer, chunk).layers {
            wanted &= !map.add_uncached(&self.pool, chunk, wanted & extents, read);
        }
        let first = chunk * CHUNK_ENTRIES;
        self.add_view(MapId::live(replica.id), &(first..first + CHUNK_ENTRIES), None, read);
    }
}
