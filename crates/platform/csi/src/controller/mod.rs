//! The CSI controller plugin: translates the calls of Kubernetes' sidecars into requests to the cluster managers.
//!
//! It keeps no state that it could not do without, so it may restart at any time, and several may run at once.
//!
//! Unfinished work returns only `UNAVAILABLE` or `ABORTED`, which all sidecars read as "may still be in progress". A
//! refusal needs the code that its own sidecar treats as final, or users cannot withdraw their request:
//!
//! | call | refusal | with `RESOURCE_EXHAUSTED` |
//! |---|---|---|
//! | create | `RESOURCE_EXHAUSTED` | the pod is scheduled again |
//! | publish | `RESOURCE_EXHAUSTED` at the node's limit | kubelet asks for that limit again |
//! | expand | `OUT_OF_RANGE` | the resizer would ignore a lowered size |
//! | modify | `INVALID_ARGUMENT` | the resizer would ignore another class, or none |
//! | snapshot | `FAILED_PRECONDITION` | the snapshotter would never let the snapshot be deleted |

mod backups;
mod capacity;
mod groups;
mod health;
mod lists;
mod metadata;
mod names;
mod order;
mod parameters;
mod pool;
mod publications;
mod read_only;
mod repository;
mod returning;
mod service;
mod snapshots;
mod source;
mod volumes;

pub use capacity::claim_obstacle;
pub use health::health;
pub use returning::site_of_class;

use crate::Calls;
use crate::server::{self, Admin};
use crate::v1::controller_server::ControllerServer;
use crate::v1::group_controller_server::GroupControllerServer;
use crate::v1::snapshot_metadata_server::SnapshotMetadataServer;
use quoin_rpc::membership::{Membership, Past};
use quoin_rpc::{Managers, ask};
use quoin_types::identity::{Principal, Role};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Code, Result, Status};

/// The settings of the plugin.
#[derive(Clone, Debug)]
pub struct Config {
    /// The Unix socket on which CSI is served.
    pub endpoint: PathBuf,
    /// The cluster managers, as `host:port`.
    pub managers: Vec<String>,
    /// Its identity, and how it gets one.
    pub membership: Membership,
    /// Where health and metrics are served, if at all.
    pub admin_listen: Option<SocketAddr>,
    /// The most volumes that are published to one node; 0 for any number.
    pub volumes_per_node: u32,
}

/// Runs the plugin until `stop`.
///
/// # Errors
/// A socket cannot be created, or an address is invalid.
pub async fn run(config: Config, stop: CancellationToken) -> io::Result<()> {
    let mut registry = Default::default();
    let managers = Managers::new(&config.managers).map_err(io::Error::other)?;
    let service = service::Service {
        managers: managers.clone(),
        calls: Calls::new(&mut registry),
        volumes_per_node: config.volumes_per_node,
        returns: Arc::default(),
    };
    let client = managers.clone();
    let must_join = config.membership.join.is_some();
    let ready = Arc::new(move || match must_join && client.security().credentials().is_none() {
        true => Err("it has not joined the cluster yet".to_owned()),
        false => client.check_accepted(),
    });
    let admin = Admin { listen: config.admin_listen, registry, ready };
    let metadata = metadata::Service { managers: service.managers.clone(), calls: service.calls.clone() };
    let service = Arc::new(service);
    let routes = Routes::new(ControllerServer::from_arc(service.clone()))
        .add_service(GroupControllerServer::from_arc(service))
        .add_service(SnapshotMetadataServer::new(metadata));
    // Its sidecars give up unless it serves meanwhile. This is polled first, so that no call is made in plain text.
    let own = Principal::new(Role::Controller, quoin_service::host::name());
    tokio::select! {
        biased;
        Err(error) = config.membership.begin(&managers, own, Past::Unused) => Err(io::Error::other(error)),
        served = server::serve(&config.endpoint, routes, admin, stop) => served,
    }
}

/// `None` instead of `NOT_FOUND`.
fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Gives this code to a refusal for lack of nodes, quota or space.
fn refused_with(code: Code) -> impl Fn(Status) -> Status {
    move |status| match status.code() {
        Code::FailedPrecondition | Code::ResourceExhausted => Status::new(code, status.message()),
        _ => status,
    }
}
