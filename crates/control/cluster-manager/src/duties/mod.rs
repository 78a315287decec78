//! What the leader does without being asked.
//!
//! A [`Duty`] reads the state, the reports and what other duties have found, and returns commands. It changes nothing
//! but its own fields, which last for one term. To add one, implement the trait in a new file and list it in `duties!`.
//!
//! The duties run again only after all their commands have been answered, so nothing is proposed twice. Each command
//! names the state that it was based on, so one that comes too late is refused, and the next run decides again. The
//! same covers a command whose outcome is unknown: work that is done is not found again.

mod abandoned;
mod adoption;
mod attachments;
mod background;
mod backups;
mod bin;
mod comparisons;
mod damage;
mod disk_errors;
mod disk_format;
mod failed;
mod fault_events;
mod gateway_events;
mod groups;
mod health;
mod hosts;
mod nearby;
mod needless;
mod notices;
mod outdated;
mod pairs;
mod pins;
mod policies;
mod reached;
mod read_back;
mod repair;
mod setbacks;
mod sources;
mod standbys;
mod steps;
mod stewards;
mod stranded;
mod temporary;
#[cfg(test)]
mod tests;
mod troubles;
mod upkeep;

pub(crate) use stewards::has_to_wait;

use crate::findings::{self, Found};
use crate::live::Live;
use crate::view::View;
use quoin_cluster::commands::Note;
use quoin_cluster::{ClusterTime, Command, Node, State};
use std::time::Duration;

/// How often the leader checks for work during one heartbeat interval.
pub(crate) const CHECKS_PER_HEARTBEAT: u32 = 4;

/// One of the leader's own jobs.
trait Duty: Default {
    /// Returns the commands to propose now. The leader does nothing else meanwhile, so the work must be bounded even in
    /// the largest cluster. A duty's own entry in `view.duties` is empty while it runs.
    fn run(&mut self, view: View<'_>) -> Vec<Command>;
}

impl Duty for findings::links::Links {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        self.examine(view.state, view.live);
        Vec::new()
    }
}

impl Duty for findings::turns::Turns {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        self.examine(view.state, view.live)
    }
}

/// How often a duty runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Every {
    /// [`CHECKS_PER_HEARTBEAT`] times per heartbeat, for work that somebody may be waiting for.
    Check,
    Heartbeat,
}

macro_rules! duties {
    ($($name:ident: $duty:ty, every $every:ident;)*) => {
        /// The names of the leader's duties.
        pub const DUTIES: &[&str] = &[$(stringify!($name)),*];

        /// All duties.
        #[derive(Debug, Default)]
        pub(crate) struct Duties {
            replace_after: Duration,
            /// When those that run once per heartbeat are due.
            next_heartbeat: ClusterTime,
            $(pub(crate) $name: $duty,)*
        }

        impl Duties {
            fn run_all(&mut self, state: &State, live: &Live, is_due: impl Fn(Every) -> bool) -> Vec<Command> {
                let mut commands = Vec::new();
                $(if is_due(Every::$every) {
                    commands.extend(self.run(state, live, |duties| &mut duties.$name));
                })*
                commands
            }
        }
    };
}

// They run in this order, so each sees what those above it have just found.
duties! {
    health: health::NodeHealth, every Check;
    adoption: adoption::Adoption, every Check;
    ended: attachments::EndedAttachments, every Check;
    turns: findings::turns::Turns, every Check;
    damage: findings::damage::Damage, every Check;
    disk_errors: disk_errors::DiskErrors, every Check;
    groups: groups::Groups, every Check;
    reached: reached::Progress, every Check;
    comparisons: comparisons::Comparisons, every Check;
    steps: steps::Steps, every Check;
    needless: needless::NeedlessCopies, every Check;
    gateway_events: gateway_events::GatewayEvents, every Check;
    stranded: stranded::StrandedClients, every Check;
    policies: policies::Policies, every Check;
    rounds: standbys::Rounds, every Check;
    awaited_notices: notices::AwaitedNotices, every Check;
    backups: backups::BackupJobs, every Check;
    nearby: nearby::Nearby, every Check;
    hosts: hosts::Hosts, every Heartbeat;
    disk_format: disk_format::DiskFormat, every Heartbeat;
    upkeep: upkeep::Upkeep, every Heartbeat;
    read_back: read_back::ReadBack, every Heartbeat;
    links: findings::links::Links, every Heartbeat;
    troubles: findings::troubles::Troubles, every Heartbeat;
    setbacks: findings::setbacks::Setbacks, every Heartbeat;
    repair: findings::repair::Repair, every Heartbeat;
    bin: bin::BinKeeper, every Heartbeat;
    abandoned: abandoned::AbandonedAttachments, every Heartbeat;
    abandoned_clones: sources::AbandonedClones, every Heartbeat;
    unclaimed_pins: pins::UnclaimedPins, every Heartbeat;
    fault_events: fault_events::FaultEvents, every Heartbeat;
    temporary: temporary::TemporaryClones, every Heartbeat;
}

impl Duties {
    pub(crate) fn new(replace_after: Duration) -> Self {
        Self { replace_after, ..Self::default() }
    }

    /// How long a storage node or a copy may be of no use before it is replaced.
    pub(crate) fn replace_after(&self) -> Duration {
        self.replace_after
    }

    pub(crate) fn view<'a>(&'a self, state: &'a State, live: &'a Live) -> View<'a> {
        let duties = Found {
            replace_after: self.replace_after,
            awaited: self.adoption.awaited.as_ref(),
            damage: &self.damage,
            links: &self.links,
            repair: &self.repair,
            setbacks: &self.setbacks,
            survey: self.policies.survey(),
            troubles: &self.troubles,
            turns: &self.turns,
            managers_need_a_server: self.hosts.need_a_server,
        };
        View { state, live, duties }
    }

    /// Runs the duties that are due, and returns their commands.
    pub(crate) fn run_due(&mut self, state: &State, live: &Live) -> Vec<Command> {
        // C10: the other duties would act on an outdated state.
        if state.adoption().is_some() {
            let health = self.run(state, live, |duties| &mut duties.health);
            return if health.is_empty() {
                self.run(state, live, |duties| &mut duties.adoption)
            } else {
                health
            };
        }
        let is_heartbeat = live.now() >= self.next_heartbeat;
        if is_heartbeat {
            self.next_heartbeat = live.now().after(live.interval());
        }
        self.run_all(state, live, |every| every == Every::Check || is_heartbeat)
    }

    fn run<D: Duty>(&mut self, state: &State, live: &Live, entry: fn(&mut Self) -> &mut D) -> Vec<Command> {
        let mut duty = std::mem::take(entry(self));
        let commands = duty.run(self.view(state, live));
        *entry(self) = duty;
        commands
    }
}

/// The command that records an event.
fn note(kind: &str, subject: &str, text: String) -> Command {
    Note { kind: kind.to_owned(), subject: subject.to_owned(), text, always: false }.into()
}

/// Like [`note`], with words that follow a storage node's name.
fn note_about(node: &Node, kind: &str, what: &str) -> Command {
    note(kind, &node.name, format!("storage node {} {what}", node.name))
}
