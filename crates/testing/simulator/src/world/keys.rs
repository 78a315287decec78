//! The operator's keys, which all gateways share. The operator rewraps volumes while the faults go on.

use super::World;
use crate::faults::Fault;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cipher::{DataKey, WrappingKey};
use quoin_cluster_manager::member::Request;
use quoin_types::{KeyName, WrappedKey};

pub(crate) const KEY_NAMES: [&str; 3] = ["a1", "b2", "c3"];
/// The average time between two rewraps.
const REWRAP_GAP: Nanos = 400 * MILLISECOND;

/// Each key is its name, repeated.
pub(super) fn wrapping_key(name: &KeyName) -> WrappingKey {
    WrappingKey::parse(name.as_str().repeat(32).as_bytes()).expect("a name is two hexadecimal digits")
}

pub(crate) fn unwrap_key(wrapped: &WrappedKey) -> DataKey {
    wrapping_key(wrapped.name()).unwrap(wrapped).expect("a wrapped key is never damaged")
}

impl World {
    /// Gives a volume another key, and schedules the next one.
    pub(crate) fn rewrap(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.fault_random.wait(REWRAP_GAP);
        self.end_later(Fault::Rewrap, 0, 0, wait);
        let encrypted: Vec<_> =
            self.managers.volumes().filter(|volume| volume.is_encrypted()).map(|volume| volume.id).collect();
        if !encrypted.is_empty() {
            let (id, key) = (self.fault_random.pick(&encrypted), self.fault_random.pick(&KEY_NAMES));
            let request = v1::RewrapVolumeRequest { volume: self.volume_ref(id), key: key.to_owned() };
            self.operate(Request::RewrapVolume(request));
        }
    }
}
