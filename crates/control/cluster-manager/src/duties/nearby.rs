//! Finds the storage nodes that share a machine or a zone with each gateway, for the replies to its heartbeats. It
//! proposes nothing.

use super::Duty;
use crate::machines::Machines;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::{ClusterTime, Command, Process};
use std::collections::BTreeMap;

/// How many heartbeats pass between two looks at the machines, unless storage nodes or gateways come or go.
const EXAMINE_EVERY: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Nearby {
    layout: Layout,
    changed_at: v1::ReplyStamp,
    /// The roster's revision and the number of gateways at the last look.
    examined: (u64, usize),
    examine_at: ClusterTime,
}

#[derive(Debug, Default, PartialEq)]
struct Layout {
    /// By a gateway's name: the nodes on its machine, and their zone.
    beside: BTreeMap<String, (Vec<u64>, Option<String>)>,
    zones: BTreeMap<String, Vec<u64>>,
}

impl Layout {
    fn new(view: View<'_>) -> Self {
        let mut layout = Self::default();
        for node in view.state.nodes().values() {
            layout.zones.entry(node.zone.clone()).or_default().push(node.id.0);
        }
        for machine in Machines::from_reports(view.state, view.live).all() {
            for process in &machine.processes {
                let Process::Gateway(gateway) = process else { continue };
                let zone = machine.nodes().next().map(|id| view.state.nodes()[&id].zone.clone());
                layout.beside.insert(gateway.0.clone(), (machine.nodes().map(|id| id.0).collect(), zone));
            }
        }
        layout
    }
}

impl Duty for Nearby {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        let members = (state.roster_revision(), live.gateways().values().filter(|one| !one.left).count());
        if std::mem::replace(&mut self.examined, members) != members || live.now() >= self.examine_at {
            self.examine_at = live.now().after(live.interval() * EXAMINE_EVERY);
            if std::mem::replace(&mut self.layout, Layout::new(view)) != self.layout {
                self.changed_at = live.stamp();
            }
        }
        Vec::new()
    }
}

impl Nearby {
    /// A zone may have hundreds of nodes, so a gateway is only told until it has seen a reply since the last change.
    pub(crate) fn news_for(&self, request: &v1::GatewayHeartbeatRequest) -> Option<v1::Nearby> {
        let is_current = |seen: v1::ReplyStamp| {
            seen.term == self.changed_at.term && seen.cluster_time_ms > self.changed_at.cluster_time_ms
        };
        if request.seen?.reply.is_some_and(is_current) {
            return None;
        }
        let (on_machine, their_zone) = self.layout.beside.get(&request.gateway)?;
        let zone = Some(&request.zone).filter(|zone| !zone.is_empty()).or(their_zone.as_ref());
        Some(v1::Nearby {
            on_machine: on_machine.clone(),
            in_zone: zone.and_then(|zone| self.layout.zones.get(zone)).cloned().unwrap_or_default(),
            has_zone: zone.is_some(),
        })
    }
}
