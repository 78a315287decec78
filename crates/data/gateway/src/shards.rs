//! Divides a gateway's volumes among its *shards*, each a [`Core`](crate::core::Core) with its own
//! [`Control`](crate::control::Control) and sessions. It only decides, and sends nothing itself.
//!
//! All shards speak as the same process, so storage nodes cannot protect them from each other: they would take one
//! epoch from two of them (rule W4), and make none wait for another's leases (rule R2). Therefore a volume gets a
//! *home* when it is first attached for clients, and keeps it until the process ends. Before that, it can only have
//! stewards, which have no leases and run on the first shard.

use crate::control::AttachFor;
use quoin_api::v1;
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, VolumeId, mark};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long the other shards may take to contribute to a heartbeat. After that it is not sent: the managers act on
/// what it says about clients and copies, so a gateway with a shard that hangs must be silent.
pub const REPORT_MAX: Duration = Duration::from_secs(1);

/// The number of a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Shard(pub usize);

impl Shard {
    /// The one that always runs. It has the [`Router`], accepts clients, and talks to the managers.
    pub const FIRST: Self = Self(0);
}

/// Knows which shard has which volume.
///
/// Every view and every reply to a request to attach passes through it. Each shard must get its messages in the order
/// in which they were routed, however late.
#[derive(Debug)]
pub struct Router {
    /// For each shard that runs, the volumes that have changed since its last view.
    unshown: Vec<BTreeSet<u64>>,
    shards_max: usize,
    homes: BTreeMap<VolumeId, Home>,
    /// For volumes without a home: the last steward's epoch that the first shard was shown.
    stewarded: BTreeMap<VolumeId, Epoch>,
    /// The attachments for clients that may still exist. Only their shards know for sure.
    attached: BTreeMap<VolumeId, Granted>,
    /// The managers' last view without its volumes, and those.
    view: v1::GatewayView,
    viewed: HashMap<u64, v1::Volume>,
    published: HashMap<u64, v1::Volume>,
}

#[derive(Clone, Copy, Debug)]
struct Home {
    shard: Shard,
    /// Earlier epochs may have been the first shard's.
    since: Epoch,
}

#[derive(Debug)]
struct Granted {
    shard: Shard,
    name: String,
    epoch: u64,
    revision: u64,
}

/// Where the managers' reply to a request to attach goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placement {
    /// The shard that takes it.
    pub shard: Shard,
    /// Whether that must get [its part](Router::view_for) of the last view first. The view may be newer than the
    /// reply, and a core ends an attachment that such a view lacks.
    pub needs_view: bool,
}

impl Router {
    /// For a gateway in which only the first shard runs so far.
    pub fn new(shards_max: usize) -> Self {
        let (homes, stewarded, attached, view, viewed, published) = Default::default();
        Self {
            unshown: vec![BTreeSet::new()],
            shards_max,
            homes,
            stewarded,
            attached,
            view,
            viewed,
            published,
        }
    }

    /// The shards that run.
    pub fn shards(&self) -> impl Iterator<Item = Shard> + use<> {
        (0..self.unshown.len()).map(Shard)
    }

    /// The shard that has a volume, if any has it for clients.
    pub fn home(&self, volume: VolumeId) -> Shard {
        self.homes.get(&volume).map_or(Shard::FIRST, |home| home.shard)
    }

    /// The same for the volume that a client asks for. If one was deleted and created again, its name means the newer.
    pub fn shard_for(&self, client: &AttachFor) -> Shard {
        let volume = match client {
            AttachFor::Export(name) => {
                self.attached.iter().rfind(|(_, one)| one.name == *name).map(|(id, _)| *id)
            }
            AttachFor::Turn(volume) | AttachFor::Login { volume, .. } => Some(*volume),
        };
        volume.map_or(Shard::FIRST, |volume| self.home(volume))
    }

    /// Routes the reply to a request to attach. A volume without a home goes to the shard with the fewest. If all have
    /// some, `start` may be asked to start the next shard, and says whether it could.
    pub fn place(&mut self, reply: &v1::AttachReply, start: impl FnOnce(Shard) -> bool) -> Placement {
        let Some(volume) = &reply.volume else { return Placement { shard: Shard::FIRST, needs_view: false } };
        let (id, mut needs_view) = (VolumeId(volume.id), false);
        if let Some(&v1::Attachment { epoch, .. }) =
            volume.attachment.as_ref().filter(|_| reply.redirect.is_none())
        {
            if !self.homes.contains_key(&id) {
                // A reply that is late may find a newer steward, which must stay where it is.
                let is_replaced = self.stewarded.remove(&id).is_some_and(|steward| steward.0 >= epoch);
                let shard = if is_replaced { Shard::FIRST } else { self.least_busy(start) };
                self.homes.insert(id, Home { shard, since: Epoch(epoch) });
                needs_view = shard != Shard::FIRST;
            }
            // What a view has said before the attachment, such as a hand-over, comes again with the next one.
            self.note_change(id.0);
            self.attached.insert(
                id,
                Granted { shard: self.home(id), name: volume.name.clone(), epoch, revision: volume.revision },
            );
        }
        Placement { shard: self.home(id), needs_view }
    }

