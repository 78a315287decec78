//! Records an event when a policy falls behind, and when it has caught up.

use crate::findings::survey::{Survey, WAITED_MIN};
use crate::view::View;
use quoin_cluster::commands::Note;
use quoin_cluster::{ClusterTime, Command, State};
use std::collections::BTreeMap;

const LATE: &str = "policy_late";
const CAUGHT_UP: &str = "policy_caught_up";

#[derive(Debug, Default)]
pub(super) struct Announcer {
    /// When this leader completed its first round.
    since: Option<ClusterTime>,
    /// Whether each policy is late, according to the events.
    is_late: BTreeMap<String, bool>,
}

impl Announcer {
    pub(super) fn events(&mut self, view: View<'_>, survey: &Survey) -> Vec<Command> {
        let (state, mut events) = (view.state, Vec::new());
        // A new leader takes that long to find that a volume is late.
        let knows_all = view.now().since(*self.since.get_or_insert(view.now())) > WAITED_MIN * 2;
        self.is_late.retain(|name, _| state.policies().contains_key(name));
        for name in state.policies().keys() {
            let was_late = self.is_late.entry(name.clone()).or_insert_with(|| was_late(state, name));
            let (kind, text) = match survey.policies.get(name).and_then(|found| view.lateness(name, found)) {
                Some(remark) if !*was_late => (LATE, remark.text),
                None if *was_late && knows_all => (CAUGHT_UP, format!("policy {name} has caught up")),
                _ => continue,
            };
            *was_late = kind == LATE;
            events.push(Note { kind: kind.to_owned(), subject: name.clone(), text, always: true }.into());
        }
        events
    }
}

fn was_late(state: &State, policy: &str) -> bool {
    let about_it = state.events().after(0).rev().filter(|event| event.subject == policy);
    let mut kinds = about_it.map(|event| event.kind.as_str());
    kinds.find(|kind| [LATE, CAUGHT_UP, "policy_created"].contains(kind)) == Some(LATE)
}
