//! What a drill needs from the world around it.

use crate::{Fault, Figures, Sight, Step, Trouble};
use quoin_api::v1;
use quoin_types::Moment;
use std::time::Duration;

/// A change that a drill asks of the managers.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Begins or ends a maintenance.
    Maintenance(v1::AnnounceMaintenanceRequest),
    /// Moves a copy of its volume.
    Move(v1::MoveReplicaRequest),
    /// Changes the number of those copies.
    SetCopies(v1::SetReplicasRequest),
}

/// What has become of the attempt to cause a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Caused {
    /// Nothing is known yet.
    Pending,
    /// It has begun, and will end by itself.
    Begun,
    /// Such a fault cannot be caused here, and nothing has happened.
    Unsupported,
    /// It has failed for this reason, perhaps after the fault had begun.
    Failed(String),
}

/// What a drill tells its user.
#[derive(Clone, Copy, Debug)]
pub enum News<'a> {
    /// What it does or waits for.
    Progress(&'a str),
    /// The fault has lasted long enough.
    FaultOver,
    /// A step has ended.
    Ended(&'a Step),
}

/// A cluster with the drill's volume, on which the checked load runs. Every call ends in bounded time.
#[allow(async_fn_in_trait, reason = "a drill stays on one thread")]
pub trait Site {
    /// The name of the volume, which no other drill has. It also names the owner of the drill's maintenance.
    fn name(&self) -> &str;
    /// The time.
    fn now(&self) -> Moment;
    /// Lets a fraction of a second pass.
    async fn pause(&mut self);
    /// Shows news.
    fn tell(&mut self, news: News<'_>);

    /// Asks the managers how things are.
    async fn look(&mut self) -> Result<Sight, String>;
    /// Asks them for a change.
    async fn request(&mut self, request: Request) -> Result<(), String>;
    /// Why the volume was slow in the last `period`, if that can be found out.
    async fn why_slow(&mut self, period: Duration) -> Option<String>;

    /// Begins an attempt to cause a fault.
    async fn cause(&mut self, fault: &Fault);
    /// How that attempt has gone.
    fn caused(&mut self) -> Caused;
    /// Gives up that attempt, if it is still under way.
    fn call_off(&mut self);

    /// Begins to count requests. Writes that were never flushed may be lost in this step if `loses_power`.
    fn begin_step(&mut self, loses_power: bool);
    /// What the load has seen in this step.
    fn figures(&mut self) -> Figures;
    /// Whether the load has got an error or wrong data, which [`Site::check_data`] will report.
    fn has_failed(&mut self) -> bool;
    /// Grows the volume, and extends the load to the new part.
    async fn grow(&mut self) -> Result<(), Trouble>;
    /// Takes a snapshot, and checks that it shows the volume at one moment.
    async fn check_snapshot(&mut self) -> Result<(), Trouble>;
    /// Q3: reads everything, and checks all answers so far.
    async fn check_data(&mut self) -> Result<(), Trouble>;
    /// Q4: takes a snapshot, and compares its copies.
    async fn check_copies(&mut self) -> Result<(), Trouble>;
}
