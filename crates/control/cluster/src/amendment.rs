//! The changes that [`Command::AmendVolume`](crate::Command::AmendVolume) makes to a volume.

use crate::{Content, Labels, Reservations, SegmentAt};
use quoin_types::{DiskId, Durability, Epoch, GatewayId, NodeId, ReplicaId, SnapshotId};
use std::collections::BTreeMap;

/// A change of a volume's settings, of who may use it, or of which of its copies count.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Amendment {
    /// Changes settings and labels.
    Modify(Modify),
    /// Lets one gateway open the volume (rule P1).
    Publish(Publish),
    /// Begins to fence this gateway, if the volume is published to it (rule P2).
    Withdraw(GatewayId),
    /// Ends a withdrawn publication: the steward of this epoch has reported that all earlier attachments are shut out.
    Fenced(Epoch),
    /// Records what the machine of this gateway has done with the volume (rule P3).
    SetContent(GatewayId, Content),
    /// Deletes the volume, unless it is published, attached for clients, or has snapshots.
    DeleteUnused,
    /// Replaces the persistent reservations, for the attachment of this epoch.
    SetReservations(Epoch, Reservations),
    /// Removes the persistent reservation and all registrations.
    ClearReservations,
    /// Sends the volume's iSCSI initiators to this gateway.
    HandOver(GatewayId),
    /// Lets outdated copies vote again: the gateway of this epoch has reported that they are in sync. From format 6 on.
    Readmit(Epoch, Vec<Readmit>),
    /// Drops the outdated copies of segments: the gateway of this epoch has reported that these are settled, and all
    /// their voters in sync (rule D1). From format 6 on.
    DropOutdated(Epoch, Vec<SegmentAt>),
    /// Continues without the copies that are lost (rule D2). From format 6 on.
    Salvage(Salvage),
    /// Has copies that nobody has written to created on other nodes. From format 6 on.
    PlaceAgain(PlaceAgain),
}

/// Other places for the copies on one disk that nobody has written to, because their volume is being created or grows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceAgain {
    /// The disk.
    pub disk: DiskId,
    /// The new node for each segment, by index. Segments that are in use by now stay as they are.
    pub nodes: BTreeMap<u32, NodeId>,
}

/// New settings and labels.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Modify {
    /// When a write is acknowledged.
    pub durability: Option<Durability>,
    /// The labels to set.
    pub set_labels: Labels,
    /// The keys of the labels to remove.
    pub remove_labels: Vec<String>,
    /// Whether any gateway may open the volume again.
    pub unguard: bool,
}

/// A new publication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publish {
    /// The gateway.
    pub gateway: GatewayId,
    /// Whether it must refuse writes.
    pub read_only: bool,
    /// Whether its machine sets the content before anybody uses the volume. Otherwise that is handed out now.
    pub sets_content: bool,
    /// The most publications that the gateway may have; 0 for any number.
    pub volumes_max: u32,
    /// The last epoch when the proposer checked that no clients are in the way.
    pub expected_epoch: Epoch,
}

/// Outdated copies of a segment that vote again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Readmit {
    /// The segment.
    pub at: SegmentAt,
    /// The outdated copies.
    pub add: Vec<ReplicaId>,
    /// Lost voters whose places they take.
    pub remove: Vec<ReplicaId>,
}

/// What is left of a volume that has lost its majority.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvage {
    /// The last epoch when the proposer looked at the copies.
    pub expected_epoch: Epoch,
    /// The segments without a majority, each with the copy from which it continues.
    pub copies: Vec<(SegmentAt, ReplicaId)>,
    /// The snapshots that one of these copies lacks.
    pub lost_snapshots: Vec<SnapshotId>,
    /// Whether acknowledged writes may be missing.
    pub lossy: bool,
}
