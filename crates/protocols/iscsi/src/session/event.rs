//! What a session and its caller tell each other.

use super::tasks::TaskId;
use crate::Lun;
use bytes::Bytes;

/// Something that the caller has to act on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A new task. Commands come in the order of their numbers.
    Command(Command),
    /// The data that [`receive`](crate::Session::receive) has asked for.
    Data {
        /// Whose it is.
        task: TaskId,
        /// All of it.
        data: Bytes,
    },
    /// The task needs no answer any more, and nothing of it may begin. The initiator has aborted it, or its data has
    /// arrived wrongly.
    Aborted(TaskId),
    /// [Abort](crate::Session::abort) the tasks concerned in all sessions, then call
    /// [`managed`](crate::Session::managed).
    Manage(Management),
    /// Answer with [`send_targets`](crate::Session::send_targets).
    SendTargets(Wanted),
    /// The session has ended with all its tasks. Send what is queued, then close the connection.
    LoggedOut,
}

/// A SCSI command (11.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Command {
    /// The session's name for it.
    pub task: TaskId,
    /// The logical unit.
    pub lun: Lun,
    /// The command descriptor block. Of a longer one, these are the first bytes.
    pub cdb: [u8; 16],
    /// How it is ordered with other tasks.
    pub attribute: Attribute,
    /// How much data the initiator takes.
    pub data_in_bytes: u32,
    /// How much data the initiator has.
    pub data_out_bytes: u32,
}

/// A task attribute (SAM-5, 8.6).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attribute {
    /// In any order. Untagged commands count as this.
    Simple,
    /// After all earlier tasks, and before all later ones.
    Ordered,
    /// At once.
    HeadOfQueue,
    /// For an auto contingent allegiance.
    Aca,
}

/// A task management request that concerns a set of tasks (11.5).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Management {
    /// What to do.
    pub function: Function,
    /// The logical unit. It has no meaning for a reset of the target.
    pub lun: Lun,
    pub(super) tag: u32,
    pub(super) cmd_sn: u32,
}

/// What a [`Management`] asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Function {
    /// Abort this session's tasks on the logical unit.
    AbortTaskSet,
    /// Abort the tasks of all sessions on the logical unit.
    ClearTaskSet,
    /// The same, and reset the logical unit.
    LogicalUnitReset,
    /// Reset all logical units.
    TargetWarmReset,
    /// The same, and end all sessions after the response.
    TargetColdReset,
}

/// The outcome of a [`Management`] (11.6.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Managed {
    /// It is done.
    Complete = 0,
    /// The logical unit does not exist.
    NoSuchLun = 2,
    /// The target has no such function.
    NotSupported = 5,
    /// This initiator may not do that.
    Forbidden = 6,
    /// It cannot be done, for another reason.
    Rejected = 255,
}

/// Which targets `SendTargets` asks for (appendix C).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// All that the initiator may use. Only discovery asks this.
    All,
    /// The one with this name. A normal session only asks for its own.
    Named(String),
}

/// An entry in the answer to `SendTargets`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// Its name.
    pub name: String,
    /// Its portals, each as `host:port`. Without any, the initiator uses the one that it is connected to.
    pub addresses: Vec<String>,
}

/// An asynchronous message (11.9.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Notice {
    /// Please log out.
    LogOut {
        /// After this time the target may close the connection.
        within_s: u16,
    },
    /// The target is about to close the connection, and the initiator may log in again at once.
    Dropping,
}

/// Memory for a command's data, which is filled from front to back.
pub trait Buffer: Send {
    /// The part that is not filled yet.
    fn unfilled(&mut self) -> &mut [u8];
    /// Marks this many more bytes as filled.
    fn advance(&mut self, bytes: usize);
    /// The data, when all of it is filled.
    fn freeze(self: Box<Self>) -> Bytes;
}
