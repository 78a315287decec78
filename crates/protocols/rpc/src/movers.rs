//! Calls to movers, whose addresses the managers tell.

use crate::{ANSWER_BYTES_MAX, Connector, MoverClient, Refusal, explain, is_distrust, is_unreachable, names};
use quoin_api::v1::{ListBackupsReply, ListBackupsRequest};
use quoin_identity::Security;
use quoin_types::identity::Role;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

/// How long a mover may take to accept a connection, or to show that it still runs. A listing itself may take minutes.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Asks the movers at these addresses in turn, until one can list the backups.
///
/// # Errors
/// A mover's refusal, or `UNAVAILABLE` with the trouble of each.
pub async fn list_backups(
    security: &Security,
    addresses: &[String],
    request: ListBackupsRequest,
) -> Result<ListBackupsReply, Status> {
    let mut troubles = Vec::new();
    for address in addresses {
        let reply = match client(address, security) {
            Some(mut mover) => mover.list_backups(request.clone()).await,
            None => Err(Status::unavailable("that is not an address")),
        };
        match reply.map_err(|status| explain(status, Role::Mover, address)) {
            Err(status) if is_unreachable(&status) || is_distrust(&status) => {
                troubles.push(format!("{address}: {}", Refusal::from(&status).message));
            }
            reply => return reply.map(Response::into_inner),
        }
    }
    Err(Status::unavailable(format!("no mover could list the backups ({})", troubles.join("; "))))
}

/// A client of the mover at `host:port`, which connects on first use. `None` if that is no address.
fn client(address: &str, security: &Security) -> Option<MoverClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?.connect_timeout(SILENCE_MAX);
    let endpoint = endpoint.http2_keep_alive_interval(SILENCE_MAX).keep_alive_timeout(SILENCE_MAX);
    let channel = endpoint.connect_with_connector_lazy(Connector {
        tcp: names::connector(address),
        security: security.clone(),
        server: Role::Mover,
    });
    Some(MoverClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX))
}
