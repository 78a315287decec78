//! Free capacity. The scheduler, new volumes and growth all get the same limit from the managers.

use super::parameters::Parameters;
use super::{ask, lists, returning};
use crate::Access;
use crate::v1::*;
use quoin_api::v1 as api;
use quoin_cluster::rules;
use quoin_rpc::Managers;
use std::collections::BTreeMap;
use tonic::Result;

/// The provisioner's prefix for volume names. Quotas apply by prefix.
const NAME_PREFIX: &str = "pvc-";

pub(super) async fn get(managers: &Managers, request: GetCapacityRequest) -> Result<GetCapacityResponse> {
    // The provisioner asks with a capability that has no mode.
    let mut named = request
        .volume_capabilities
        .iter()
        .filter(|one| one.access_mode.is_some_and(|access| access.mode != 0));
    if named.any(|one| Access::of(Some(one)).is_err())
        || !request.accessible_topology.as_ref().is_none_or(lists::can_attach)
    {
        return Ok(GetCapacityResponse::default());
    }
    let bytes = ask!(managers, get_capacity, of_class(&request.parameters)).await?.bytes.cast_signed();
    Ok(GetCapacityResponse {
        available_capacity: bytes,
        maximum_volume_size: Some(bytes),
        minimum_volume_size: None,
    })
}

/// Why the scheduler finds no room for a claim of this size, whose class has these parameters.
///
/// # Errors
/// The managers do not answer.
pub async fn claim_obstacle(
    managers: &Managers,
    parameters: &BTreeMap<String, String>,
    bytes: u64,
) -> Result<Option<String>> {
    obstacle(managers, of_class(parameters), bytes).await
}

/// Invalid parameters count as the defaults. If such a class had no capacity, its pods would never be scheduled, and
/// nobody would see the error from `CreateVolume`.
fn of_class(parameters: &BTreeMap<String, String>) -> api::GetCapacityRequest {
    let wanted = Parameters::read(parameters, &BTreeMap::new()).unwrap_or_default();
    let (replicas, placement) = (wanted.replicas.unwrap_or(rules::REPLICAS_DEFAULT), wanted.placement);
    let min_replicas = wanted.min_replicas.unwrap_or(0);
    api::GetCapacityRequest { replicas, min_replicas, placement, name: NAME_PREFIX.to_owned(), volume: None }
}

/// Why the volume that `query` describes cannot have this size.
pub(super) async fn obstacle(
    managers: &Managers,
    query: api::GetCapacityRequest,
    bytes: u64,
) -> Result<Option<String>> {
    let api::Capacity { bytes: most, limit, .. } = ask!(managers, get_capacity, query).await?;
    let why = match most {
        _ if bytes <= most => return Ok(None),
        0 => limit,
        _ => format!("{} does not fit, only {}: {limit}", quantity(bytes), quantity(most)),
    };
    // A refusal is final, and a failure of this addition would make it look like one that may pass.
    Ok(Some(why + &returning::kept_volumes(managers).await.unwrap_or_default()))
}

/// A size as it is written in a claim, rounded down.
fn quantity(bytes: u64) -> String {
    let is_suitable = |unit: u64| bytes >= unit && (bytes.is_multiple_of(unit) || bytes >= 100 * unit);
    let mut units = [(1 << 40, "Ti"), (1 << 30, "Gi"), (1 << 20, "Mi"), (1 << 10, "Ki")].into_iter();
    let (unit, suffix) = units.find(|(unit, _)| is_suitable(*unit)).unwrap_or((1, ""));
    format!("{}{suffix}", bytes / unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::task::{Context, Poll};
    use tonic::body::Body;
    use tonic::codegen::{BoxFuture, Service, http};
    use tonic::server::{Grpc, UnaryService};
    use tonic::transport::server::{Server, TcpIncoming};

    /// A manager that says that the cluster is full, and fails all other requests.
    #[derive(Clone)]
    struct Full;

    impl UnaryService<api::GetCapacityRequest> for Full {
        type Response = api::Capacity;
        type Future = Ready<Result<tonic::Response<api::Capacity>>>;

        fn call(&mut self, _: tonic::Request<api::GetCapacityRequest>) -> Self::Future {
            ready(Ok(api::Capacity { bytes: 0, full: true, limit: "the disks are full".into() }.into()))
        }
    }

    impl Service<http::Request<Body>> for Full {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = BoxFuture<Self::Response, Infallible>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            Box::pin(async move {
                Ok(match request.uri().path().ends_with("/GetCapacity") {
                    true => Grpc::new(tonic_prost::ProstCodec::default()).unary(Self, request).await,
                    false => tonic::Status::internal("it fails").into_http(),
                })
            })
        }
    }

    #[tokio::test]
    async fn a_refusal_is_given_even_if_the_deleted_claims_cannot_be_listed() {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let managers = Managers::new(&[incoming.local_addr().unwrap().to_string()]).unwrap();
        tokio::spawn(Server::builder().serve_with_incoming(Full, incoming));
        let why = claim_obstacle(&managers, &BTreeMap::new(), 1 << 30).await.unwrap();
        assert_eq!(why.as_deref(), Some("the disks are full"));
    }

    #[test]
    fn sizes_can_be_copied_into_a_claim() {
        let sizes = [10 << 40, (9 << 29) + 4096, (200 << 30) - 4096, 4096, 5];
        assert_eq!(sizes.map(quantity), ["10Ti", "4608Mi", "199Gi", "4Ki", "5"]);
    }
}
