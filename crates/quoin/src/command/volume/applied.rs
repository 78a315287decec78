//! Finds out whether a volume's gateway has applied a change. The managers wait for that before they answer, but only
//! for a few seconds.

use super::lookup;
use crate::client::Client;
use crate::command::wait::wait_until;
use crate::failure::Failure;
use quoin_api::v1::Volume;
use std::time::Duration;
use tokio::time::Instant;

/// Enough for a gateway to replace a broken connection to the managers.
const PATIENCE: Duration = Duration::from_secs(10);

/// The gateway that may not know of this volume's last change, if there is one. Waits for a gateway that reports.
pub(super) async fn gateway_behind(client: &Client, changed: &Volume) -> Result<Option<String>, Failure> {
    if changed.gateway_behind(changed.revision).is_none() {
        return Ok(None);
    }
    let start = Instant::now();
    wait_until(async || {
        let volume = lookup::get_again(client, changed).await?;
        let behind = volume.gateway_behind(changed.revision);
        let is_final = behind.is_none() || volume.silent_gateway().is_some() || start.elapsed() >= PATIENCE;
        Ok(is_final.then(|| behind.map(str::to_owned)))
    })
    .await
}

/// Fails unless the volume's gateway uses the new value of a setting.
pub(super) async fn check(client: &Client, changed: &Volume, setting: &str) -> Result<(), Failure> {
    let Some(gateway) = gateway_behind(client, changed).await? else { return Ok(()) };
    let message = format!(
        "the change is recorded, but gateway {gateway} has not confirmed it, and may still use the previous {setting}"
    );
    Err(Failure::unavailable(message).hint("the gateway will apply it when it reaches the managers again"))
}
