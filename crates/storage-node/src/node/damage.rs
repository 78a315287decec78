//! Lists damaged extents until they are repaired (rule R3). Scrub, reads, writes and the start find them.
//!
//! Only the gateway knows which peers are in sync. So the node reports one damaged extent at a time for each replica
//! ([`quoin_wire::Damaged`]), and the gateway answers with an order. Without a gateway, or without a good copy in
//! reach, an extent stays listed, and is later inspected and reported again.

use super::reads::{Inspection, PendingPlan};
use super::{Fatal, Node, ReadJob};
use quoin_store::{Error, ExtentOutcome, ExtentPlan, View};
use quoin_types::collections::HashMap;
use quoin_types::{EXTENT_BYTES, ExtentIndex, Moment, ReplicaId, Seq, Version};
use quoin_wire::{Damaged, Message};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// How long a gateway may take to name a source.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long to wait before trying again to repair an extent that nobody could deliver.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// The most extents listed. A later lap of the scrub finds the others again.
const LISTED_MAX: usize = 16_384;

/// The version in the engine's lists for an extent whose map entry is damaged.
const DAMAGED: Version = Seq(u64::MAX);
/// How many versions are looked up at once.
const LOOKED_UP_AT_ONCE: usize = 1024;

/// A listed extent.
#[derive(Debug)]
struct Item {
    /// `None` if it is unknown, because the map entry is damaged.
    version: Option<Version>,
    /// Whether this information is up to date. If not, the extent is inspected before it is reported.
    is_fresh: bool,
    /// Whether it is certainly damaged, and not only suspected.
    is_certain: bool,
    /// Peers that could not deliver it.
    tried: Vec<ReplicaId>,
    retry_at: Moment,
}

/// What is being done about a replica's damage: one thing at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Inspecting,
    Asked(Moment),
}

/// All known damage on a disk.
#[derive(Debug, Default)]
pub(super) struct Damages {
    items: BTreeMap<(ReplicaId, ExtentIndex), Item>,
    steps: HashMap<ReplicaId, (ExtentIndex, Step)>,
    /// Whether something may be done about one of them now.
    due: bool,
}

impl Damages {
    /// The number of damaged extents that are not repaired.
    pub(super) fn count(&self) -> usize {
        self.items.values().filter(|item| item.is_certain).count()
    }

    /// Whether something may be done now.
    pub(super) fn is_due(&self) -> bool {
        self.due
    }

    /// A replica's listed extents.
    pub(super) fn of(&self, replica: ReplicaId) -> impl Iterator<Item = ExtentIndex> {
        let all = (replica, ExtentIndex::ZERO)..=(replica, ExtentIndex(u32::MAX));
        self.items.range(all).map(|((_, extent), _)| *extent)
    }

    pub(super) fn contains(&self, replica: ReplicaId, extent: ExtentIndex) -> bool {
        self.items.contains_key(&(replica, extent))
    }

    /// The extent is undamaged now. Returns whether it was listed as certainly damaged.
    pub(super) fn mark_whole(&mut self, replica: ReplicaId, extent: ExtentIndex) -> bool {
        self.due = true;
        self.items.remove(&(replica, extent)).is_some_and(|item| item.is_certain)
    }

    /// The replica is gone.
    pub(super) fn forget(&mut self, replica: ReplicaId) {
        self.items.retain(|(id, _), _| *id != replica);
        self.steps.remove(&replica);
    }

    /// The gateway has answered.
    pub(super) fn answered(&mut self, replica: ReplicaId) {
        self.steps.remove(&replica);
        self.due = true;
    }

    /// A peer could not deliver the extent.
    pub(super) fn failed(&mut self, replica: ReplicaId, extent: ExtentIndex, source: ReplicaId) {
        self.due = true;
        if let Some(item) = self.items.get_mut(&(replica, extent)) {
            item.tried.push(source);
        }
    }

    /// The information about the extent may be out of date.
    pub(super) fn inspect_again(&mut self, replica: ReplicaId, extent: ExtentIndex) {
        self.due = true;
        if let Some(item) = self.items.get_mut(&(replica, extent)) {
            item.is_fresh = false;
        }
    }

