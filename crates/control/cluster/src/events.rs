//! What has happened to storage nodes, volumes and managers, for people. The commands that change something record it
//! here, so all managers have the same list.

use crate::format::Feature;
use crate::state::State;
use std::collections::VecDeque;

/// How many events are kept.
pub const EVENTS_MAX: usize = 2048;

/// Something that has happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Rises by one with each event.
    pub number: u64,
    /// The leader's wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// What happened, in a word for programs.
    pub kind: String,
    /// The name of the storage node, volume or manager that it happened to.
    pub subject: String,
    /// What happened, in a sentence.
    pub text: String,
}

/// The last events, oldest first.
#[derive(Clone, Default, Debug)]
pub struct Events {
    pub(crate) kept: VecDeque<Event>,
    /// The number of the last event.
    pub(crate) last: u64,
    /// The wall clock of the command that is being carried out.
    pub(crate) unix_ms: u64,
}

impl Events {
    /// The events after this number, oldest first.
    pub fn after(&self, number: u64) -> impl DoubleEndedIterator<Item = &Event> {
        self.kept.iter().skip(self.kept.partition_point(|event| event.number <= number))
    }

    /// The number of the last event.
    pub fn last(&self) -> u64 {
        self.last
    }
}

impl State {
    /// The last events.
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// The time of the command that is being applied. Older managers do not keep it.
    pub(crate) fn unix_ms(&self) -> u64 {
        if self.supports(Feature::Events) { self.events.unix_ms } else { 0 }
    }

    /// Records an event. Older managers do not keep any.
    pub(crate) fn record(&mut self, kind: &str, subject: &str, text: String) {
        if !self.supports(Feature::Events) {
            return;
        }
        let events = &mut self.events;
        events.last += 1;
        let (kind, subject) = (kind.to_owned(), subject.to_owned());
        events.kept.push_back(Event { number: events.last, unix_ms: events.unix_ms, kind, subject, text });
        while events.kept.len() > EVENTS_MAX {
            events.kept.pop_front();
        }
    }

    /// Records an event that concerns many copies, unless it was the last one about its subject.
    pub(crate) fn record_once(&mut self, kind: &str, subject: &str, text: String) {
        let last = self.events.kept.iter().rev().find(|event| event.subject == subject);
        if last.is_none_or(|event| event.kind != kind) {
            self.record(kind, subject, text);
        }
    }
}
