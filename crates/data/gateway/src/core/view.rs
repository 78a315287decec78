//! The cluster managers' view of this gateway's volumes, and its effects.

use super::{Attachment, Core, GroupOrder, VolumeSpec};
use quoin_types::{Epoch, InstanceId, Moment, NodeId, Purpose, SnapshotId, VolumeId};
use std::collections::BTreeMap;

/// The volumes that the cluster manager has given to this gateway.
#[derive(Clone, Default, Debug)]
pub struct View {
    /// The revision of the managers' state. A manager that lags shows an older one.
    pub revision: u64,
    /// The volumes.
    pub volumes: Vec<ViewedVolume>,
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
}

impl Core {
    /// Applies the managers' view. Detaches volumes that no longer belong to this process, updates the others, and
    /// starts repairing those for which it is the steward. Ignores for each volume a view that is older than its
    /// attachment.
    pub fn on_view(&mut self, view: &View, now: Moment) {
        self.view.clone_from(view);
        for (node, address) in &view.nodes {
            self.on_address(*node, address);
        }
        for id in self.volume_ids() {
            let Some(attachment) = self.attachment(id).filter(|own| own.revision <= view.revision) else {
                continue;
            };
            match view.volumes.iter().find(|shown| shown.spec.id == id) {
                Some(shown) if shown.epoch == attachment.epoch && shown.instance == self.instance => {
                    if shown.lossy {
                        self.loss_is_recorded(id);
                    }
                    self.update(&shown.spec, now);
                    self.take_snapshots(shown, now);
                }
                _ => self.detach(id, now),
            }
        }
        let instance = self.instance;
        for shown in
            view.volumes.iter().filter(|shown| shown.purpose.is_steward() && shown.instance == instance)
        {
            let id = shown.spec.id;
            let is_known = self.stewarded.get(&id).is_some_and(|epoch| *epoch >= shown.epoch);
            if self.attachment(id).is_none() && !is_known {
                tracing::info!(volume = %id, epoch = %shown.epoch, "repairing a volume that nobody uses");
                let attachment = Attachment {
                    epoch: shown.epoch,
                    unbroken_since: shown.epoch,
                    void: None,
                    purpose: Purpose::Steward,
                    revision: view.revision,
                };
                self.attach(shown.spec.clone(), attachment, now);
                self.take_snapshots(shown, now);
            }
        }
    }

    fn take_snapshots(&mut self, shown: &ViewedVolume, now: Moment) {
        if let Some(volume) = self.volumes.get_mut(&shown.spec.id) {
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
