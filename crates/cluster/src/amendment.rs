//! The changes that [`Command::AmendVolume`](crate::Command::AmendVolume) makes to a volume.

use crate::{Content, Labels, Reservations};
use quoin_types::{Durability, Epoch, GatewayId};

/// A change of a volume's settings, or of who may use it.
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
