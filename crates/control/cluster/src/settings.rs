//! What a volume's owner chooses for it.
//!
//! A new setting is a field here, and a field of the same name in each message at the end of this file. It is then
//! accepted at creation, stored, shown, sent to gateways and storage nodes, and restored by a rebuild.

use crate::codec::{Codec, CodecError};
use crate::{Labels, Placement, Refusal, rules};
use quoin_api::v1;
use quoin_types::{Durability, IoLimits, WrappedKey, quorum};

/// A volume's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeSettings {
    /// Copies wanted of each segment. During a change, the new number.
    pub replicas: u32,
    /// The fewest copies that the volume may run with, if its owner has set it (rule C3).
    pub min_replicas: Option<u32>,
    /// When a write is acknowledged.
    pub durability: Durability,
    /// Where its owner wants its copies.
    pub placement: Placement,
    /// Its owner's labels.
    pub labels: Labels,
    /// How fast its clients may read and write.
    pub limits: IoLimits,
    /// Its data key, if it is encrypted. Only the wrapping can change.
    pub wrapped_key: Option<WrappedKey>,
    /// Whether it can be published to several gateways, which take turns. It never changes once it admits clients.
    pub shared: bool,
}

impl Default for VolumeSettings {
    fn default() -> Self {
        Self::with_replicas(rules::REPLICAS_DEFAULT)
    }
}

impl VolumeSettings {
    /// The defaults, with so many copies.
    pub fn with_replicas(replicas: u32) -> Self {
        let (durability, placement, labels, limits) = Default::default();
        Self {
            replicas,
            min_replicas: None,
            durability,
            placement,
            labels,
            limits,
            wrapped_key: None,
            shared: false,
        }
    }

    /// The fewest copies that the volume may run with: a majority, unless its owner has set another number.
    pub fn fewest_replicas(&self) -> u32 {
        self.min_replicas.unwrap_or(quorum::majority(self.replicas as usize) as u32)
    }

    /// Checks that the settings are within their limits, and fit each other.
    pub fn check(&self) -> Result<(), Refusal> {
        let Self {
            replicas,
            min_replicas,
            durability: _,
            placement,
            labels,
            limits,
            wrapped_key: _,
            shared: _,
        } = self;
        rules::check_replicas(*replicas)?;
        rules::check_on(&placement.on)?;
        rules::check_labels(labels)?;
        rules::check_limits(*limits)?;
        rules::check_min_replicas(*min_replicas, *replicas)
    }
}

/// A message that has the settings of a volume among its fields.
pub trait HasSettings {
    /// A message with these settings and nothing else.
    fn from_settings(settings: &VolumeSettings) -> Self;

    /// The settings in this message, not yet [checked](VolumeSettings::check).
    ///
    /// # Errors
    /// One has a value that this version does not know.
    fn settings(&self) -> Result<VolumeSettings, CodecError>;
}

macro_rules! has_settings {
    ($($message:ident),*: $fields:tt) => { $(has_settings!($message $fields);)* };
    ($message:ident { $($field:ident),* }) => {
        impl HasSettings for v1::$message {
            fn from_settings(settings: &VolumeSettings) -> Self {
                Self { $($field: settings.$field.to_message(),)* ..Self::default() }
            }

            fn settings(&self) -> Result<VolumeSettings, CodecError> {
                Ok(VolumeSettings { $($field: Codec::from_message(self.$field.clone())?,)* })
            }
        }
    };
}

has_settings!(CreateVolumeRequest, CreateVolumeCommand, StateVolume, Volume: {
    replicas, min_replicas, durability, placement, labels, limits, wrapped_key, shared
});
