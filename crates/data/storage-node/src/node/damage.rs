//! Lists damaged extents until they are repaired (rule R3). Scrub, reads, writes and the start find them.
//!
//! Only the gateway knows which peers are in sync. So the node reports one damaged extent at a time for each replica
//! ([`quoin_wire::Damaged`]), and the gateway answers with an order. Without a gateway, or without a good copy in
//! reach, an extent stays listed, and is later inspected and reported again.

use super::reads::PendingPlan;
use super::snapshots::view;
use super::{Fatal, Node, ReadJob};
use quoin_store::{Error, ExtentOutcome, ExtentPlan, View};
use quoin_types::collections::HashMap;
use quoin_types::extent::ExtentInfo;
use quoin_types::{EXTENT_BYTES, ExtentIndex, Moment, ReplicaId, Seq, SnapshotId, Version};
use quoin_wire::{Damaged, Message, Repair};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// How long a gateway may take to name a source.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long to wait before trying again to repair an extent that nobody could deliver.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// The most extents listed. A later lap of the scrub finds the others again.
const LISTED_MAX: usize = 16_384;
/// How many a replica may list beyond that, so that the heavy damage of others does not hide its own.
const LISTED_PER_REPLICA_MIN: usize = 16;

/// The version in the engine's lists for an extent whose map entry is damaged.
const DAMAGED: Version = Seq(u64::MAX);
/// How many versions are looked up at once.
const LOOKED_UP_AT_ONCE: usize = 1024;

/// An extent of a replica, or of one of its snapshots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Site {
    pub(super) replica: ReplicaId,
    /// `None` for the present state, which is repaired first.
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) extent: ExtentIndex,
}

impl Site {
    pub(super) fn live(replica: ReplicaId, extent: ExtentIndex) -> Self {
        Self { replica, snapshot: None, extent }
    }

    fn in_view(replica: ReplicaId, view: View, extent: ExtentIndex) -> Self {
        Self { replica, snapshot: if let View::Snapshot(id) = view { Some(id) } else { None }, extent }
    }

    pub(super) fn of(order: &Repair) -> Self {
        Self { replica: order.replica, snapshot: order.snapshot, extent: order.extent }
    }
}

impl Display for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "extent {} of copy {}", self.extent, self.replica)?;
        self.snapshot.map_or(Ok(()), |snapshot| write!(f, " (kept for snapshot {snapshot})"))
    }
}

/// A listed extent.
#[derive(Debug)]
struct Item {
    /// `None` if it is unknown, because the map entry is damaged.
    version: Option<Version>,
    /// The blocks that it lacked when it was last inspected, one bit each.
    blocks: u16,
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
    Reported(Moment),
}

/// All known damage on a disk.
#[derive(Debug, Default)]
pub(super) struct Damages {
    items: BTreeMap<Site, Item>,
    steps: HashMap<ReplicaId, (Site, Step)>,
    /// Whether something may be done about one of them now.
    due: bool,
    /// The time of the last tick.
    ticked: Moment,
}

impl Damages {
    /// The number of damaged extents that are not repaired.
    pub(super) fn count(&self) -> usize {
        self.certain().count()
    }

    /// Those extents, each with its damaged blocks as far as they are known.
    pub(super) fn certain(&self) -> impl Iterator<Item = (Site, u16)> {
        self.items.iter().filter(|(_, item)| item.is_certain).map(|(site, item)| (*site, item.blocks))
    }

    /// The extents whose damaged blocks are known, with those.
    pub(super) fn lacking(&self) -> impl Iterator<Item = (Site, u16)> {
        self.items.iter().filter(|(_, item)| item.blocks != 0).map(|(site, item)| (*site, item.blocks))
    }

    /// The blocks that a listed extent lacks.
    pub(super) fn blocks_of(&self, site: Site) -> Option<u16> {
        self.items.get(&site).map(|item| item.blocks)
    }

    /// A write or trim may have healed some extents.
    pub(super) fn written(&mut self, replica: ReplicaId, offset: u64, length: u64) {
        if self.items.is_empty() || length == 0 {
            return;
        }
        let site = |byte: u64| Site::live(replica, ExtentIndex((byte / EXTENT_BYTES) as u32));
        for (_, item) in self.items.range_mut(site(offset)..=site(offset + length - 1)) {
            item.is_fresh = false;
            self.due = true;
        }
    }

    /// Whether something may be done now.
    pub(super) fn is_due(&self) -> bool {
        self.due
    }

