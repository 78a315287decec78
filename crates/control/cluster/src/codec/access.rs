//! Publications, contents, reservations, and the amendments of volumes.

use super::change::{at_from_message, at_to_message};
use super::{CodecError, durability};
use crate::access::{Access, Content, Publication, PublicationStage};
use crate::amendment::{Amendment, Modify, PlaceAgain, Publish};
use crate::reservations::Reservations;
use quoin_api::v1;
use quoin_api::v1::amend_volume_command::{self as command, Amendment as Message};
use quoin_types::{Epoch, GatewayId, NodeId};

impl From<&Publication> for v1::Publication {
    fn from(known: &Publication) -> Self {
        Self {
            gateway: known.gateway.0.clone(),
            read_only: known.read_only,
            opened: known.stage != PublicationStage::Unused,
            withdrawn: known.stage == PublicationStage::Withdrawn,
        }
    }
}

pub(super) fn from_message(guarded: bool, publication: Option<v1::Publication>) -> Access {
    let Some(m) = publication else { return Access::unpublished(guarded) };
    let stage = match (m.withdrawn, m.opened) {
        (true, _) => PublicationStage::Withdrawn,
        (false, true) => PublicationStage::Opened,
        (false, false) => PublicationStage::Unused,
    };
    Access::Published(Publication { gateway: GatewayId(m.gateway), read_only: m.read_only, stage })
}

impl From<Content> for v1::Content {
    fn from(content: Content) -> Self {
        match content {
            Content::Unknown => Self::Unspecified,
            Content::Formatting => Self::Formatting,
            Content::HandedOut => Self::HandedOut,
        }
    }
}

impl From<v1::Content> for Content {
    fn from(content: v1::Content) -> Self {
        match content {
            v1::Content::Unspecified => Self::Unknown,
            v1::Content::Formatting => Self::Formatting,
            v1::Content::HandedOut => Self::HandedOut,
        }
    }
}

pub(super) fn content(value: i32) -> Result<Content, CodecError> {
    v1::Content::try_from(value).map(Content::from).map_err(|_| CodecError::Unknown("content of a volume"))
}

pub(super) fn reservations(table: v1::Reservations) -> Result<Reservations, CodecError> {
    table.try_into().map_err(|_| CodecError::Field("reservations"))
}

pub(super) fn amendment_to_message(amendment: Amendment) -> Message {
    match amendment {
        Amendment::Modify(wanted) => Message::Modify(command::Modify {
            durability: wanted.durability.map(v1::Durability::from).unwrap_or_default().into(),
            set_labels: wanted.set_labels,
            remove_labels: wanted.remove_labels,
            unguard: wanted.unguard,
        }),
        Amendment::Publish(wanted) => Message::Publish(command::Publish {
            gateway: wanted.gateway.0,
            read_only: wanted.read_only,
            sets_content: wanted.sets_content,
            volumes_max: wanted.volumes_max,
            expected_epoch: wanted.expected_epoch.0,
        }),
        Amendment::Withdraw(gateway) => Message::WithdrawFrom(gateway.0),
        Amendment::Fenced(epoch) => Message::FencedByEpoch(epoch.0),
        Amendment::SetContent(gateway, content) => Message::SetContent(command::SetContent {
            gateway: gateway.0,
            content: v1::Content::from(content).into(),
        }),
        Amendment::DeleteUnused => Message::DeleteUnused(command::DeleteUnused {}),
        Amendment::SetReservations(epoch, next) => Message::SetReservations(command::SetReservations {
            epoch: epoch.0,
            reservations: Some(next.table().clone()),
        }),
        Amendment::ClearReservations => Message::ClearReservations(command::ClearReservations {}),
        Amendment::HandOver(gateway) => Message::HandOverTo(gateway.0),
        Amendment::Readmit(epoch, segments) => Message::Readmit(command::Readmit {
            epoch: epoch.0,
            segments: segments.into_iter().map(Into::into).collect(),
        }),
        Amendment::PlaceAgain(PlaceAgain { disk, nodes }) => Message::PlaceAgain(command::PlaceAgain {
            disk: disk.0.to_vec(),
            nodes: nodes.into_iter().map(|(index, node)| (index, node.0)).collect(),
        }),
        Amendment::DropOutdated(epoch, segments) => Message::DropOutdated(command::DropOutdated {
            epoch: epoch.0,
            segments: segments.into_iter().map(at_to_message).collect(),
        }),
        Amendment::Salvage(wanted) => Message::Salvage(wanted.into()),
    }
}

pub(super) fn amendment_from_message(message: Option<Message>) -> Result<Amendment, CodecError> {
    Ok(match message.ok_or(CodecError::Unknown("amendment"))? {
        Message::Modify(m) => Amendment::Modify(Modify {
            durability: (m.durability != 0).then(|| durability(m.durability)).transpose()?,
            set_labels: m.set_labels,
            remove_labels: m.remove_labels,
            unguard: m.unguard,
        }),
        Message::Publish(m) => Amendment::Publish(Publish {
            gateway: GatewayId(m.gateway),
            read_only: m.read_only,
            sets_content: m.sets_content,
            volumes_max: m.volumes_max,
            expected_epoch: Epoch(m.expected_epoch),
        }),
        Message::WithdrawFrom(gateway) => Amendment::Withdraw(GatewayId(gateway)),
        Message::FencedByEpoch(epoch) => Amendment::Fenced(Epoch(epoch)),
        Message::SetContent(m) => Amendment::SetContent(GatewayId(m.gateway), content(m.content)?),
        Message::DeleteUnused(_) => Amendment::DeleteUnused,
        Message::SetReservations(m) => {
            Amendment::SetReservations(Epoch(m.epoch), reservations(m.reservations.unwrap_or_default())?)
        }
        Message::ClearReservations(_) => Amendment::ClearReservations,
        Message::HandOverTo(gateway) => Amendment::HandOver(GatewayId(gateway)),
        Message::Readmit(m) => Amendment::Readmit(
            Epoch(m.epoch),
            m.segments.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        ),
        Message::PlaceAgain(m) => Amendment::PlaceAgain(PlaceAgain {
            disk: super::disk(&m.disk)?,
            nodes: m.nodes.into_iter().map(|(index, node)| (index, NodeId(node))).collect(),
        }),
        Message::DropOutdated(m) => {
            Amendment::DropOutdated(Epoch(m.epoch), m.segments.iter().map(at_from_message).collect())
        }
        Message::Salvage(m) => Amendment::Salvage(m.try_into()?),
    })
}
