//! Tries a new machine's ports from here, because it cannot see its own firewall. No caller can make a manager connect
//! to anything but the cluster's members.

use crate::services::Services;
use quoin_api::v1;
use quoin_cluster::State;
use quoin_rpc::{Cluster, ports};
use std::collections::BTreeSet;
use tokio::sync::Semaphore;
use tonic::{Request, Status};

/// Bounds the sockets of all callers together.
static SOCKETS: Semaphore = Semaphore::const_new(ports::AT_ONCE);

pub(crate) async fn answer(
    services: &Services,
    request: Request<v1::TryPortsRequest>,
) -> Result<v1::TryPortsReply, Status> {
    let (metadata, extensions, v1::TryPortsRequest { mut addresses }) = request.into_parts();
    if addresses.len() > ports::AT_ONCE {
        return Err(Status::invalid_argument(format!(
            "at most {} addresses are tried at once",
            ports::AT_ONCE
        )));
    }
    let mut members = addresses_in(&services.0.shared.state());
    if !addresses.iter().all(|address| members.contains(address)) {
        // Only the leader knows the movers, and a storage node that has just registered.
        let request = Request::from_parts(metadata, extensions, v1::GetStatusRequest { brief: true });
        let status = services.get_status(request).await?.into_inner();
        members.extend(status.nodes.into_iter().map(|node| node.data_address));
        members.extend(status.movers.into_iter().map(|mover| mover.address));
    }
    addresses.retain(|address| members.remove(address));
    let _sockets = SOCKETS.acquire_many(u32::try_from(addresses.len()).expect("they were counted")).await;
    Ok(v1::TryPortsReply { errors: ports::try_all(addresses).await })
}

/// With those of managers that a token has admitted, and that are no members yet.
fn addresses_in(state: &State) -> BTreeSet<String> {
    let nodes = state.nodes().values().map(|node| &node.data_address);
    let managers = state.managers().values().map(|manager| &manager.address);
    let admitted = state.security().machines().values().map(|machine| &machine.manager_address);
    nodes.chain(managers).chain(admitted).filter(|address| !address.is_empty()).cloned().collect()
}
