//! Puts the errors that storage nodes report about their disks on record.

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::RecordDiskErrors;
use quoin_cluster::{ClusterTime, Command};
use quoin_types::NodeId;
use std::collections::BTreeMap;

/// Counts that only rise are recorded once in this many heartbeats. The node repeats them to the next leader.
const RECORD_EVERY: u32 = 60;

#[derive(Debug, Default)]
pub(crate) struct DiskErrors {
    paused_until: BTreeMap<NodeId, ClusterTime>,
}

impl Duty for DiskErrors {
    fn run(&mut self, View { state, live, .. }: View<'_>) -> Vec<Command> {
        self.paused_until.retain(|_, until| live.now() < *until);
        let mut commands = Vec::new();
        for node in state.nodes().values() {
            let lifetime = live.disk_errors(node);
            let record = node.disk_record.with(lifetime, live.surroundings().unix_ms);
            let is_urgent = record.is_news_after(&node.disk_record) || !node.health.is_online();
            if record != node.disk_record && (is_urgent || !self.paused_until.contains_key(&node.id)) {
                self.paused_until.insert(node.id, live.now().after(live.interval() * RECORD_EVERY));
                commands.push(RecordDiskErrors { node: node.id, disk: node.disk, lifetime }.into());
            }
        }
        commands
    }
}
