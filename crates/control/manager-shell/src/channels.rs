//! Connections to other managers, one for each address.

use quoin_identity::Security;
use quoin_rpc::Connector;
use quoin_types::identity::Role;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// How long a connection may fail to deliver anything. Without this limit TCP retries for a quarter of an hour, at
/// growing intervals, and so is late when the network works again.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// All channels.
#[derive(Clone)]
pub(crate) struct Channels(Arc<Mutex<BTreeMap<String, Channel>>>, Security);

impl Channels {
    pub(crate) fn new(security: Security) -> Self {
        Self(Arc::default(), security)
    }

    /// The channel to an address, connected on first use. `None` if the address is invalid.
    pub(crate) fn to(&self, address: &str) -> Option<Channel> {
        let mut channels = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Some(channel.clone());
        }
        let channel = channel(address, self.1.clone()).ok()?;
        channels.insert(address.to_owned(), channel.clone());
        Some(channel)
    }
}

/// The kernel watches the connection, which wakes no process. If the other end is gone or does not take what was sent
/// to it, the connection breaks after [`SILENCE_MAX`], and another one is opened. Raft itself notices a member that is
/// connected but silent.
fn channel(address: &str, security: Security) -> Result<Channel, tonic::transport::Error> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(Duration::from_millis(500));
    let mut connector = quoin_rpc::names::connector(address);
    connector.set_tcp_user_timeout(Some(SILENCE_MAX));
    connector.set_keepalive(Some(SILENCE_MAX / 3));
    connector.set_keepalive_interval(Some(SILENCE_MAX / 3));
    connector.set_keepalive_retries(Some(2));
    Ok(endpoint.connect_with_connector_lazy(Connector { tcp: connector, security, server: Role::Manager }))
}
