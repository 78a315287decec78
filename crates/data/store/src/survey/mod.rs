//! The survey: after a start from the [summary](crate::summary), it reads all maps once while the disk is in use (E10).
//!
//! Records do not say which slots they free, so such a start takes too many for used. The survey frees those that no
//! entry owns. It also finds damaged entries, and checks the summary against the maps.

mod ledger;
mod pieces;

use crate::format::record::Record;
use crate::maps::uncached::MapRead;
use crate::space::retired::REAPED_AT_ONCE;
use crate::space::slots::Slot;
use crate::{Engine, Error, Lsn};
use ledger::Ledger;
use pieces::{Piece, Reading};
use quoin_types::{ExtentIndex, ReplicaId};
use std::collections::VecDeque;

/// How much one step reads: two chunks of live maps, or eight of layers.
const STEP_COST: u64 = 8;
/// With at most so many steps left, writes that find no space wait for the end instead of failing.
const STEPS_SOON: u64 = 500;

pub(crate) struct Survey {
    ledger: Ledger,
    /// What is left to read: these pieces, and then those of these replicas.
    pieces: VecDeque<Piece>,
    replicas: VecDeque<ReplicaId>,
    /// About how much that is.
    cost_left: u64,
    /// The last record when everything had been read.
    read_at: Option<Lsn>,
}

impl Survey {
    /// How many used slots have no known owner.
    pub(crate) fn unowned(&self) -> u64 {
        self.ledger.unowned.count()
    }

    /// Whether no slot from this one on is known to have an owner.
    pub(crate) fn may_free_all_from(&self, slot: u64) -> bool {
        self.ledger.owned_end <= slot
    }

    pub(crate) fn may_free_soon(&self) -> bool {
        self.unowned() > 0 && (self.cost_left <= STEPS_SOON * STEP_COST || self.read_at.is_some())
    }
}

impl Engine {
    /// Begins the survey. No used slot counts as any replica's yet.
    pub(crate) fn begin_survey(&mut self) {
        self.survey = Some(Survey {
            ledger: Ledger::new(self.space.slots()),
            pieces: VecDeque::new(),
            replicas: self.replicas.sorted_ids().into(),
            cost_left: self.replicas.values().flat_map(Piece::all_of).map(Piece::cost).sum(),
            read_at: None,
        });
    }

    /// Whether some space that counts as used may be free.
    pub fn is_surveying(&self) -> bool {
        self.survey.is_some()
    }

    /// Whether [`Engine::survey`] has something to do now. Its last steps may have to wait for a checkpoint.
    pub fn has_survey_step(&self) -> bool {
        let is_settled = |lsn: Lsn| {
            // Trims and drops name their slots only later, and a crash could bring back the entries that were skipped.
            lsn <= self.checkpoints.lsn()
                && self.replicas.values().all(|replica| replica.dropped.is_none_or(|by| by > lsn))
        };
        self.survey
            .as_ref()
            .is_some_and(|survey| survey.unowned() == 0 || survey.read_at.is_none_or(is_settled))
    }

    /// What must be read before [`Engine::survey`], as for [`Engine::uncached`].
    pub fn uncached_to_survey(&mut self) -> Option<MapRead> {
        let mut read = MapRead::default();
        for piece in self.next_pieces() {
            if let Ok(replica) = self.replica_ref(piece.replica()) {
                piece.add_uncached(replica, &self.pool, &mut read);
            }
        }
        read.if_any()
    }

    /// Takes the next step of the survey, in well under a millisecond, and returns the extents of live maps whose entry
    /// is damaged or has lost blocks. Call it while there are steps, and let clients go first.
    pub fn survey(&mut self) -> Result<Vec<(ReplicaId, ExtentIndex)>, Error> {
        self.ensure_healthy()?;
        let mut damaged = Vec::new();
        if let Err(error) = self.read_pieces(&mut damaged) {
            if matches!(error, Error::Corrupt { .. } | Error::UnknownVersion { .. }) {
                self.summaries.discard();
            }
            return Err(self.poison(error));
        }
        // Entries also look damaged if the whole device fails, and their slots must not be freed then.
        self.ensure_healthy()?;
        if self.has_survey_step() {
            self.free_unowned();
        }
        Ok(damaged)
    }

    /// The pieces of the next step.
    fn next_pieces(&mut self) -> Vec<Piece> {
        let Some(survey) = &mut self.survey else { return Vec::new() };
        while survey.pieces.len() < STEP_COST as usize
            && let Some(id) = survey.replicas.pop_front()
        {
            survey.pieces.extend(self.replicas.get(&id).into_iter().flat_map(Piece::all_of));
        }
        let mut cost = 0;
        let fits = |piece: &Piece| {
            cost += piece.cost();
            cost <= STEP_COST
        };
        survey.pieces.iter().copied().take_while(fits).collect()
    }

    fn read_pieces(&mut self, damaged: &mut Vec<(ReplicaId, ExtentIndex)>) -> Result<(), Error> {
        let count = self.next_pieces().len();
        let Self { survey: Some(survey), replicas, pool, space, salt, .. } = self else { return Ok(()) };
        for piece in survey.pieces.drain(..count) {
            survey.cost_left = survey.cost_left.saturating_sub(piece.cost());
            if let Some(replica) =
                replicas.get_mut(&piece.replica()).filter(|replica| replica.dropped.is_none())
            {
                let ledger = &mut survey.ledger;
                Reading { replica, pool, slots: space.slots(), salt: *salt, ledger, damaged }.read(piece)?;
            }
        }
        if survey.pieces.is_empty() && survey.replicas.is_empty() && survey.read_at.is_none() {
            survey.read_at = Some(self.journal.appended());
            survey.ledger.keep_borrowed(replicas);
            replicas.values_mut().for_each(|replica| replica.extents_expected = 0);
        }
        Ok(())
    }

    fn free_unowned(&mut self) {
        let Some(survey) = self.survey.as_mut().filter(|survey| survey.read_at.is_some()) else { return };
        let slots: Vec<Slot> =
            std::iter::from_fn(|| survey.ledger.unowned.pop()).take(REAPED_AT_ONCE).map(Slot).collect();
        if !slots.is_empty() {
            quoin_types::mark!("survey.slots_freed");
            self.space.retire_unowned(slots);
        }
        self.survey.take_if(|survey| survey.unowned() == 0);
    }

    /// A record is appended, and frees these slots.
    pub(crate) fn survey_sees_record(&mut self, record: &Record, freed: &[Slot]) {
        if let Some(survey) = &mut self.survey
            && let Some(replica) = self.replicas.get_mut(&record.replica)
        {
            record.body.changes().iter().for_each(|change| survey.ledger.in_record(replica, &change.cell));
        }
        self.survey_sees_slots(record.replica, freed);
    }

    /// These slots of a replica are about to be freed.
    pub(crate) fn survey_sees_slots(&mut self, id: ReplicaId, freed: &[Slot]) {
        if let Some(survey) = &mut self.survey
            && let Some(replica) = self.replicas.get_mut(&id)
        {
            freed.iter().for_each(|slot| survey.ledger.leaves_entry(replica, *slot));
        }
    }
}
