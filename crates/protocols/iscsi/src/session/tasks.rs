//! The table of a session's SCSI commands, from their arrival to their response.

use super::answer::Outcome;
use super::bursts::Bursts;
use super::store::Store;
use crate::pdu::{Header, NO_TAG, field, flag};

/// Names a task of one session. Unlike the initiator's tag, it is never used again. Ids are ordered by arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TaskId {
    serial: u64,
    index: usize,
}

/// A command that has arrived.
pub(super) struct Task {
    pub(super) command: Header,
    /// `false` while commands with earlier numbers are missing.
    pub(super) has_begun: bool,
    pub(super) bursts: Bursts,
    pub(super) store: Store,
    /// The response, if it only waits for the rest of the data (11.4.2).
    pub(super) outcome: Option<Outcome>,
}

impl Task {
    /// Whether the caller knows the task, and owes it an answer.
    pub(super) fn is_with_caller(&self) -> bool {
        self.has_begun && self.outcome.is_none()
    }

    /// The unsolicited data that the caller has not asked for, whether it has arrived or not.
    pub(super) fn unasked_bytes(&self) -> usize {
        if matches!(self.store, Store::Held(_)) { self.bursts.unsolicited_bytes() as usize } else { 0 }
    }

    pub(super) fn expected_bytes(&self) -> u32 {
        self.command.get(field::EXPECTED_LENGTH)
    }

    /// With both flags, the expected length is that of the write (11.3.4). No command of a disk needs both.
    pub(super) fn data_in_bytes(&self) -> u32 {
        if self.command.has(flag::READ) && !self.command.has(flag::WRITE) { self.expected_bytes() } else { 0 }
    }

    pub(super) fn data_out_bytes(&self) -> u32 {
        if self.command.has(flag::WRITE) { self.expected_bytes() } else { 0 }
    }
}

/// Tasks by their id and by the initiator's tag. The window keeps it so small that searching a row of tags is fast.
#[derive(Default)]
pub(super) struct Tasks {
    /// The tag in each slot; `NO_TAG` if it is free.
    tags: Vec<u32>,
    slots: Vec<Option<(TaskId, Task)>>,
    free: Vec<usize>,
    arrived: u64,
}

impl Tasks {
    pub(super) fn insert(&mut self, task: Task) -> TaskId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.tags.push(NO_TAG);
            self.slots.push(None);
            self.slots.len() - 1
        });
        let id = TaskId { serial: self.arrived, index };
        self.arrived += 1;
        self.tags[index] = task.command.tag();
        self.slots[index] = Some((id, task));
        id
    }

    pub(super) fn remove(&mut self, id: TaskId) -> Option<Task> {
        let (_, task) = self.slots.get_mut(id.index)?.take_if(|(other, _)| *other == id)?;
        self.tags[id.index] = NO_TAG;
        self.free.push(id.index);
        Some(task)
    }

    pub(super) fn get(&mut self, id: TaskId) -> Option<&mut Task> {
        self.slots.get_mut(id.index)?.as_mut().filter(|(other, _)| *other == id).map(|(_, task)| task)
    }

    /// The task, if the caller owes it an answer.
    pub(super) fn with_caller(&mut self, id: TaskId) -> Option<&mut Task> {
        self.get(id).filter(|task| task.is_with_caller())
    }

    pub(super) fn has_tag(&self, tag: u32) -> bool {
        tag != NO_TAG && self.tags.contains(&tag)
    }

    pub(super) fn by_tag(&mut self, tag: u32) -> Option<(TaskId, &mut Task)> {
        let index = self.tags.iter().position(|other| *other == tag)?;
        self.slots[index].as_mut().map(|(id, task)| (*id, task))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(TaskId, Task)> {
        self.slots.iter().flatten()
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }
}
