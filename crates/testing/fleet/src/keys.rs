//! What the model of a gateway does with keys. The managers only look at names and ids, so nothing is really wrapped.

use quoin_api::v1;
use quoin_types::{DataKeyId, KeyId, WrappedKey};
use std::collections::BTreeSet;

/// The keys of a gateway.
pub struct Keys {
    /// The names of those that it has.
    pub names: BTreeSet<&'static str>,
    /// The id of all of them. With another one, it has other keys under the same names.
    pub id: KeyId,
    /// Whether it leaves orders unanswered for now.
    pub is_slow: bool,
    /// The last data key that it has made.
    last: u128,
}

impl Keys {
    pub(crate) fn new(gateway: u64) -> Self {
        Self { names: BTreeSet::new(), id: KeyId::default(), is_slow: false, last: u128::from(gateway) << 64 }
    }

    pub(crate) fn answer(&mut self, order: &v1::KeyOrder) -> Option<v1::KeyResult> {
        if self.is_slow {
            return None;
        }
        let (id, existing) = (order.id.clone(), WrappedKey::parse(&order.existing).ok());
        let mut needed = existing.iter().map(|key| key.name().as_str()).chain([order.name.as_str()]);
        if let Some(name) = needed.find(|name| !self.names.contains(name)) {
            return Some(v1::KeyResult { id, error: format!("{name} is missing"), ..Default::default() });
        }
        self.last += 1;
        let kept = existing.as_ref().filter(|_| order.keeps_data_key).map(WrappedKey::id);
        let data_key = kept.unwrap_or(DataKeyId(self.last.to_be_bytes()));
        let wrapped_key = WrappedKey::new(1, data_key, self.id, order.name.parse().ok()?, vec![0]).to_bytes();
        Some(v1::KeyResult { id, wrapped_key, ..Default::default() })
    }
}