    fn items_of(&self, replica: ReplicaId) -> impl Iterator<Item = (&Site, &Item)> {
        let from = self.items.range(Site::live(replica, ExtentIndex::ZERO)..);
        from.take_while(move |(site, _)| site.replica == replica)
    }

    /// The listed extents of a replica's present state, or of a snapshot.
    pub(super) fn of(
        &self,
        replica: ReplicaId,
        snapshot: Option<SnapshotId>,
    ) -> impl Iterator<Item = ExtentIndex> {
        self.items_of(replica).filter(move |(site, _)| site.snapshot == snapshot).map(|(site, _)| site.extent)
    }

    pub(super) fn contains(&self, site: Site) -> bool {
        self.items.contains_key(&site)
    }

    /// The extent is undamaged now. Returns whether it was listed as certainly damaged.
    pub(super) fn mark_whole(&mut self, site: Site) -> bool {
        self.due = true;
        self.items.remove(&site).is_some_and(|item| item.is_certain)
    }

    /// The replica is gone.
    pub(super) fn forget(&mut self, replica: ReplicaId) {
        self.items.retain(|site, _| site.replica != replica);
        self.steps.remove(&replica);
    }

    /// The gateway has answered.
    pub(super) fn answered(&mut self, replica: ReplicaId) {
        self.steps.remove(&replica);
        self.due = true;
    }

    /// A peer could not deliver the extent.
    pub(super) fn failed(&mut self, site: Site, source: ReplicaId) {
        self.due = true;
        if let Some(item) = self.items.get_mut(&site) {
            item.tried.push(source);
        }
    }

    /// The information about the extent may be out of date.
    pub(super) fn inspect_again(&mut self, site: Site) {
        self.due = true;
        if let Some(item) = self.items.get_mut(&site) {
            item.is_fresh = false;
        }
    }

    /// Stops waiting for gateways that have not answered.
    fn expire_reports(&mut self, now: Moment) {
        let late = |step: &Step| matches!(step, Step::Reported(at) if now.since(*at) >= ANSWER_MAX);
        for (_, (site, _)) in self.steps.extract_if(|_, (_, step)| late(step)) {
            if let Some(item) = self.items.get_mut(&site) {
                // If no peer was named at all, the attachment may just have begun, and a steward does not stay long.
                item.retry_at = now + if item.tried.is_empty() { ANSWER_MAX } else { ASK_AGAIN };
                item.tried.clear();
            }
        }
    }

    /// The damaged replicas for which nothing is being done.
    fn idle_replicas(&self) -> Vec<ReplicaId> {
        let mut ids: Vec<ReplicaId> = self.items.keys().map(|site| site.replica).collect();
        ids.dedup();
        ids.retain(|id| !self.steps.contains_key(id));
        ids
    }

    /// The extent to inspect or to report next. Inspections need no gateway.
    fn next_of(&self, replica: ReplicaId, now: Moment, may_report: bool) -> Option<(Site, &Item)> {
        // One that nobody can supply must not keep the others waiting.
        let due =
            self.items_of(replica).filter(|(_, item)| !item.is_fresh || (may_report && item.retry_at <= now));
        due.min_by_key(|(_, item)| item.retry_at).map(|(site, item)| (*site, item))
    }
}

impl Node {
    /// Lists a damaged extent, and logs it once. It is inspected, and another repair is tried soon, since somebody may wait.
    pub(super) fn found_damage(&mut self, site: Site, version: Option<Version>, what: impl Display) {
        let now = self.damages.ticked;
        let Some(item) = self.listed(site) else { return };
        (item.is_fresh, item.retry_at) = (false, item.retry_at.min(now));
        self.count_as_certain(site, version, what);
    }

    fn count_as_certain(&mut self, site: Site, version: Option<Version>, what: impl Display) {
        let Some(item) = self.listed(site) else { return };
        if std::mem::replace(&mut item.is_certain, true) {
            return;
        }
        self.counters.damage_found += 1;
        // A loss that is on record came from a peer, or from damage that was found before.
        if !matches!(self.own_info(site), Ok(Some(info)) if info.loss.is_some()) {
            self.errors.damaged(site);
        }
        let segment = self.replicas.get(&site.replica).map(|state| state.meta().segment).unwrap_or_default();
        let offset = site.extent.byte_offset();
        tracing::error!(volume = %segment.volume, segment = segment.index, offset, ?version, "{what}");
    }

    /// Lists an extent whose data or map entry a reader has found damaged. It counts as certain at once, because
    /// a detached volume gets a steward only for certain damage.
    pub(super) fn met_damage(&mut self, site: Site) {
        self.counters.damaged += 1;
        self.list_damage(site);
    }

