//! Changes how fast a volume's clients may read and write.

use crate::codec::{Codec, CodecError};
use crate::{Refusal, State, rules};
use quoin_api::v1;
use quoin_types::{IoLimits, IoLimitsChange, VolumeId};

/// Changes some of a volume's limits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LimitVolume {
    /// The volume.
    pub volume: VolumeId,
    /// The new values.
    pub change: IoLimitsChange,
}

impl Codec<(u64, v1::IoLimitsChange)> for LimitVolume {
    fn to_message(&self) -> (u64, v1::IoLimitsChange) {
        (self.volume.0, self.change.into())
    }

    fn from_message((volume, change): (u64, v1::IoLimitsChange)) -> Result<Self, CodecError> {
        Ok(Self { volume: VolumeId(volume), change: change.into() })
    }
}

impl Codec<Option<v1::IoLimits>> for IoLimits {
    fn to_message(&self) -> Option<v1::IoLimits> {
        v1::IoLimits::of(*self)
    }

    fn from_message(message: Option<v1::IoLimits>) -> Result<Self, CodecError> {
        Ok(message.unwrap_or_default().into())
    }
}

/// The limits after a change, if they are allowed. A burst alone is refused where it would have no effect.
pub fn changed_limits(limits: IoLimits, change: IoLimitsChange) -> Result<IoLimits, Refusal> {
    let changed = match change {
        IoLimitsChange { iops: None, bytes_per_second: None, burst_ms: Some(burst_ms) } => {
            IoLimits { burst_ms, ..limits }
        }
        _ => limits.with(change),
    };
    rules::check_limits(changed).map(|()| changed)
}

impl LimitVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let (name, before) = (volume.name.clone(), volume.settings.limits);
        let limits = changed_limits(before, self.change)?;
        rules::check_limits_are_known(state, limits)?;
        if limits != before {
            state.change_volume(self.volume, |volume| volume.settings.limits = limits);
            let text = match limits.any() {
                true => format!("volume {name} was limited to {limits}"),
                false => format!("the limits of volume {name} were removed"),
            };
            state.record("volume_limited", &name, text);
        }
        Ok(())
    }
}
