//! Unit attentions: what an initiator has yet to be told (SAM-5 5.14).

use crate::Sense;

/// An event, in the order in which events are reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Attention {
    PowerOnOrReset,
    LogicalUnitReset,
    RegistrationsPreempted,
    ReservationsPreempted,
    ReservationsReleased,
    CommandsCleared,
    CapacityChanged,
}

impl Attention {
    /// Only resets take precedence over a reservation conflict (SAM-5 5.3.3).
    pub(crate) fn is_reset(self) -> bool {
        matches!(self, Self::PowerOnOrReset | Self::LogicalUnitReset)
    }

    pub(crate) fn sense(self) -> Sense {
        match self {
            Self::PowerOnOrReset => Sense::attention(0x29, 0x00),
            Self::LogicalUnitReset => Sense::attention(0x29, 0x03),
            Self::RegistrationsPreempted => Sense::attention(0x2a, 0x05),
            Self::ReservationsPreempted => Sense::attention(0x2a, 0x03),
            Self::ReservationsReleased => Sense::attention(0x2a, 0x04),
            Self::CommandsCleared => Sense::attention(0x2f, 0x00),
            Self::CapacityChanged => Sense::attention(0x2a, 0x09),
        }
    }
}

/// The events that are pending for one nexus, each at most once.
#[derive(Debug, Default)]
pub(crate) struct Attentions(std::collections::BTreeSet<Attention>);

impl Attentions {
    pub(crate) fn raise(&mut self, attention: Attention) {
        self.0.insert(attention);
    }

    pub(crate) fn has_reset(&self) -> bool {
        self.0.first().is_some_and(|first| first.is_reset())
    }

    /// Removes the most important event. One reset stands for all resets, and for the commands that were lost.
    pub(crate) fn take(&mut self) -> Option<Sense> {
        let first = self.0.pop_first()?;
        if first.is_reset() {
            self.0.retain(|other| !other.is_reset() && *other != Attention::CommandsCleared);
        }
        Some(first.sense())
    }
}
