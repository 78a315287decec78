//! One session of a target: takes each of its commands from arrival to answer. What concerns several sessions is the
//! target's business.

use super::action::{Action, Ending, Probe, SessionId, TaskId};
use super::link::{Kept, Link, SessionMemory};
use super::target::Common;
use super::tasks::{Stage, Task, Tasks};
use super::translate;
use super::window::{self, Window};
use crate::core::Reply;
use bytes::Bytes;
use quoin_iscsi::{Attribute, Command, Session};
use quoin_replication::writer::Failure;
use quoin_scsi::{
    Access, Answer, Awaited, InitiatorPort, Nexus, Operation, Sense, Status, Step, Transfer, WriteCache,
};

/// A session whose login is complete.
#[derive(Debug)]
pub struct Entry {
    /// The initiator's name and ISID.
    pub port: InitiatorPort,
    /// The handle that the login gave it.
    pub tsih: u16,
    /// Whether it may write.
    pub access: Access,
    /// Whether writes may be answered before they are durable.
    pub cache: WriteCache,
    /// The protocol's state.
    pub session: Box<Session>,
}

#[derive(Debug)]
pub(super) struct Member<L> {
    pub(super) id: SessionId,
    pub(super) port: InitiatorPort,
    pub(super) tsih: u16,
    pub(super) access: Access,
    pub(super) nexus: Nexus,
    pub(super) session: Box<Session>,
    pub(super) link: L,
    pub(super) tasks: Tasks,
    window: Window,
}

impl<L: Link> Member<L> {
    pub(super) fn new(id: SessionId, entry: Entry, nexus: Nexus, link: L) -> Self {
        let Entry { port, tsih, access, session, .. } = entry;
        let window = Window::new(session.parameters().first_burst_bytes);
        Self { id, port, tsih, access, nexus, session, link, tasks: Tasks::default(), window }
    }

    pub(super) fn on_command(&mut self, command: Command, common: &mut Common<L>) {
        let task = Task { id: common.next_task(), command, data_bytes: 0, is_large: false };
        if self.may_begin(&task, common) {
            self.begin(task, common);
        } else {
            self.tasks.put(task, Stage::Dormant);
        }
    }

    pub(super) fn on_data(&mut self, of: quoin_iscsi::TaskId, data: Bytes, common: &mut Common<L>) {
        let id = self.tasks.find(|task, _| task.command.task == of);
        if let Some((task, Stage::Receiving(then))) = id.and_then(|id| self.tasks.take(id)) {
            self.received(task, then, data, common);
        }
    }

    pub(super) fn on_reply(
        &mut self,
        id: TaskId,
        reply: Result<Reply, Failure>,
        common: &mut Common<L>,
    ) -> Result<(), Ending> {
        if let Some((task, Stage::Running(then))) = self.tasks.take(id) {
            let outcome = translate::outcome(reply).ok_or(Ending::Fenced)?;
            self.step(task, then.advance(outcome), common);
        }
        Ok(())
    }

    /// Resumes the commands that need not wait any longer, and fits the window to the memory that is left.
    pub(super) fn resume(&mut self, common: &mut Common<L>) {
        while let Some((task, stage)) = self.next_ready(common).and_then(|id| self.tasks.take(id)) {
            match stage {
                Stage::Starved { bytes, then } => self.solicit(task, bytes, then, common),
                _ => self.begin(task, common),
            }
        }
        let mut held = self.held();
        self.link.hold(held);
        let room = self.link.room();
        self.session.set_places(self.window.places(room, held.kept, self.session.tasks() == 0));
        held.kept.reserved_bytes = self.window.reserved_bytes(self.session.places());
        self.link.hold(held);
        self.session.set_window(Window::commands(room), &mut self.link);
    }

    /// Ends commands without an answer. Returns whether there were any.
    pub(super) fn abort(&mut self, is_meant: impl Fn(&Task) -> bool, common: &mut Common<L>) -> bool {
        let aborted = self.forget(is_meant, common);
        aborted.iter().for_each(|task| self.session.abort(task.command.task, &mut self.link));
        !aborted.is_empty()
    }

    /// Takes commands out of the list and out of the core, without telling the initiator.
    pub(super) fn forget(&mut self, is_meant: impl Fn(&Task) -> bool, common: &mut Common<L>) -> Vec<Task> {
        let (mut forgotten, mut tasks) = (Vec::new(), Vec::new());
        while let Some((task, stage)) =
            self.tasks.find(|task, _| is_meant(task)).and_then(|id| self.tasks.take(id))
        {
            if matches!(stage, Stage::Running(_)) && !common.unsubmit(task.id) {
                tasks.push(task.id);
            }
            forgotten.push(task);
        }
        if !tasks.is_empty() {
            common.actions.push_back(Action::Withdraw { session: self.id, tasks });
        }
        forgotten
    }

