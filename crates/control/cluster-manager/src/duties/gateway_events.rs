//! Records when gateways come online, stop or become unreachable.
//!
//! The state has no list of gateways, so a new leader learns from the events what its predecessors have recorded. The
//! event log limits how many of these events it keeps, however many gateways start or flap.

use super::{Duty, note};
use crate::live::{Live, Presence};
use crate::view::View;
use quoin_cluster::events::GatewayEvent::{self, Online, Stopped, Unreachable};
use quoin_cluster::{ClusterTime, Command, State};
use quoin_types::GatewayId;
use std::collections::BTreeMap;

/// The most events that are proposed in one run.
const AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct GatewayEvents {
    /// The last event about each gateway.
    recorded: BTreeMap<GatewayId, GatewayEvent>,
    /// Until then, gateways may still be looking for this leader. `None` before the first run.
    new_until: Option<ClusterTime>,
    /// Whether older events had been dropped by the first run, so that a gateway without one need not be new.
    lacks_history: bool,
}

impl Duty for GatewayEvents {
    fn run(&mut self, View { state, live, .. }: View<'_>) -> Vec<Command> {
        let is_new = live.now() <= self.new_until.unwrap_or_else(|| self.read_history(state, live));
        if is_new && self.lacks_history {
            for (id, _) in live.online_gateways() {
                self.recorded.entry(id.clone()).or_insert(Online);
            }
        }
        // Only a gateway that was online is missed, and only once it has had time to find this leader.
        self.recorded.retain(|id, last| is_new || *last == Online || live.gateways().contains_key(id));
        let missed = self.recorded.keys().filter(|id| !is_new && !live.gateways().contains_key(id));
        let reported = live.gateways().iter().map(|(id, report)| match live.gateway_presence(id) {
            Presence::Online => (id, Online),
            _ if report.left => (id, Stopped),
            _ => (id, Unreachable),
        });
        let all = reported.chain(missed.map(|id| (id, Unreachable)));
        let changed = all.filter(|(id, event)| self.recorded.get(id) != Some(event));
        let changed: Vec<_> = changed.take(AT_ONCE).map(|(id, event)| (id.clone(), event)).collect();
        changed.into_iter().map(|(id, event)| self.record(&id, event)).collect()
    }
}

impl GatewayEvents {
    /// Continues where the last leader ended. Returns `new_until`.
    fn read_history(&mut self, state: &State, live: &Live) -> ClusterTime {
        // A gateway with volumes has been online, even if its event is gone.
        self.recorded.extend(state.attached_processes().map(|(id, _)| (id.clone(), Online)));
        let events = state.events().after(0);
        let last = events.filter_map(|it| Some((GatewayId(it.subject.clone()), GatewayEvent::of(&it.kind)?)));
        self.recorded.extend(last);
        self.lacks_history = !state.events().is_complete();
        *self.new_until.insert(live.now().after(live.patience() * 2))
    }

    fn record(&mut self, gateway: &GatewayId, event: GatewayEvent) -> Command {
        let what = match (event, self.recorded.insert(gateway.clone(), event)) {
            (Online, None) => "is online",
            (Online, Some(_)) => "is online again",
            (Stopped, _) => "was stopped",
            (Unreachable, _) => "is unreachable",
        };
        note(event.kind(), &gateway.0, format!("gateway {gateway} {what}"))
    }
}
