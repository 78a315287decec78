//! The unanswered commands of one session, in the order of their arrival.

use super::action::TaskId;
use quoin_iscsi::{Attribute, Command};
use quoin_scsi::{Awaited, ReserveOut};
use std::collections::VecDeque;

/// A command.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) id: TaskId,
    pub(super) command: Command,
    /// The memory that it was given for its data.
    pub(super) data_bytes: usize,
    /// Whether that is more than its place in the window stood for.
    pub(super) is_large: bool,
}

/// What a command waits for.
#[derive(Debug)]
pub(super) enum Stage {
    /// Its turn: the logical unit has not seen it yet.
    Dormant,
    /// Memory for its data.
    Starved { bytes: u32, then: Awaited },
    /// Its data.
    Receiving(Awaited),
    /// The core.
    Running(quoin_scsi::Task),
    /// Earlier changes of the reservations.
    Reserving(ReserveOut),
    /// The cluster managers.
    Committing,
}

/// Sums over all tasks, so that the usual command need not check the others.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Totals {
    pub(super) small_bytes: usize,
    pub(super) large_bytes: usize,
    pub(super) dormant: usize,
    pub(super) starved: usize,
    pub(super) receiving: usize,
    barriers: usize,
}

#[derive(Default, Debug)]
pub(super) struct Tasks {
    list: VecDeque<(Task, Stage)>,
    totals: Totals,
}

impl Task {
    /// Whether later SIMPLE commands wait for it (SAM-5, 8.4).
    fn is_barrier(&self) -> bool {
        matches!(self.command.attribute, Attribute::Ordered | Attribute::HeadOfQueue)
    }
}

impl Totals {
    fn count(&mut self, task: &Task, stage: &Stage, change: impl Fn(&mut usize, usize)) {
        change(if task.is_large { &mut self.large_bytes } else { &mut self.small_bytes }, task.data_bytes);
        change(&mut self.barriers, task.is_barrier().into());
        match stage {
            Stage::Dormant => change(&mut self.dormant, 1),
            Stage::Starved { .. } => change(&mut self.starved, 1),
            Stage::Receiving(_) => change(&mut self.receiving, 1),
            Stage::Running(_) | Stage::Reserving(_) | Stage::Committing => {}
        }
    }
}

impl Tasks {
    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Task, Stage)> {
        self.list.iter()
    }

    pub(super) fn put(&mut self, task: Task, stage: Stage) {
        self.totals.count(&task, &stage, |total, part| *total += part);
        self.list.insert(self.position(task.id), (task, stage));
    }

    pub(super) fn take(&mut self, id: TaskId) -> Option<(Task, Stage)> {
        let index = self.list.binary_search_by_key(&id, |(task, _)| task.id).ok()?;
        let (task, stage) = self.list.remove(index)?;
        self.totals.count(&task, &stage, |total, part| *total -= part);
        Some((task, stage))
    }

    /// The oldest task that fits.
    pub(super) fn find(&self, fits: impl Fn(&Task, &Stage) -> bool) -> Option<TaskId> {
        self.iter().find(|(task, stage)| fits(task, stage)).map(|(task, _)| task.id)
    }

    /// Whether its attribute lets a task begin (SAM-5, 8.4). Only its own session counts: the network keeps no order
    /// between connections, and an initiator that withholds data must not stop the others.
    pub(super) fn is_enabled(&self, task: &Task) -> bool {
        match task.command.attribute {
            Attribute::HeadOfQueue | Attribute::Aca => true,
            Attribute::Ordered => self.position(task.id) == 0,
            Attribute::Simple => {
                self.totals.barriers == 0
                    || !self.list.range(..self.position(task.id)).any(|(older, _)| older.is_barrier())
            }
        }
    }

    /// How many tasks are older.
    fn position(&self, id: TaskId) -> usize {
        self.list.partition_point(|(task, _)| task.id < id)
    }
}