    fn least_busy(&mut self, start: impl FnOnce(Shard) -> bool) -> Shard {
        let mut volumes = vec![0_usize; self.unshown.len()];
        self.attached.values().for_each(|one| volumes[one.shard.0] += 1);
        let (least, next) = (self.shards().min_by_key(|shard| volumes[shard.0]), Shard(volumes.len()));
        let least = least.expect("the first shard always runs");
        if volumes[least.0] == 0 || next.0 >= self.shards_max || !start(next) {
            return least;
        }
        mark!("shards.another_starts");
        self.unshown.push(BTreeSet::new());
        next
    }

    /// Takes the next message of the managers' watch, whole or a difference. Then give each shard [its
    /// part](Router::view_for).
    pub fn on_view(&mut self, mut next: v1::GatewayView) {
        self.take_published(&mut next);
        let mut gone: BTreeSet<u64> = match &next.difference {
            Some(difference) => difference.volumes.iter().copied().collect(),
            None => self.viewed.keys().copied().collect(),
        };
        for volume in std::mem::take(&mut next.volumes) {
            gone.remove(&volume.id);
            self.take_volume(volume);
        }
        for id in gone {
            self.viewed.remove(&id);
            self.note_change(id);
        }
        // A core's description of a volume includes the names and addresses of its nodes.
        let named: HashMap<_, _> = next.nodes.iter().map(|node| (node.node, node)).collect();
        if self.view.nodes.iter().any(|known| named.get(&known.node).is_some_and(|node| *node != known)) {
            self.unshown.iter_mut().for_each(|unshown| unshown.extend(self.viewed.keys()));
        }
        self.view.update(next);
        // The cores end their attachments by the same rule.
        let epoch_of = |id: &VolumeId| Some(self.viewed.get(&id.0)?.attachment.as_ref()?.epoch);
        self.attached.retain(|id, one| {
            one.revision > self.view.revision
                || epoch_of(id) == Some(one.epoch)
                || self.published.contains_key(&id.0)
        });
    }

    /// Whether a shared volume has changed since the managers put this gateway off, so that it may be its turn now.
    pub fn has_news_for(&self, queued: &v1::Queued) -> bool {
        self.published.get(&queued.volume).is_some_and(|volume| volume.revision > queued.revision)
    }

    fn take_published(&mut self, next: &mut v1::GatewayView) {
        let replaced = match &next.difference {
            Some(difference) => difference.volumes.clone(),
            None => self.published.keys().copied().collect(),
        };
        for id in replaced {
            if self.published.remove(&id).is_some() {
                self.note_change(id);
            }
        }
        for volume in std::mem::take(&mut next.published) {
            self.note_change(volume.id);
            self.published.insert(volume.id, volume);
        }
    }

    fn take_volume(&mut self, volume: v1::Volume) {
        let id = VolumeId(volume.id);
        if let Some(attachment) = &volume.attachment
            && attachment.steward
            && !self.homes.contains_key(&id)
        {
            let last = self.stewarded.entry(id).or_default();
            *last = Epoch(attachment.epoch).max(*last);
        }
        if self.viewed.get(&id.0) != Some(&volume) {
            self.viewed.insert(id.0, volume);
            self.note_change(id.0);
        }
    }

    fn note_change(&mut self, volume: u64) {
        // The first shard may have been shown the volume before that had a home.
        for shard in [Shard::FIRST, self.home(VolumeId(volume))] {
            self.unshown[shard.0].insert(volume);
        }
    }

    /// A shard's part of the last view: all nodes, and the volumes that have changed since the last call.
    pub fn view_for(&mut self, shard: Shard) -> v1::GatewayView {
        let changed = Vec::from_iter(std::mem::take(&mut self.unshown[shard.0]));
        let is_meant = |volume: &&v1::Volume| match self.homes.get(&VolumeId(volume.id)) {
            // W4: a manager that lags may still show a steward that the first shard has run.
            Some(home) => {
                let is_former = |one: &v1::Attachment| one.steward && one.epoch < home.since.0;
                home.shard == shard && !volume.attachment.as_ref().is_some_and(is_former)
            }
            None => shard == Shard::FIRST,
        };
        let at_home = changed.iter().filter(|id| self.home(VolumeId(**id)) == shard);
        v1::GatewayView {
            published: at_home.filter_map(|id| self.published.get(id)).cloned().collect(),
            volumes: changed.iter().filter_map(|id| self.viewed.get(id)).filter(is_meant).cloned().collect(),
            difference: Some(v1::Difference { volumes: changed, nodes: Vec::new() }),
            ..self.view.clone()
        }
    }
}
