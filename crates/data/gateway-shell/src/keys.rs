//! Fetches the keys of encrypted volumes: for clients, for stewards, and for the cluster managers.

use super::Shell;
use quoin_cipher::Cipher;
use quoin_gateway::control::{KeyOrder, OpenError, OpenErrorKind};
use quoin_keys::{KeyError, KeyStore};
use quoin_types::{VolumeId, WrappedKey};
use std::rc::Rc;
use tokio::task::spawn_local;

/// Unwraps the keys of what a client wants to open. The reason for a failure is also logged, because iSCSI cannot pass
/// it on.
pub(super) async fn unwrap(shell: &Shell, keys: &[WrappedKey]) -> Result<Vec<Cipher>, OpenError> {
    let mut ciphers = Vec::new();
    for key in keys {
        let unwrapped = shell.config.keys.unwrap(key).await.map_err(|error| {
            let (gateway, hint) = (&shell.config.id, error.hint());
            tracing::warn!(%error, hint, "cannot open an encrypted volume");
            let message =
                format!("the volume is encrypted, and gateway {gateway} cannot use {error}\nhint: {hint}");
            OpenError::new(OpenErrorKind::Denied, message)
        })?;
        ciphers.push(unwrapped.cipher());
    }
    Ok(ciphers)
}

/// Gives a steward its keys, as soon as they are there.
pub(super) fn unlock(shell: &Rc<Shell>, volume: VolumeId, keys: Vec<WrappedKey>) {
    let shell = shell.clone();
    spawn_local(async move {
        let ciphers = unwrap(&shell, &keys).await.unwrap_or_default();
        shell.event(|core, _| core.unlock(volume, &ciphers));
    });
}

/// Carries out an order of the managers, and has the result reported at once.
pub(super) fn begin_order(shell: &Rc<Shell>, order: KeyOrder) {
    let shell = shell.clone();
    spawn_local(async move {
        let result = wrap(&shell.config.keys, &order).await.map_err(|error| {
            tracing::warn!(%error, hint = error.hint(), "cannot wrap a data key for the cluster managers");
            error.to_string()
        });
        shell.control.borrow_mut().on_key_wrapped(order, result);
        shell.has_urgent_news.notify_one();
    });
}

async fn wrap(keys: &KeyStore, order: &KeyOrder) -> Result<WrappedKey, KeyError> {
    let existing = match &order.existing {
        Some(existing) => Some(keys.unwrap(existing).await?),
        None => None,
    };
    keys.wrap(&order.name, existing.filter(|_| order.keeps_data_key)).await
}
