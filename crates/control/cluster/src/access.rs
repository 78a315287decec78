//! Which gateways may open a volume, and whether the volume may be formatted (rules P1 to P3, T6).

use quoin_types::{Epoch, GatewayId};

/// Who may open a volume for clients.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Access {
    /// Any gateway.
    #[default]
    Open,
    /// None, until the volume is published.
    Guarded,
    /// One gateway, or several if the volume is shared. The oldest comes first.
    Published(Vec<Publication>),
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
    /// The first epoch of its run, if the volume is shared and a run has begun (rule T6).
    pub run_since: Option<Epoch>,
}

impl Publication {
    /// Whether its gateway is being fenced.
    pub fn is_withdrawn(&self) -> bool {
        self.stage == PublicationStage::Withdrawn
    }

    /// Notes that the gateway may have opened the volume.
    pub(crate) fn note_opened(&mut self) {
        if self.stage == PublicationStage::Unused {
            self.stage = PublicationStage::Opened;
        }
    }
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

    /// All publications, including those that are withdrawn.
    pub fn publications(&self) -> &[Publication] {
        if let Self::Published(all) = self { all } else { &[] }
    }

    pub(crate) fn publications_mut(&mut self) -> &mut [Publication] {
        if let Self::Published(all) = self { all } else { &mut [] }
    }

    /// A gateway's publication, even if it is withdrawn.
    pub fn publication_of(&self, gateway: &GatewayId) -> Option<&Publication> {
        self.publications().iter().find(|known| known.gateway == *gateway)
    }

    fn publication_mut(&mut self, gateway: &GatewayId) -> Option<&mut Publication> {
        self.publications_mut().iter_mut().find(|known| known.gateway == *gateway)
    }

    /// The first gateway that is being fenced.
    pub fn fencing(&self) -> Option<&GatewayId> {
        self.publications().iter().find(|known| known.is_withdrawn()).map(|known| &known.gateway)
    }

    /// Whether this gateway is being fenced.
    pub fn is_fencing(&self, gateway: &GatewayId) -> bool {
        self.publication_of(gateway).is_some_and(Publication::is_withdrawn)
    }

    /// Whether this gateway may open the volume.
    pub fn admits(&self, gateway: &GatewayId) -> bool {
        *self == Self::Open || self.publication_of(gateway).is_some_and(|known| !known.is_withdrawn())
    }

    /// Adds a publication, unless its gateway has one.
    pub(crate) fn publish(&mut self, new: Publication) {
        if self.publication_of(&new.gateway).is_none() {
            *self = Self::Published(self.publications().iter().cloned().chain([new]).collect());
        }
    }

    /// A gateway attaches the volume for clients. If that is a `turn`, it begins a run or continues one (rule T6).
    pub(crate) fn open(&mut self, gateway: &GatewayId, turn: Option<Epoch>) {
        if let Some(own) = self.publication_mut(gateway) {
            own.note_opened();
            own.run_since = own.run_since.or(turn);
        }
    }

    /// Withdraws a gateway's publication. One that was never used ends at once.
    pub(crate) fn withdraw(&mut self, gateway: &GatewayId) {
        let Some(own) = self.publication_mut(gateway) else { return };
        own.run_since = None;
        if std::mem::replace(&mut own.stage, PublicationStage::Withdrawn) == PublicationStage::Unused {
            self.end_publication(gateway);
        }
    }

    /// Removes a gateway's publication. The volume stays guarded.
    pub(crate) fn end_publication(&mut self, gateway: &GatewayId) {
        let Self::Published(all) = self else { return };
        all.retain(|known| known.gateway != *gateway);
        if all.is_empty() {
            *self = Self::Guarded;
        }
    }

    /// Ends the runs of all publications. The next ones begin with the `next` epoch, or else with their next turns.
    pub(crate) fn end_runs(&mut self, next: Option<Epoch>) {
        for known in self.publications_mut() {
            known.run_since = known.run_since.and(next);
        }
    }
}
