//! Holds how long clients wait against the bounds of `never_stalled.rs`.

use super::Pending;
use crate::checker::{exempt, never_stalled, volumes_share_fairly};
use crate::queue::Nanos;
use crate::world::World;
use crate::world::nbd_client::Command;
use quoin_types::{EXTENT_BYTES, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a client has met that makes it wait longer.
#[derive(Default)]
pub(super) struct Delays {
    /// When it last saw each rollback under way, by its target.
    rollbacks: BTreeMap<SnapshotId, Nanos>,
    /// When it last saw a restore.
    restoring_at: Option<Nanos>,
    /// The extents that it has written over this connection. They need no source.
    own: BTreeSet<u64>,
}

fn extents(offset: u64, length: u64) -> Range<u64> {
    offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES)
}

impl Delays {
    pub(super) fn may_need_source(&self, offset: u64, length: u64) -> bool {
        !extents(offset, length).all(|extent| self.own.contains(&extent))
    }

    pub(super) fn succeeded(&mut self, request: &Pending) {
        if request.command == Command::Write {
            self.own.extend(extents(request.offset, request.length));
        }
    }

    pub(super) fn connection_ended(&mut self) {
        self.own.clear();
    }
}

impl World {
    /// Whether a client has waited so long that it tries another gateway.
    pub(super) fn loses_patience(&mut self, index: usize) -> bool {
        let client = &mut self.clients[index];
        if let Some(volume) = self.managers.volume(client.volume) {
            client.delays.rollbacks.extend(volume.rollback.as_ref().map(|rollback| (rollback.to, self.now)));
            client.delays.restoring_at = volume.restoring().map(|_| self.now).or(client.delays.restoring_at);
        }
        // Once the faults have ended, giving up would hide a request that never gets its turn.
        if client.conn.is_none() || (self.setup.shared && self.healed && !client.is_idle()) {
            return false;
        }
        let requests = client.pending.values().map(|it| (it.start, it.may_need_source, "a request"));
        let export = (!client.is_connected()).then_some((client.opened_at, false, "its export"));
        let waits = Vec::from_iter(requests.chain(export));
        let is_overdue = |(start, ..): &(Nanos, bool, &str)| {
            self.now - start > never_stalled::patience(&self.setup, self.allowance(index, *start))
        };
        let overdue = Vec::from_iter(waits.into_iter().filter(is_overdue));
        for (start, may_need_source, what) in &overdue {
            self.check_wait(index, *start, *may_need_source, what);
        }
        !overdue.is_empty()
    }

    /// Checks how long a request has taken.
    pub(super) fn check_answer_time(&mut self, index: usize, request: &Pending) {
        if self.is_steady(request.start) && self.setup.culprit.is_none() {
            self.check_wait(index, request.start, request.may_need_source, &format!("{:?}", request.command));
            let is_fair = volumes_share_fairly::answered(
                &self.setup,
                self.clients[index].habit,
                self.now - request.start,
            );
            self.fail_if(is_fair.map_err(|problem| format!("client {index}: {problem}")));
        }
    }

    fn check_wait(&mut self, index: usize, start: Nanos, may_need_source: bool, what: &str) {
        let (waited, allowance) = (self.now - start, self.allowance(index, start));
        if !self.is_steady(start) || never_stalled::answered(&self.setup, waited, 0).is_ok() {
            return;
        }
        let is_restoring = self.clients[index].delays.restoring_at.is_some_and(|at| at >= start);
        match never_stalled::answered(&self.setup, waited, allowance) {
            Ok(()) => _ = exempt!("request_waits_for_a_second_cause", true),
            Err(_) if exempt!("request_waits_for_a_backup", may_need_source && is_restoring) => {}
            Err(problem) => self.fail(format!("client {index}: {problem}: {what}")),
        }
    }

    /// How much longer than usual a client may wait that began at `start`.
    fn allowance(&self, index: usize, start: Nanos) -> Nanos {
        let cuts = self.link_flaps.iter().filter(|at| **at > start).count();
        let rollbacks = self.clients[index].delays.rollbacks.values().filter(|at| **at >= start).count();
        never_stalled::allowance(cuts, rollbacks)
    }

    /// Whether a request was made after the cluster was set up and before it was healed.
    pub(super) fn is_steady(&self, start: Nanos) -> bool {
        !self.healed && self.steady_since.is_some_and(|since| start >= since)
    }
}