    /// The same for a peer. Two replicas that lack the same block must not keep each other asking.
    pub(super) fn peer_met_damage(&mut self, site: Site) {
        self.counters.damaged += 1;
        if !self.damages.contains(self.newest_sharing(site)) {
            self.list_damage(site);
        }
    }

    /// Lists the extents for which the engine has just recorded a loss.
    pub(super) fn list_recorded_losses(&mut self) {
        for (replica, view, extent) in self.engine.take_losses() {
            self.list_damage(Site::in_view(replica, view, extent));
        }
    }

    /// Lists an extent that is certainly damaged.
    pub(super) fn list_damage(&mut self, site: Site) {
        let Ok(version) = self.own_version(site) else { return };
        let site = self.newest_sharing(site);
        let part = if version.is_some() { "a block in" } else { "the map entry of" };
        self.found_damage(site, version, format!("{part} {site} is damaged"));
    }

    /// Lists an extent that an earlier process has found damaged. It counts as that until an inspection shows otherwise.
    pub(super) fn recall_damage(&mut self, site: Site) {
        if let Some(item) = self.listed(site) {
            item.is_certain = true;
            self.errors.recall(site);
            tracing::warn!("{site} was found damaged before the restart");
        }
    }

    /// Lists an extent that must be inspected.
    pub(super) fn suspect(&mut self, site: Site) {
        if let Some(item) = self.listed(site) {
            item.is_fresh = false;
        }
    }

    /// The damage is no longer here, because the extent was overwritten or its snapshot deleted. The next older snapshot
    /// may still have it.
    pub(super) fn pass_on_damage(&mut self, site: Site) {
        self.damages.mark_whole(site);
        let ids = self.snapshots_of(site.replica).into_iter().map(|snapshot| snapshot.id);
        if let Some(older) = ids.filter(|id| site.snapshot.is_none_or(|own| *id < own)).max() {
            self.suspect(Site { snapshot: Some(older), ..site });
        }
    }

    /// The newest view with the same entry. Its repair fixes all of them.
    fn newest_sharing(&self, site: Site) -> Site {
        let views = self.engine.sharing(site.replica, view(site.snapshot), site.extent).unwrap_or_default();
        views.last().map_or(site, |newest| Site::in_view(site.replica, *newest, site.extent))
    }

    /// Lists the next older entry of the extent, which may have lent it the damaged blocks (rule E6).
    fn suspect_lender(&mut self, site: Site) {
        let views = self.engine.sharing(site.replica, view(site.snapshot), site.extent).unwrap_or_default();
        let Some(oldest) = views.first() else { return };
        let ids = self.snapshots_of(site.replica).into_iter().map(|snapshot| snapshot.id);
        let older = ids.filter(|id| *oldest == View::Live || View::Snapshot(*id) < *oldest).max();
        if let Some(older) =
            older.map(|id| Site { snapshot: Some(id), ..site }).filter(|it| !self.damages.contains(*it))
        {
            self.suspect(older);
        }
    }

