//! The wrapped keys in the managers' messages. One that is invalid never counts as none.

use crate::control::KeyOrder;
use crate::core::{Encryption, SourceKey};
use quoin_api::v1;
use quoin_types::WrappedKey;
use quoin_types::key::WrappedKeyError;

pub(super) fn encryption(volume: &v1::Volume) -> Result<Option<Encryption>, WrappedKeyError> {
    let source = match &volume.rekeying {
        None if volume.wrapped_key.is_empty() => return Ok(None),
        None => SourceKey::Same,
        Some(rekeying) => {
            WrappedKey::parse_optional(&rekeying.source_key)?.map_or(SourceKey::Plain, SourceKey::Other)
        }
    };
    Ok(Some(Encryption { key: WrappedKey::parse(&volume.wrapped_key)?, source }))
}

/// The keys to unwrap before the managers attach a volume. `None` if the reply asks for none, or is invalid.
pub fn wrapped_keys(reply: &v1::AttachReply) -> Option<Vec<WrappedKey>> {
    let keys: Option<Vec<_>> = reply.wrapped_keys.iter().map(|key| WrappedKey::parse(key).ok()).collect();
    keys.filter(|keys| !keys.is_empty())
}

/// What the managers want wrapped. `None` if the message is invalid.
pub fn key_order(order: &v1::KeyOrder) -> Option<KeyOrder> {
    let existing = WrappedKey::parse_optional(&order.existing).ok()?;
    let (id, name, keeps_data_key) = (order.id.clone(), order.name.parse().ok()?, order.keeps_data_key);
    (existing.is_some() || !keeps_data_key).then_some(KeyOrder { id, name, existing, keeps_data_key })
}
