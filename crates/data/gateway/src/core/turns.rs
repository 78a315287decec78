//! Shared volumes, on which gateways take turns (rules T1 to T6). A turn is an ordinary attachment. Connections outlive
//! it, and their requests wait for the next one. Whose turn it is, is up to the cluster managers.

mod queue;
mod shared;

pub(crate) use queue::Waiting;
pub(super) use shared::SharedVolume;

use super::{Attachment, ClientOperation, Core, Output, Reply, VolumeSpec};
use quoin_api::measured::Period;
use quoin_cipher::Cipher;
use quoin_types::{Epoch, Moment, VolumeId, mark};
use shared::Stage;
use std::time::Duration;

/// A wait for a turn is logged once it has lasted this long.
pub const LONG_WAIT_FOR_TURN: Duration = Duration::from_secs(3);

/// A shared volume that is published to this gateway, as the managers' view shows it.
#[derive(Clone, Copy, Debug)]
pub struct Published {
    /// The volume.
    pub id: VolumeId,
    /// Its size, in bytes.
    pub size_bytes: u64,
    /// The first epoch of the publication's run (rule T6).
    pub run_since: Epoch,
    /// The turn that is to yield, because another gateway waits.
    pub yielding: Option<Epoch>,
}

/// A turn, or another attachment, that the gateway has given back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Yielded {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment's epoch.
    pub epoch: Epoch,
    /// See [`VolumeReport::is_clean`](super::VolumeReport::is_clean).
    pub is_clean: bool,
}

impl Core {
    /// Like [`Core::attach`] and [`Core::unlock`], for a turn on a shared volume.
    pub fn take_turn(&mut self, spec: VolumeSpec, turn: Attachment, ciphers: &[Cipher], now: Moment) {
        let id = spec.id;
        let shared =
            self.shared.entry(id).or_insert_with(|| SharedVolume::new(&spec, turn, &self.budget, now));
        if turn.unbroken_since > shared.turn.epoch {
            mark!("turns.run_ended_unseen");
            // No client of the former run will be served, so what they were told no longer counts.
            shared.size_bytes = spec.size_bytes;
        }
        shared.grow(spec.size_bytes, &mut self.outputs);
        if std::mem::take(&mut shared.has_warned) {
            tracing::info!(volume = %id, "requests are no longer waiting for a turn");
        }
        shared.stage = Stage::Starting;
        shared.turn = turn;
        shared.must_yield = false;
        shared.ask_at = now;
        shared.ciphers = if spec.encryption.is_some() { ciphers.to_vec() } else { Vec::new() };
        self.attach(spec, turn, now);
        if let (Some(shared), Some(volume)) = (self.shared.get_mut(&id), self.volumes.get_mut(&id)) {
            volume.unlock(ciphers);
            volume.swap_counters(&mut shared.throttle, &mut shared.meter, now);
            volume.snapshots.freezes.add_idle(std::mem::take(&mut shared.freezers));
        }
    }

    /// The present or last turn, if the volume is shared and open to clients.
    pub fn last_turn(&self, id: VolumeId) -> Option<Attachment> {
        self.shared.get(&id).map(|shared| shared.turn)
    }

    /// Whether it is such a volume, and this gateway has yielded.
    pub fn is_between_turns(&self, id: VolumeId) -> bool {
        self.shared.get(&id).is_some_and(SharedVolume::has_yielded)
    }

    /// Whether requests wait for the next turn, too.
    pub fn wants_turn(&self, id: VolumeId) -> bool {
        self.shared.get(&id).is_some_and(SharedVolume::wants_turn)
    }

    /// How many requests of all volumes wait for turns.
    pub fn requests_awaiting_turn(&self) -> usize {
        let waiting = self.shared.values().filter(|shared| !matches!(shared.stage, Stage::Serving(_)));
        waiting.map(|shared| shared.queue.len()).sum()
    }

    /// Logs why an attempt to get a turn has failed. Each long wait gets one warning.
    pub fn on_no_turn(&mut self, id: VolumeId, reason: &str, now: Moment) {
        let Some(shared) = self.shared.get_mut(&id) else { return };
        let is_long = shared.has_yielded() && shared.queue.longest_wait(now) >= LONG_WAIT_FOR_TURN;
        if is_long && !shared.has_warned {
            shared.has_warned = true;
            tracing::warn!(volume = %id, reason, "requests are waiting for a turn");
        } else {
            tracing::debug!(volume = %id, reason, "could not get a turn");
        }
    }

