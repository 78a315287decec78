//! The cluster managers' view of this gateway's volumes, and its effects.

use super::{Attachment, Core, FreezeView, GroupOrder, Published, VolumeSpec};
use quoin_types::collections::HashMap;
use quoin_types::{Epoch, InstanceId, Moment, NodeId, Purpose, SnapshotId, VolumeId, mark};
use std::collections::{BTreeMap, BTreeSet};

/// The volumes that the cluster manager has given to this gateway.
#[derive(Clone, Default, Debug)]
pub struct View {
    /// The revision of the managers' state. A manager that lags shows an older one.
    pub revision: u64,
    /// The volumes.
    pub volumes: Vec<ViewedVolume>,
    /// The shared volumes that are published to this gateway, whoever has the turn.
    pub published: Vec<Published>,
    /// The addresses of storage nodes.
    pub nodes: Vec<(NodeId, String)>,
}

/// A volume in a [`View`].
#[derive(Clone, Debug)]
pub struct ViewedVolume {
    /// The volume's description.
    pub spec: VolumeSpec,
    /// The number of its attachment.
    pub epoch: Epoch,
    /// The process of this gateway that has it. An epoch belongs to one process (rule W4).
    pub instance: InstanceId,
    /// What this gateway has it for.
    pub purpose: Purpose,
    /// Whether the managers have recorded that the attachment is lossy (rule A2).
    pub lossy: bool,
    /// The snapshots to take in this attachment.
    pub taking: Vec<SnapshotId>,
    /// Those of them that belong to groups (rule N8).
    pub grouped: BTreeMap<SnapshotId, GroupOrder>,
    /// Whether to freeze its filesystem, and for which groups.
    pub freeze: FreezeView,
}

/// The managers' last view. It may be newer than an attachment that is about to begin.
#[derive(Default, Debug)]
pub(super) struct LastView {
    pub(super) revision: u64,
    volumes: HashMap<VolumeId, ViewedVolume>,
    pub(super) published: HashMap<VolumeId, Published>,
    pub(super) nodes: Vec<(NodeId, String)>,
    /// The volumes to compare with the next view even if it does not mention them, because their attachments have begun
    /// or ended. An attachment may come and go between two views.
    pub(super) unchecked: BTreeSet<VolumeId>,
}

impl Core {
    /// Applies the managers' view. Detaches volumes that no longer belong to this process, updates the others, and
    /// starts repairing those for which it is the steward. Ignores for each volume a view that is older than its
    /// attachment.
    pub fn on_view(&mut self, view: &View, now: Moment) {
        let all: Vec<_> = self.view.volumes.keys().chain(self.view.published.keys()).copied().collect();
        self.on_changes(view, all.into_iter(), now);
    }

    /// The same for a view that has only the volumes that have changed. Those of `changed` that it lacks are gone.
    pub fn on_changes(&mut self, view: &View, changed: impl Iterator<Item = VolumeId>, now: Moment) {
        for id in changed {
            self.view.volumes.remove(&id);
            self.view.published.remove(&id);
            self.view.unchecked.insert(id);
        }
        for shown in &view.volumes {
            self.view.volumes.insert(shown.spec.id, shown.clone());
            self.view.unchecked.insert(shown.spec.id);
        }
        for shown in &view.published {
            self.view.published.insert(shown.id, *shown);
            self.view.unchecked.insert(shown.id);
        }
        self.view.revision = view.revision;
        self.view.nodes.clone_from(&view.nodes);
        self.follow_addresses();
        for id in std::mem::take(&mut self.view.unchecked) {
            self.follow_view(id, now);
        }
    }

    /// The managers' answer to a request to attach may be on its way for so long that the view of the same state, or of a
    /// later one, comes first. It may be the last view for a long time.
    pub(super) fn follow_earlier_view(&mut self, id: VolumeId, attachment: Attachment, now: Moment) {
        if self.view.revision >= attachment.revision && !attachment.purpose.is_steward() {
            mark!("attach.view_came_first");
            self.follow_addresses();
            self.follow_view(id, now);
        }
    }

    fn follow_addresses(&mut self) {
        let nodes = std::mem::take(&mut self.view.nodes);
        nodes.iter().for_each(|(node, address)| self.on_address(*node, address));
        self.view.nodes = nodes;
    }

    fn follow_view(&mut self, id: VolumeId, now: Moment) {
        let shown = self.view.volumes.get(&id).filter(|shown| shown.instance == self.instance).cloned();
        match (self.attachment(id), &shown) {
            (Some(own), _) if own.revision > self.view.revision => {
                self.view.unchecked.insert(id);
            }
            (Some(own), Some(shown)) if shown.epoch == own.epoch => {
                if shown.lossy {
                    self.loss_is_recorded(id);
                }
                self.update(&shown.spec, now);
                self.take_snapshots(shown, now);
            }
            _ => self.end_attachment(id, now),
        }
        self.follow_publication(id, now);
        match shown {
            _ if self.attachment(id).is_some() => {}
            Some(shown) if shown.purpose.is_steward() => self.begin_steward(&shown, now),
            Some(_) => {}
            None => self.links.forget_grant(id),
        }
    }

    fn begin_steward(&mut self, shown: &ViewedVolume, now: Moment) {
        let id = shown.spec.id;
        if self.stewarded.get(&id).is_some_and(|epoch| *epoch >= shown.epoch) {
            return;
        }
        tracing::info!(volume = %id, epoch = %shown.epoch, "repairing a volume that nobody uses");
        let attachment = Attachment {
            epoch: shown.epoch,
            unbroken_since: shown.epoch,
            void: None,
            purpose: Purpose::Steward,
            revision: self.view.revision,
        };
        self.attach(shown.spec.clone(), attachment, now);
        self.take_snapshots(shown, now);
    }

    fn take_snapshots(&mut self, shown: &ViewedVolume, now: Moment) {
        if let Some(volume) = self.volumes.get_mut(&shown.spec.id) {
            volume.snapshots.freezes.view.clone_from(&shown.freeze);
            volume.order_pauses(&shown.grouped);
            // Ticks end a pause that takes too long.
            self.busy |= !shown.grouped.is_empty();
        }
        self.place_snapshots(shown.spec.id, &shown.taking, now);
    }

    fn loss_is_recorded(&mut self, id: VolumeId) {
        if let Some(volume) = self.volumes.get_mut(&id) {
            volume.loss_is_recorded();
        }
    }
}
