//! Serves the samples of the cluster's usage, and copies them between the managers.

use crate::route::Api;
use quoin_api::usage::USAGE_KEPT;
use quoin_api::v1::{GetUsageRequest, Usage};
use quoin_cluster_manager::member::address_of;
use quoin_cluster_manager::usage::SAMPLE_EVERY;
use quoin_os::clock;
use quoin_rpc::cluster_client;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// The time that an answer takes makes its samples look younger. Within this, they are still recognised.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn answer(api: &Api, request: GetUsageRequest) -> Result<Usage, Status> {
    if Duration::from_millis(request.last_ms) > USAGE_KEPT {
        return Err(Status::invalid_argument("the managers remember only the last 24 hours"));
    }
    if api.shared.leadership.borrow().this.is_none() {
        return Err(Status::unavailable("this manager is not a member of a cluster"));
    }
    Ok(api.shared.usage(request, clock::now()))
}

/// Asks all other managers for their new samples, again and again. Asking only the leader would not do, because one that
/// has just restarted may be elected.
pub(crate) async fn copy_from_others(api: Arc<Api>) {
    let mut leadership = api.shared.leadership.subscribe();
    let mut copied: BTreeMap<String, Moment> = BTreeMap::new();
    loop {
        let others = others(&api);
        copied.retain(|address, _| others.contains(address));
        for address in others {
            let now = clock::now();
            let last = copied.get(&address).map_or(USAGE_KEPT, |at| now.since(*at) + SAMPLE_EVERY);
            let usage = fetch(&api, &address, last.min(USAGE_KEPT)).await;
            if usage.is_some_and(|usage| api.shared.copy_usage(&usage, clock::now())) {
                copied.insert(address, now);
            }
        }
        // In a rolling restart, the next manager stops soon after this one has found the leader.
        let _ = timeout(SAMPLE_EVERY, leadership.changed()).await;
    }
}

fn others(api: &Api) -> Vec<String> {
    let Some(this) = api.shared.leadership.borrow().this else { return Vec::new() };
    let state = api.shared.state();
    let members = state.managers().keys().filter(|member| **member != this);
    members.filter_map(|member| address_of(*member, &state, &api.peers)).collect()
}

/// `None` if that manager is down.
async fn fetch(api: &Api, address: &str, last: Duration) -> Option<Usage> {
    let mut client = cluster_client(api.channels.to(address)?);
    let request = GetUsageRequest { last_ms: last.as_millis() as u64, as_sampled: true };
    let reply = timeout(ANSWER_WITHIN, client.get_usage(request)).await;
    Some(reply.ok()?.ok()?.into_inner())
}
