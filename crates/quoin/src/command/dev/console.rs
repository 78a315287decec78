//! The console of a dev cluster, which runs in the supervisor's process.

use super::say::Say;
use crate::command::console;
use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::state::State;
use crate::failure::Failure;
use crate::identity;
use quoin_rpc::Managers;
use tokio_util::sync::CancellationToken;

/// Starts it, and returns the link with which to log in.
pub(super) async fn start(
    layout: &Layout,
    state: &State,
    say: Say,
    stop: CancellationToken,
) -> Result<String, Failure> {
    let managers =
        Managers::new(&state.manager_addresses()).map_err(|error| Failure::failed(error.to_string()))?;
    if state.secure
        && let Some(identity) = identity::load(&[layout.ca()])?
    {
        managers.security().set(identity.open()?);
    }
    let announce =
        move |link: &str| say.progress(&format!("the console's link was used; for another browser: {link}"));
    let (console, socket) = console::local(managers, None, announce).await?;
    let link = console.link().unwrap_or_default();
    tokio::spawn(console.serve(socket, None, stop));
    Ok(link)
}
