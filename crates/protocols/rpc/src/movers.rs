//! Calls to movers, whose addresses the managers tell.

use crate::{ANSWER_BYTES_MAX, MoverClient, names};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// How long a mover may take to accept a connection, or to show that it still runs. A listing itself may take minutes.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A client of the mover at `host:port`, which connects on first use. `None` if that is no address. Must be called within
/// a tokio runtime.
pub fn mover_client(address: &str) -> Option<MoverClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?.connect_timeout(SILENCE_MAX);
    let endpoint = endpoint.http2_keep_alive_interval(SILENCE_MAX).keep_alive_timeout(SILENCE_MAX);
    let channel = endpoint.connect_with_connector_lazy(names::connector(address));
    Some(MoverClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX))
}
