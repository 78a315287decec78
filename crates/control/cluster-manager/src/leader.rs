//! What a manager keeps in memory while it leads: the reports that it has received, and the state of its duties. Both
//! start empty in each term.

use crate::duties::Duties;
use crate::live::{Live, Surroundings};
use crate::view::View;
use quoin_cluster::{ClusterTime, Command, State};
use quoin_types::Moment;
use std::time::Duration;

/// The memory of one term of leadership.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The term in which this member leads; `None` while it does not.
    term: Option<u64>,
    pub(crate) live: Live,
    pub(crate) duties: Duties,
}

impl Leader {
    pub(crate) fn new(heartbeat_interval: Duration, replace_after: Duration) -> Self {
        let live = Live::new(heartbeat_interval, Moment::ZERO, ClusterTime::ZERO);
        Self { term: None, live, duties: Duties::new(replace_after) }
    }

    /// Must be called before every use, to advance the clock. If the term has changed, everything is forgotten, and
    /// cluster time continues from `stored_time`.
    pub(crate) fn enter(
        &mut self,
        term: Option<u64>,
        now: Moment,
        stored_time: impl FnOnce() -> ClusterTime,
    ) {
        if term == self.term {
            return self.live.advance(now);
        }
        let live = Live::new(self.live.interval(), now, stored_time()).in_term(term.unwrap_or_default());
        *self = Self { term, live, duties: Duties::new(self.duties.replace_after()) };
    }

    pub(crate) fn view<'a>(&'a self, state: &'a State) -> View<'a> {
        self.duties.view(state, &self.live)
    }

    /// The commands that the duties want to have proposed now.
    pub(crate) fn due(&mut self, state: &State, surroundings: Surroundings) -> Vec<Command> {
        self.live.set_surroundings(surroundings);
        self.live.tidy(state);
        self.live.check_keys(state);
        let commands = self.duties.run_due(state, &self.live);
        commands.iter().for_each(|command| self.live.proposing(command));
        commands
    }
}
