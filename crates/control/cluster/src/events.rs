//! What has happened to storage nodes, gateways, volumes and managers, for people. The commands that change something
//! record it here, so all managers have the same list. Even a new text therefore needs a `Feature`.

use crate::format::Feature;
use crate::state::State;
use std::collections::VecDeque;

/// How many events are kept.
pub const EVENTS_MAX: usize = 2048;
/// How many of them may be about snapshots and backups, so that a nightly job does not push out the rare ones.
pub const SNAPSHOT_EVENTS_MAX: usize = 512;
/// How many of them may be [`GatewayEvent`]s, and how many of those about one gateway. Gateways come and go far more often
/// than anything else happens, and must not push the rest out.
pub const GATEWAY_EVENTS_MAX: usize = 256;
const EVENTS_PER_GATEWAY_MAX: usize = 16;

/// The kinds of events about the presence of a gateway.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GatewayEvent {
    /// It reports, for the first time or again.
    Online,
    /// It said that it is stopping.
    Stopped,
    /// It has missed three heartbeats.
    Unreachable,
}

impl GatewayEvent {
    /// Its [`Event::kind`].
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Online => "gateway_online",
            Self::Stopped => "gateway_stopped",
            Self::Unreachable => "gateway_unreachable",
        }
    }

    /// The one with this [`Event::kind`].
    pub fn of(kind: &str) -> Option<Self> {
        [Self::Online, Self::Stopped, Self::Unreachable].into_iter().find(|event| event.kind() == kind)
    }
}

/// Something that has happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Rises by one with each event.
    pub number: u64,
    /// The leader's wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// What happened, in a word for programs.
    pub kind: String,
    /// The name of the storage node, gateway, volume or manager that it happened to.
    pub subject: String,
    /// What happened, in a sentence.
    pub text: String,
    /// The admin or controller that has asked for it. Empty if none has, or if the caller had no certificate.
    pub actor: String,
}

/// The last events, oldest first.
#[derive(Clone, Default, Debug)]
pub struct Events {
    kept: VecDeque<Event>,
    /// How many of them are about snapshots. Policies record thousands in a row, too many to count them each time.
    about_snapshots: usize,
    /// The number of the last event.
    pub(crate) last: u64,
    /// The wall clock of the command that is being carried out.
    pub(crate) unix_ms: u64,
    /// Who has asked for that command.
    actor: String,
}

impl Events {
    /// Those that were stored.
    pub(crate) fn restored(kept: VecDeque<Event>, last: u64) -> Self {
        let about_snapshots = kept.iter().filter(|event| is_about_snapshot(&event.kind)).count();
        Self { kept, about_snapshots, last, ..Self::default() }
    }

    /// All that are kept, oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Event> {
        self.kept.iter()
    }

    /// The events after this number, oldest first.
    pub fn after(&self, number: u64) -> impl DoubleEndedIterator<Item = &Event> {
        self.kept.iter().skip(self.kept.partition_point(|event| event.number <= number))
    }

    /// The number of the last event.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Whether no event has been dropped yet.
    pub fn is_complete(&self) -> bool {
        self.kept.len() as u64 == self.last
    }

    /// Drops the oldest of some events if there are too many of them.
    fn limit(&mut self, most: usize, is_counted: impl Fn(&Event) -> bool) {
        if self.kept.iter().filter(|event| is_counted(event)).count() > most {
            self.drop_oldest(is_counted);
        }
    }

    fn drop_oldest(&mut self, is_meant: impl Fn(&Event) -> bool) {
        let dropped = self.kept.iter().position(is_meant).and_then(|oldest| self.kept.remove(oldest));
        self.about_snapshots -= usize::from(dropped.is_some_and(|event| is_about_snapshot(&event.kind)));
    }
}

fn is_about_snapshot(kind: &str) -> bool {
    kind.starts_with("snapshot_") || kind.starts_with("backup_")
}

fn is_about_gateway(kind: &str) -> bool {
    GatewayEvent::of(kind).is_some()
}

impl State {
    /// The last events.
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// The time of the command that is being applied. Format 4 does not keep it.
    pub(crate) fn unix_ms(&self) -> u64 {
        if self.supports(Feature::Events) { self.events.unix_ms } else { 0 }
    }

    /// Makes a change whose events name `actor`.
    pub fn on_behalf_of<T>(&mut self, actor: &str, change: impl FnOnce(&mut Self) -> T) -> T {
        actor.clone_into(&mut self.events.actor);
        let result = change(self);
        self.events.actor.clear();
        result
    }

    /// Records an event. Format 4 keeps none.
    pub(crate) fn record(&mut self, kind: &str, subject: &str, text: String) {
        if !self.supports(Feature::Events) {
            return;
        }
        let events = &mut self.events;
        events.last += 1;
        let (number, unix_ms) = (events.last, events.unix_ms);
        events.kept.push_back(Event {
            number,
            unix_ms,
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            text,
            actor: events.actor.clone(),
        });
        if is_about_gateway(kind) {
            events.limit(EVENTS_PER_GATEWAY_MAX, |event| {
                event.subject == subject && is_about_gateway(&event.kind)
            });
            events.limit(GATEWAY_EVENTS_MAX, |event| is_about_gateway(&event.kind));
        }
        if is_about_snapshot(kind) {
            events.about_snapshots += 1;
            if events.about_snapshots > SNAPSHOT_EVENTS_MAX {
                events.drop_oldest(|event| is_about_snapshot(&event.kind));
            }
        }
        while events.kept.len() > EVENTS_MAX {
            events.drop_oldest(|_| true);
        }
    }

    /// Records an event that concerns many copies, unless it was the last one about its subject.
    pub(crate) fn record_once(&mut self, kind: &str, subject: &str, text: String) {
        // A gateway and a storage node often have the same name, that of their host.
        let is_same = |event: &&Event| {
            event.subject == subject && is_about_gateway(&event.kind) == is_about_gateway(kind)
        };
        let last = self.events.kept.iter().rev().find(is_same);
        if last.is_none_or(|event| event.kind != kind) {
            self.record(kind, subject, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;

    #[test]
    fn events_about_snapshots_keep_their_share_when_others_push_them_out_and_after_a_restart() {
        let mut state = State { format: Format::V6, ..State::default() };
        let mut record = |kind, count| {
            (0..count).for_each(|_| state.record(kind, "", String::new()));
            let events = &mut state.events;
            let counted = events.about_snapshots;
            *events = Events::restored(events.kept.clone(), events.last);
            assert_eq!(events.about_snapshots, counted);
            counted
        };
        assert_eq!(record("snapshot_created", SNAPSHOT_EVENTS_MAX + 9), SNAPSHOT_EVENTS_MAX);
        assert_eq!(record("volume_created", EVENTS_MAX - 5), 5);
        assert_eq!(record("snapshot_created", EVENTS_MAX), SNAPSHOT_EVENTS_MAX);
    }
}
