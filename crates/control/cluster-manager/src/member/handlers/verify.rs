//! An operator's request to compare a volume's copies and check all their blocks (rule V1).

use super::lookup::{changed_volume, referred_to};
use super::{Context, Next, Refused, Step};
use crate::duties::has_to_wait;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::commands::BeginComparison;

pub(crate) fn verify(request: &v1::VerifyVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let decide = |cx: &mut Context<'_>| {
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
    Ok(())
}