    /// Stops waiting for gateways that have not answered.
    fn give_up_waiting(&mut self, now: Moment) {
        let late = |step: &Step| matches!(step, Step::Asked(at) if now.since(*at) >= ANSWER_MAX);
        for (replica, (extent, _)) in self.steps.extract_if(|_, (_, step)| late(step)) {
            if let Some(item) = self.items.get_mut(&(replica, extent)) {
                item.retry_at = now + ASK_AGAIN;
                item.is_fresh = false;
                item.tried.clear();
            }
        }
    }

    /// The damaged replicas for which nothing is being done.
    fn idle_replicas(&self) -> Vec<ReplicaId> {
        let mut ids: Vec<ReplicaId> = self.items.keys().map(|(replica, _)| *replica).collect();
        ids.dedup();
        ids.retain(|id| !self.steps.contains_key(id));
        ids
    }

    fn next_of(&self, replica: ReplicaId, now: Moment) -> Option<(ExtentIndex, &Item)> {
        let all = (replica, ExtentIndex::ZERO)..=(replica, ExtentIndex(u32::MAX));
        let due = self.items.range(all).find(|(_, item)| item.retry_at <= now);
        due.map(|((_, extent), item)| (*extent, item))
    }
}

impl Node {
    /// Lists a damaged extent, and logs it once.
    pub(super) fn found_damage(
        &mut self,
        replica: ReplicaId,
        extent: ExtentIndex,
        version: Option<Version>,
        what: impl Display,
    ) {
        let Some(item) = self.listed(replica, extent) else { return };
        (item.version, item.is_fresh) = (version, true);
        if std::mem::replace(&mut item.is_certain, true) {
            return;
        }
        self.counters.damage_found += 1;
        let segment = self.replicas.get(&replica).map(|state| state.meta().segment).unwrap_or_default();
        let offset = extent.byte_offset();
        tracing::error!(volume = %segment.volume, segment = segment.index, offset, ?version, "{what}");
    }

    /// Lists an extent that must be inspected.
    pub(super) fn suspect(&mut self, replica: ReplicaId, extent: ExtentIndex) {
        if let Some(item) = self.listed(replica, extent) {
            item.is_fresh = false;
        }
    }

    fn listed(&mut self, replica: ReplicaId, extent: ExtentIndex) -> Option<&mut Item> {
        let damages = &mut self.damages;
        if damages.items.len() >= LISTED_MAX && !damages.contains(replica, extent) {
            return None;
        }
        damages.due = true;
        let item = || Item {
            version: None,
            is_fresh: false,
            is_certain: false,
            tried: Vec::new(),
            retry_at: Moment::ZERO,
        };
        Some(damages.items.entry((replica, extent)).or_insert_with(item))
    }

    /// Lists the extents of a range whose map entry is damaged. Returns the first of them.
    pub(super) fn find_damaged_entries(
        &mut self,
        replica: ReplicaId,
        offset: u64,
        length: u64,
    ) -> Option<ExtentIndex> {
        let mut from = extents(offset, length).next()?;
        let end = offset.saturating_add(length);
        let mut damaged = Vec::new();
        while let Ok(page) =
            self.engine.changed_since(replica, View::Live, Version::ZERO, from, LOOKED_UP_AT_ONCE)
        {
            let within = page.iter().take_while(|(extent, _)| extent.byte_offset() < end);
            damaged.extend(within.filter(|(_, version)| *version == DAMAGED).map(|(extent, _)| *extent));
            match page.last() {
                Some((last, _)) if page.len() == LOOKED_UP_AT_ONCE && last.byte_offset() < end => {
                    from = last.next();
                }
                _ => break,
            }
        }
        for extent in &damaged {
            let what = format!("the map entry of extent {extent} of replica {replica} is damaged");
            self.found_damage(replica, *extent, None, what);
        }
        damaged.first().copied()
    }

