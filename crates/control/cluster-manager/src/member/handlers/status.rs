//! Questions about the cluster as a whole.

use super::{Context, Next};
use crate::live::Presence;
use crate::member::step::Step;
use crate::{forecast, lists, view};
use quoin_api::v1;

pub(crate) fn get(request: &v1::GetStatusRequest, cx: &Context<'_>) -> Next<v1::ClusterStatus> {
    cx.read(|view| {
        let status = lists::status(&view, cx.managers.all(cx.state), *request);
        Ok(v1::ClusterStatus { raft_term: cx.managers.term(), ..status })
    })
}

pub(crate) fn forecast(request: &v1::ForecastLossRequest, cx: &Context<'_>) -> Next<v1::LossForecast> {
    // A new leader would take those that it has not heard yet for broken.
    let nodes = cx.state.nodes().values().map(|node| cx.live.node_presence(node));
    let gateways = cx.state.attached_processes().map(|(id, _)| cx.live.gateway_presence(id));
    if cx.live.is_leader_new() && nodes.chain(gateways).any(|presence| presence == Presence::Unknown) {
        return Ok(Step::TryAgain);
    }
    let voters = cx.consensus.voters_heard(cx.live.patience(), cx.now);
    cx.read(|view| forecast::without(&view, &request.names, &voters))
}

pub(crate) fn managers(_: &v1::ListManagersRequest, cx: &Context<'_>) -> Next<v1::ListManagersReply> {
    cx.read(|view| Ok(cx.managers.reply(view.state)))
}

pub(crate) fn last_known(_: &v1::GetLastKnownRequest, cx: &Context<'_>) -> Next<v1::LastKnown> {
    cx.read(|view| Ok(lists::last_known(&view)))
}

pub(crate) fn events(request: &v1::ListEventsRequest, cx: &Context<'_>) -> Next<v1::ListEventsReply> {
    cx.read(|view| Ok(view::events(view.state, request)))
}