    /// The attempt that an [`Output::AskForTurn`] began has ended, with or without success.
    pub fn on_asked_for_turn(&mut self, id: VolumeId) {
        if let Some(shared) = self.shared.get_mut(&id) {
            shared.is_asking = false;
        }
    }

    /// The data keys of a shared volume's last turn.
    pub(crate) fn kept_ciphers(&self, id: VolumeId) -> &[Cipher] {
        self.shared.get(&id).map(|shared| shared.ciphers.as_slice()).unwrap_or_default()
    }

    /// Like [`Core::submit`], for a shared volume.
    pub(crate) fn submit_to_shared(&mut self, id: VolumeId, request: Waiting, now: Moment) -> bool {
        let Some(shared) = self.shared.get_mut(&id) else { return false };
        let is_flush = matches!(request.operation, ClientOperation::Flush);
        match (shared.stage, self.volumes.get_mut(&id)) {
            // T4
            (Stage::Yielded, _) if is_flush => {
                mark!("turns.flush_between_turns");
                self.outputs.push(Output::Reply(request.ticket, Ok(Reply::Done)));
            }
            // As on any volume, it goes ahead of the requests that wait for limits.
            (Stage::Serving(_), Some(volume)) if is_flush => {
                volume.submit(request.ticket, request.operation, now, now, &mut self.links);
            }
            _ => shared.queue.push(request),
        }
        shared.ask_if_due(now, &mut self.outputs);
        self.busy = true;
        self.had_requests = true;
        self.collect(id, now);
        true
    }

    /// The connections have been checked, so the requests of those that are still open may begin.
    pub(crate) fn serve_turn(&mut self, id: VolumeId, now: Moment) {
        if let Some(shared) = self.shared.get_mut(&id).filter(|shared| shared.stage == Stage::Checking) {
            shared.stage = Stage::Serving(now);
            self.collect(id, now);
        }
    }

    /// Comes before the ticks of the volumes that are awake.
    pub(super) fn tick_shared(&mut self, now: Moment) {
        for (id, shared) in self.shared.iter_mut().filter(|(_, shared)| shared.is_busy()) {
            // T5
            shared.queue.refuse(|request| !request.is_open.get(), &mut self.outputs);
            shared.has_warned &= shared.has_waiting();
            shared.ask_if_due(now, &mut self.outputs);
            if !shared.has_yielded() {
                self.awake.insert(*id);
            }
        }
    }

    /// Applies what the last view says about a shared volume, unless that view is older than the last turn.
    pub(super) fn follow_publication(&mut self, id: VolumeId, now: Moment) {
        let Some(shared) = self.shared.get_mut(&id) else { return };
        if shared.turn.revision > self.view.revision {
            self.view.unchecked.insert(id);
            return;
        }
        // T6
        match self.view.published.get(&id).filter(|shown| shown.run_since <= shared.turn.epoch) {
            None => self.detach(id, now),
            Some(shown) if shared.has_yielded() => shared.grow(shown.size_bytes, &mut self.outputs),
            Some(shown) => {
                shared.must_yield = shown.yielding == Some(shared.turn.epoch);
                self.busy |= shared.must_yield;
            }
        }
    }

    /// T2, step 3.
    pub(super) fn yield_turn(&mut self, id: VolumeId, now: Moment) {
        let (Some(shared), Some(volume)) = (self.shared.get_mut(&id), self.volumes.get_mut(&id)) else {
            return;
        };
        volume.release(self.instance, &mut self.links);
        volume.swap_counters(&mut shared.throttle, &mut shared.meter, now);
        shared.freezers = volume.snapshots.freezes.take_idle();
        shared.stage = Stage::Yielded;
        let is_clean = volume.report().is_clean();
        self.outputs.push(Output::Yielded(Yielded { volume: id, epoch: shared.turn.epoch, is_clean }));
        shared.ask_if_due(now, &mut self.outputs);
        self.forget(id);
    }

    /// Drops a shared volume's keys and waiting requests. [`Output::Fenced`] must have come before.
    pub(super) fn forget_shared(&mut self, id: VolumeId) {
        let Some(mut shared) = self.shared.remove(&id) else { return };
        shared.queue.refuse(|_| true, &mut self.outputs);
        self.outputs.extend(shared.freezers.iter().map(|freezer| Output::Freezer(*freezer, None)));
        self.former_totals.add(&shared.meter.totals());
    }
}