    /// The version of an extent on this disk, or `None` if its map entry is damaged.
    pub(super) fn own_version(
        &self,
        replica: ReplicaId,
        extent: ExtentIndex,
    ) -> Result<Option<Version>, UnknownExtent> {
        let changed = self.engine.changed_since(replica, View::Live, Version::ZERO, extent, 1);
        match changed.map_err(|_| UnknownExtent)?.first() {
            Some((found, DAMAGED)) if *found == extent => Ok(None),
            Some((found, version)) if *found == extent => Ok(Some(*version)),
            _ => Ok(Some(Version::ZERO)),
        }
    }

    /// Takes the next step for each replica's damage: inspects an extent, or reports it to the gateway.
    pub(super) fn tick_damage(&mut self, now: Moment) -> Result<(), Fatal> {
        self.damages.give_up_waiting(now);
        self.damages.due = false;
        for id in self.damages.idle_replicas() {
            // A resync also replaces what is listed, and an incomplete replica must not be repaired (rule S2).
            let Some(replica) = self.replicas.get(&id).filter(|replica| replica.counts()) else { continue };
            let session = replica.session().filter(|session| self.sessions.contains_key(session));
            let (Some(session), false) = (session, self.pulls.is_pulling(id)) else { continue };
            let epoch = replica.meta().promise.epoch;
            let Some((extent, item)) = self.damages.next_of(id, now) else { continue };
            if !item.is_fresh {
                self.damages.steps.insert(id, (extent, Step::Inspecting));
                self.inspect(id, extent)?;
                continue;
            }
            let (version, tried) = (item.version, item.tried.clone());
            self.damages.steps.insert(id, (extent, Step::Asked(now)));
            self.send(session, Message::Damaged(Damaged { replica: id, epoch, extent, version, tried }));
        }
        Ok(())
    }

    fn inspect(&mut self, replica: ReplicaId, extent: ExtentIndex) -> Result<(), Fatal> {
        let inspection = Inspection { replica, extent };
        match self.engine.read_extent(replica, View::Live, extent) {
            Ok(plan) => self.start_inspection(inspection, plan),
            Err(error) => self.inspected(inspection, Err(error)),
        }
    }

    fn start_inspection(&mut self, inspection: Inspection, plan: ExtentPlan) -> Result<(), Fatal> {
        self.start_read(ReadJob {
            session: ReadJob::NO_SESSION,
            plan: PendingPlan::Inspect(inspection, plan),
        })
    }

    /// The inspection of a listed extent has ended.
    pub(super) fn inspected(
        &mut self,
        inspection: Inspection,
        outcome: Result<ExtentOutcome, Error>,
    ) -> Result<(), Fatal> {
        let Inspection { replica, extent } = inspection;
        match outcome {
            Ok(ExtentOutcome::Retry(plan)) => return self.start_inspection(inspection, plan),
            Ok(ExtentOutcome::Data(_)) => {
                if self.damages.mark_whole(replica, extent) {
                    tracing::info!(%replica, %extent, "a damaged extent was overwritten, and is whole again");
                }
            }
            Ok(ExtentOutcome::Mismatch { block, version }) => {
                let what = format!("block {block} (extent {extent}) of replica {replica} is damaged");
                self.found_damage(replica, extent, Some(version), what);
            }
            Err(Error::Corrupt { .. }) => {
                self.find_damaged_entries(replica, extent.byte_offset(), EXTENT_BYTES);
            }
            Err(Error::Io { .. }) => match self.own_version(replica, extent) {
                Ok(version) => {
                    let what = format!("extent {extent} of replica {replica} cannot be read");
                    self.found_damage(replica, extent, version, what);
                }
                Err(UnknownExtent) => drop(self.damages.mark_whole(replica, extent)),
            },
            Err(Error::UnknownReplica(_) | Error::OutOfRange { .. }) => {
                self.damages.mark_whole(replica, extent);
            }
            Err(error) => return Err(error.into()),
        }
        self.damages.answered(replica);
        Ok(())
    }
}

/// The replica, or the extent, is not on this disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct UnknownExtent;

/// The extents that a range touches.
pub(super) fn extents(offset: u64, length: u64) -> impl Iterator<Item = ExtentIndex> {
    let end = offset.saturating_add(length).div_ceil(EXTENT_BYTES);
    (offset / EXTENT_BYTES..end).map_while(|extent| u32::try_from(extent).ok().map(ExtentIndex))
}
