//! The pieces of one backup that were asked for lately, whether they have arrived or not.

use crate::format::index::{Entry, Place};
use crate::format::names::Series;
use crate::pieces::{self, Piece};
use crate::repository::Repository;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The oldest piece leaves first. So those that share a request leave together, which frees its buffer.
pub(super) struct Cache {
    repository: Repository,
    series: Series,
    pieces_max: usize,
    held: RefCell<Held>,
}

#[derive(Default)]
struct Held {
    pieces: BTreeMap<Place, Rc<Piece>>,
    /// Invariant: the keys of `pieces`, each once.
    order: VecDeque<Place>,
}

impl Cache {
    pub(super) fn new(repository: Repository, series: Series, pieces_max: usize) -> Self {
        Self { repository, series, pieces_max, held: RefCell::default() }
    }

    /// Returns these pieces in the same order, and asks for those that are not held or have failed.
    pub(super) fn want(&self, wanted: Vec<(Place, Entry)>) -> Vec<Rc<Piece>> {
        let Held { pieces, order } = &mut *self.held.borrow_mut();
        let lacking =
            wanted.iter().filter(|(place, _)| pieces.get(place).is_none_or(|piece| piece.has_failed()));
        for piece in pieces::fetch(&self.repository, self.series, lacking.copied().collect()) {
            let place = piece.place;
            if pieces.insert(place, Rc::new(piece)).is_none() {
                order.push_back(place);
            }
        }
        let found = wanted.into_iter().map(|(place, _)| pieces[&place].clone()).collect();
        for place in order.drain(..order.len().saturating_sub(self.pieces_max)) {
            pieces.remove(&place);
        }
        found
    }
}
