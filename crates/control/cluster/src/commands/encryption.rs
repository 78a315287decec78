//! Changes the key that wraps a volume's data key.

use crate::codec::{Codec, CodecError};
use crate::{Refusal, Rekeying, State, Volume};
use quoin_types::{VolumeId, WrappedKey};

/// Replaces a volume's wrapped key by the same data key under another key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rewrap {
    /// The volume. It may be retained.
    pub volume: VolumeId,
    /// The new wrapped key.
    pub key: WrappedKey,
}

impl Codec<(u64, Vec<u8>)> for Rewrap {
    fn to_message(&self) -> (u64, Vec<u8>) {
        (self.volume.0, self.key.to_bytes())
    }

    fn from_message((volume, key): (u64, Vec<u8>)) -> Result<Self, CodecError> {
        Ok(Self { volume: VolumeId(volume), key: Codec::from_message(key)? })
    }
}

impl Rewrap {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let (name, former) = (volume.name.clone(), key_of(volume)?.clone());
        if former.id() != self.key.id() {
            return Err(Refusal::OtherDataKey(name));
        }
        if former == self.key {
            return Ok(());
        }
        state.check_key_name(&self.key)?;
        // These still read the volume's snapshots with its key, and must not keep the former one in use.
        let dependents = volume.snapshots.iter().flat_map(|snapshot| state.dependents(snapshot.id));
        let rekeying: Vec<VolumeId> =
            dependents.filter(|clone| clone.rekeying.is_some()).map(|clone| clone.id).collect();
        for clone in rekeying {
            let source_key = Some(self.key.clone());
            state.change_volume(clone, |clone| clone.rekeying = Some(Rekeying { source_key }));
        }
        state.change_volume(self.volume, |volume| volume.settings.wrapped_key = Some(self.key.clone()));
        let text = format!("volume {name} now needs key {} instead of {}", self.key.name(), former.name());
        state.record("volume_rewrapped", &name, text);
        Ok(())
    }
}

/// The wrapped key of a volume that must be encrypted.
pub fn key_of(volume: &Volume) -> Result<&WrappedKey, Refusal> {
    volume.settings.wrapped_key.as_ref().ok_or_else(|| Refusal::NotEncrypted(volume.name.clone()))
}