    fn listed(&mut self, site: Site) -> Option<&mut Item> {
        let damages = &mut self.damages;
        let has_its_part = || damages.items_of(site.replica).nth(LISTED_PER_REPLICA_MIN - 1).is_some();
        if damages.items.len() >= LISTED_MAX && !damages.contains(site) && has_its_part() {
            return None;
        }
        damages.due = true;
        let retry_at = damages.ticked;
        let item = || Item {
            version: None,
            blocks: 0,
            is_fresh: false,
            is_certain: false,
            tried: Vec::new(),
            retry_at,
        };
        Some(damages.items.entry(site).or_insert_with(item))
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
            let site = Site::live(replica, *extent);
            self.found_damage(site, None, format!("the map entry of {site} is damaged"));
        }
        damaged.first().copied()
    }

    /// The entry of an extent on this disk, or `None` if it is damaged.
    pub(super) fn own_info(&self, site: Site) -> Result<Option<ExtentInfo>, UnknownExtent> {
        self.engine.extent_info(site.replica, view(site.snapshot), site.extent).map_err(|_| UnknownExtent)
    }

    /// Its version, or `None` if that is unknown.
    pub(super) fn own_version(&self, site: Site) -> Result<Option<Version>, UnknownExtent> {
        Ok(self.own_info(site)?.and_then(|info| info.known_version()))
    }

    /// Takes the next step for each replica's damage: inspects an extent, or reports it to the gateway.
    pub(super) fn tick_damage(&mut self, now: Moment) -> Result<(), Fatal> {
        self.damages.ticked = now;
        self.damages.expire_reports(now);
        self.damages.due = false;
        if self.damages.items.is_empty() {
            self.errors.all_is_whole();
        }
        for id in self.damages.idle_replicas() {
            // A resync also replaces what is listed, and an incomplete replica must not be repaired (rule S2).
            let Some(replica) = self.replicas.get(&id).filter(|replica| replica.meta().mixed.is_none())
            else {
                continue;
            };
            let session =
                replica.session().filter(|session| replica.counts() && self.sessions.contains_key(session));
            let epoch = replica.meta().promise.epoch;
            let next =
                self.damages.next_of(id, now, session.is_some()).filter(|_| !self.pulls.is_pulling(id));
            let Some((site, item)) = next else { continue };
            if !item.is_fresh {
                self.damages.steps.insert(id, (site, Step::Inspecting));
                self.inspect(site)?;
                continue;
            }
            let Some(session) = session else { continue };
            let (Site { snapshot, extent, .. }, version, tried) = (site, item.version, item.tried.clone());
            self.damages.steps.insert(id, (site, Step::Reported(now)));
            let damaged = Damaged { replica: id, epoch, extent, version, tried, snapshot };
            self.send(session, Message::Damaged(damaged));
        }
        Ok(())
    }

    fn inspect(&mut self, site: Site) -> Result<(), Fatal> {
        match self.engine.read_extent(site.replica, view(site.snapshot), site.extent) {
            Ok(plan) => self.start_inspection(site, plan),
            Err(error) => self.inspected(site, Err(error)),
        }
    }

    fn start_inspection(&mut self, site: Site, plan: ExtentPlan) -> Result<(), Fatal> {
        self.start_read(ReadJob::new(ReadJob::NO_SESSION, PendingPlan::Inspect(site, plan)))
    }

    /// The inspection of a listed extent has ended.
    pub(super) fn inspected(
        &mut self,
        site: Site,
        outcome: Result<ExtentOutcome, Error>,
    ) -> Result<(), Fatal> {
        match outcome {
            Ok(ExtentOutcome::Retry(plan)) => return self.start_inspection(site, plan),
            Ok(ExtentOutcome::Data(_)) => {
                if self.damages.mark_whole(site) && site.snapshot.is_none() {
                    tracing::info!(replica = %site.replica, extent = %site.extent,
                        "a damaged extent was overwritten, and is intact again");
                    self.pass_on_damage(site);
                }
            }
            Ok(ExtentOutcome::Damaged { rest, has_bad_sector }) => {
                if has_bad_sector {
                    self.device_failed_read([site]);
                }
                let block = site.extent.first_block().0 + rest.loss.blocks.trailing_zeros();
                self.confirm(site, rest.loss.blocks, |site| format!("block {block} in {site} is damaged"));
            }
            Err(Error::Corrupt { .. }) => {
                self.confirm(site, u16::MAX, |site| format!("the map entry of {site} is damaged"));
            }
            Err(Error::Io { .. }) => {
                self.device_failed_read([site]);
                self.confirm(site, u16::MAX, |site| format!("{site} cannot be read"));
            }
            Err(Error::UnknownReplica(_) | Error::UnknownSnapshot { .. } | Error::OutOfRange { .. }) => {
                self.damages.mark_whole(site);
            }
            Err(error) => return Err(error.into()),
        }
        self.damages.answered(site.replica);
        Ok(())
    }

    /// Lists an extent in which an inspection has found these blocks damaged.
    fn confirm(&mut self, site: Site, blocks: u16, what: impl Fn(Site) -> String) {
        let newest = self.newest_sharing(site);
        if newest != site {
            self.damages.mark_whole(site);
        }
        let Ok(version) = self.own_version(newest) else {
            self.damages.mark_whole(newest);
            return;
        };
        self.count_as_certain(newest, version, what(newest));
        let Some(item) = self.listed(newest) else { return };
        (item.version, item.is_fresh) = (version, true);
        if std::mem::replace(&mut item.blocks, blocks) == 0 {
            self.suspect_lender(newest);
        }
    }
}

/// The replica, the snapshot or the extent is not on this disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct UnknownExtent;

/// The extents that a range touches.
pub(super) fn extents(offset: u64, length: u64) -> impl Iterator<Item = ExtentIndex> {
    let end = offset.saturating_add(length).div_ceil(EXTENT_BYTES);
    (offset / EXTENT_BYTES..end).map_while(|extent| u32::try_from(extent).ok().map(ExtentIndex))
}
