//! Requests that begin a pass of an import, or finish it.

use super::lookup::{changed_volume, id_of, volume_of};
use super::volumes::{plan_creation, settings_of, until_created, with_copies};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::view::excluded;
use quoin_api::v1;
use quoin_cluster::commands::{BeginPass, CreateForImport, FinishImport};

pub(crate) fn begin(request: &v1::BeginImportRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let wanted = request.volume.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
    let wanted = &with_copies(wanted, cx.state);
    match cx.trigger.clone() {
        Trigger::Arrived => Ok(Step::Read),
        Trigger::Applied(Err(refusal)) => {
            Err(excluded::explain(&cx.view(), refusal, &settings_of(wanted)?.placement))
        }
        Trigger::Applied(Ok(outcome)) => until_created(volume_of(outcome)?, cx),
        Trigger::Recheck(Until::Created(id)) => until_created(id, cx),
        Trigger::Current | Trigger::Recheck(_) => Ok(match cx.state.volume_named(&wanted.name) {
            Some(volume) => Step::propose(BeginPass { volume: volume.id }),
            None => plan_creation(wanted, None, cx)?
                .map_or(Step::Wait(Until::Decidable), |create| Step::propose(CreateForImport { create })),
        }),
    }
}

pub(crate) fn finish(request: &v1::FinishImportRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    let volume = id_of(cx.state, request.volume.as_ref())?;
    cx.propose(FinishImport { volume, pass: request.pass }, changed_volume)
}