    pub(super) fn answer(&mut self, task: &Task, answer: Answer) {
        let Answer { status, data, transfer } = answer;
        let (task, transfer_bytes) = (task.command.task, transfer.bytes().into());
        if matches!((status, transfer), (Status::Good, Transfer::In(_))) {
            self.session.send_data(task, data, transfer_bytes, &mut self.link);
        } else {
            let sense = status.sense();
            let sense = sense.as_ref().map_or(&[][..], |sense| sense);
            self.session.respond(task, status.code(), sense, transfer_bytes, &mut self.link);
        }
    }

    pub(super) fn send_probe(&mut self, probe: Probe, common: &mut Common<L>) {
        self.session.nop_in(&mut self.link);
        common.actions.push_back(Action::Probe(probe));
    }

    /// Whether a command may have had an effect, and has no answer yet.
    pub(super) fn is_busy(&self) -> bool {
        self.tasks.iter().any(|(_, stage)| matches!(stage, Stage::Running(_) | Stage::Committing))
    }

    fn next_ready(&self, common: &Common<L>) -> Option<TaskId> {
        let totals = self.tasks.totals();
        if totals.starved + totals.dormant == 0 {
            return None;
        }
        let oldest_starved = self.tasks.iter().find_map(|(task, stage)| match stage {
            Stage::Starved { bytes, .. } => Some((task.id, *bytes)),
            _ => None,
        });
        match oldest_starved {
            Some((id, bytes)) if self.may_solicit(bytes) => Some(id),
            _ => {
                self.tasks.find(|task, stage| matches!(stage, Stage::Dormant) && self.may_begin(task, common))
            }
        }
    }

    fn may_begin(&self, task: &Task, common: &Common<L>) -> bool {
        !common.holds_back(self.id, self.nexus, &task.command) && self.tasks.is_enabled(task)
    }

    fn begin(&mut self, task: Task, common: &mut Common<L>) {
        let step = match task.command.attribute {
            // There never is an ACA condition (SAM-5, 5.9).
            Attribute::Aca => Step::Answer(Answer::check(Sense::INVALID_MESSAGE)),
            _ => common.unit.begin(self.nexus, translate::request(&task.command)),
        };
        self.step(task, step, common);
    }

    fn step(&mut self, mut task: Task, step: Step, common: &mut Common<L>) {
        match step {
            Step::Answer(answer) => self.answer(&task, answer),
            Step::Receive { bytes, then } => self.receive(task, bytes, then, common),
            Step::Run { operation, then } => {
                // WRITE SAME makes much data out of little.
                let made_bytes = if let Operation::Write { data, .. } = &operation { data.len() } else { 0 };
                task.data_bytes = task.data_bytes.max(made_bytes);
                let operation = translate::operation(operation);
                common.actions.push_back(Action::Submit { session: self.id, task: task.id, operation });
                self.tasks.put(task, Stage::Running(then));
            }
            Step::Reserve(request) => {
                common.may_have_reserving = true;
                self.tasks.put(task, Stage::Reserving(request));
            }
        }
    }

    fn receive(&mut self, task: Task, bytes: u32, then: Awaited, common: &mut Common<L>) {
        if let Some(data) = self.session.take_data(task.command.task, bytes) {
            self.received(task, then, data, common);
        } else if self.window.covers(bytes as usize)
            || self.tasks.totals().starved == 0 && self.may_solicit(bytes)
        {
            self.solicit(task, bytes, then, common);
        } else {
            self.tasks.put(task, Stage::Starved { bytes, then });
        }
    }

    fn may_solicit(&self, bytes: u32) -> bool {
        window::may_solicit(self.link.room(), self.tasks.totals().large_bytes, bytes as usize)
    }

    fn solicit(&mut self, mut task: Task, bytes: u32, then: Awaited, common: &mut Common<L>) {
        task.is_large = !self.window.covers(bytes as usize);
        let buffer = self.link.buffer(bytes as usize);
        match self.session.receive(task.command.task, bytes, buffer, &mut self.link) {
            Some(data) => self.received(task, then, data, common),
            None => self.tasks.put(Task { data_bytes: bytes as usize, ..task }, Stage::Receiving(then)),
        }
        let held = self.held();
        self.link.hold(held);
    }

    fn received(&mut self, mut task: Task, then: Awaited, data: Bytes, common: &mut Common<L>) {
        task.data_bytes = data.len();
        let step = common.unit.received(then, data);
        self.step(task, step, common);
    }

    fn held(&self) -> SessionMemory {
        let totals = self.tasks.totals();
        let kept = Kept {
            reserved_bytes: self.window.reserved_bytes(self.session.places()),
            unasked_bytes: totals.small_bytes + self.session.held_bytes(),
            asked_bytes: totals.large_bytes,
        };
        SessionMemory { kept, is_receiving: totals.receiving > 0, is_starved: totals.starved > 0 }
    }
}
