//! An operator's request to compare a volume's copies and check all their blocks (rule V1).

use super::lookup::{changed_volume, referred_to};
use super::{Context, Next, Refused, Step};
use crate::duties::has_to_wait;
use crate::live::upgrade::LOSSES_FORMAT;
use quoin_api::v1;
use quoin_cluster::commands::BeginComparison;
use quoin_cluster::{Feature, Volume};

pub(crate) fn verify(request: &v1::VerifyVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let decide = |cx: &mut Context<'_>| {
        cx.require(Feature::Comparisons.since())?;
        let volume = referred_to(cx.state, request.volume.as_ref())?;
        check_possible(volume, cx)?;
        Ok(Step::propose(BeginComparison { volume: volume.id, checks_data: true }))
    };
    cx.change(decide, changed_volume)
}

fn check_possible(volume: &Volume, cx: &Context<'_>) -> Result<(), Refused> {
    let name = &volume.name;
    if has_to_wait(cx.view(), volume) || cx.view().continues_on_demand(volume) || volume.has_been_set_back() {
        let message = format!("volume `{name}` cannot be verified, because too few of its copies work");
        return Err(Refused::precondition("no_majority", message, "`quoin status` says what is missing"));
    }
    let mut nodes = cx.state.outline(volume).nodes.iter().filter_map(|id| cx.state.nodes().get(id));
    let is_old = |format: u32, knows_losses: bool| !knows_losses && (1..LOSSES_FORMAT).contains(&format);
    let old_node = nodes
        .find(|node| cx.live.node_report(node).is_some_and(|it| is_old(it.disk_format, it.knows_losses)));
    let old_gateway = cx.live.online_gateways().find(|(_, gateway)| !gateway.knows_comparisons);
    let old = old_node
        .map(|node| format!("storage node {}", node.name))
        .or(old_gateway.map(|(id, _)| format!("gateway {id}")));
    match old {
        Some(old) => Err(Refused::precondition(
            "too_old",
            format!("{old} is too old to verify copies"),
            "upgrade it first",
        )),
        None => Ok(()),
    }
}
