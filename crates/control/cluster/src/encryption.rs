//! Which keys a volume needs (rules K2, K3, K5). The managers only keep wrapped keys, and compare their ids.

use crate::codec::codec;
use crate::{Refusal, State, Volume};
use quoin_api::v1;
use quoin_types::{KeyName, WrappedKey};

/// A clone whose source has another data key, or none. It encrypts anew what it copies, and takes no snapshots until it
/// has copied everything. So all levels of a snapshot have the same data key (rule K3).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rekeying {
    /// The source's data key, if that is encrypted.
    pub source_key: Option<WrappedKey>,
}

codec!(Rekeying <=> v1::Rekeying { source_key });

impl Rekeying {
    /// What a clone with this data key needs to read its source; `None` if it can take the blocks as they are.
    pub(crate) fn between(source: &Volume, clone: Option<&WrappedKey>) -> Option<Self> {
        let source_key = source.settings.wrapped_key.as_ref();
        (source_key.map(WrappedKey::id) != clone.map(WrappedKey::id))
            .then(|| Self { source_key: source_key.cloned() })
    }
}

impl Volume {
    /// Whether it is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.settings.wrapped_key.is_some()
    }

    /// The keys that a gateway must unwrap to serve it.
    pub fn wrapped_keys(&self) -> impl Iterator<Item = &WrappedKey> {
        let source_key = self.rekeying.as_ref().and_then(|rekeying| rekeying.source_key.as_ref());
        self.settings.wrapped_key.iter().chain(source_key)
    }
}

impl State {
    /// The wrapped keys that need a key of this name, with their volumes. This looks at all volumes.
    pub fn wrapped_by<'a>(&'a self, name: &'a KeyName) -> impl Iterator<Item = (&'a Volume, &'a WrappedKey)> {
        let all =
            self.volumes().values().flat_map(|volume| volume.wrapped_keys().map(move |key| (volume, key)));
        all.filter(move |(_, key)| key.name() == name)
    }

    /// Rule K5: a name stands for one key. Only a rebuild can have joined volumes that disagree, and those keep working.
    pub(crate) fn check_key_name(&self, key: &WrappedKey) -> Result<(), Refusal> {
        let mut other = None;
        for (volume, known) in self.wrapped_by(key.name()) {
            if known.key_id() == key.key_id() {
                return Ok(());
            }
            other = Some(volume);
        }
        other.map_or(Ok(()), |volume| {
            Err(Refusal::KeyNameTaken { key: key.name().to_string(), volume: volume.name.clone() })
        })
    }
}
