//! U3 to U6: a client is served only while what it was told about its volume still holds.

use quoin_gateway::control::Description;
use quoin_gateway::core::Core;
use quoin_history::History;

/// A core has taken a request. A client that names its connections relies on learning of a new size.
pub(crate) fn request_has_begun(told: &Description, is_named: bool, core: &Core) -> Result<(), String> {
    if let Some(own) =
        core.attachment(told.id).filter(|own| !told.is_shared && own.epoch != told.attachment.epoch)
    {
        return Err(format!("a request for epoch {} runs in epoch {}", told.attachment.epoch, own.epoch));
    }
    // T6: such a request only waits until its connection is closed.
    if core.last_turn(told.id).is_some_and(|turn| told.attachment.epoch < turn.unbroken_since) {
        return Ok(());
    }
    if is_named && core.size_bytes(told.id).is_some_and(|size_bytes| size_bytes != told.size_bytes) {
        return Err(format!("a client has not learned that volume {} has grown", told.id));
    }
    Ok(())
}

/// A gateway acknowledges a write or flush in `epoch`, to a client that relies on all its writes from `since` on. After
/// a loss, such a write builds on data that is gone, and such a flush calls that data durable.
pub(crate) fn acknowledges(history: &History, since: u64, epoch: u64) -> Result<(), String> {
    match history.lossy().iter().find(|lossy| (since + 1..=epoch).contains(*lossy)) {
        Some(lossy) => {
            Err(format!("a client that relies on epoch {since} is served after the loss in {lossy}"))
        }
        None => Ok(()),
    }
}
