//! Which gateway may open a volume, and whether the volume may be formatted (rules P1 to P3).

use quoin_types::GatewayId;

/// Who may open a volume for clients.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Access {
    /// Any gateway.
    #[default]
    Open,
    /// None, until the volume is published.
    Guarded,
    /// One gateway.
    Published(Publication),
}

/// A gateway's permission to open a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publication {
    /// The gateway.
    pub gateway: GatewayId,
    /// Whether it must refuse writes.
    pub read_only: bool,
    /// Its stage.
    pub stage: PublicationStage,
}

/// The stages of a publication.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PublicationStage {
    /// The gateway has not opened the volume, so there is nothing to fence.
    Unused,
    /// The gateway may have it open.
    Opened,
    /// The gateway may no longer open it, but is not known to be shut out yet.
    Withdrawn,
}

/// Whether a volume may be formatted. It only goes down this list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Content {
    /// Only if it is found empty.
    #[default]
    Unknown,
    /// Yes: it has nothing but an unfinished filesystem.
    Formatting,
    /// Never.
    HandedOut,
}

impl Access {
    /// The access to a volume without a publication.
    pub fn unpublished(guarded: bool) -> Self {
        if guarded { Self::Guarded } else { Self::Open }
    }

    /// The publication, even if it is withdrawn.
    pub fn publication(&self) -> Option<&Publication> {
        if let Self::Published(publication) = self { Some(publication) } else { None }
    }

    /// The gateway that is being fenced.
    pub fn fencing(&self) -> Option<&GatewayId> {
        self.publication()
            .filter(|known| known.stage == PublicationStage::Withdrawn)
            .map(|known| &known.gateway)
    }

    /// Whether this gateway may open the volume.
    pub fn admits(&self, gateway: &GatewayId) -> bool {
        match self {
            Self::Open => true,
            Self::Guarded => false,
            Self::Published(known) => known.gateway == *gateway && known.stage != PublicationStage::Withdrawn,
        }
    }

    /// Notes that the gateway may have opened the volume.
    pub(crate) fn note_opened(&mut self) {
        if let Self::Published(Publication { stage: stage @ PublicationStage::Unused, .. }) = self {
            *stage = PublicationStage::Opened;
        }
    }
}
