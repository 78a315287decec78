//! Requests to delete volumes, and to bring them back from the bin.

use super::encryption::first_unwrappable;
use super::lookup::{changed_volume, id_of, until_unused};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::view::millis;
use quoin_api::v1;
use quoin_cluster::commands::{
    DeleteUnused, DeleteVolume, RetainUnused, RetainVolume, Undelete, check_unpublished,
};
use quoin_cluster::{Command, Outcome};

/// For how long a volume that is deleted now stays in the bin. It does not until all managers know the bin.
pub(super) fn bin_ms(cx: &Context<'_>) -> u64 {
    cx.state.elapsed_ms().map_or(0, |_| millis(cx.keep_in_bin))
}

pub(crate) fn delete(request: &v1::DeleteVolumeRequest, cx: &mut Context<'_>) -> Next<v1::DeleteVolumeReply> {
    delete_with(request, false, cx)
}

pub(crate) fn retain(request: &v1::RetainVolumeRequest, cx: &mut Context<'_>) -> Next<v1::DeleteVolumeReply> {
    let request = request.delete.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
    delete_with(request, true, cx)
}

fn delete_with(
    request: &v1::DeleteVolumeRequest,
    keeps_snapshots: bool,
    cx: &mut Context<'_>,
) -> Next<v1::DeleteVolumeReply> {
    let deleted = |_: Outcome, _: &Context<'_>| Ok(v1::DeleteVolumeReply {});
    let bin_ms = if request.now { 0 } else { bin_ms(cx) };
    if request.unused.is_some() {
        let volume = id_of(cx.state, request.unused.as_ref())?;
        let command: Command = if keeps_snapshots {
            RetainUnused { volume, bin_ms }.into()
        } else {
            DeleteUnused { volume, bin_ms }.into()
        };
        return cx.propose(command, deleted);
    }
    let command = |expected_epoch| -> Command {
        let name = request.name.clone();
        match keeps_snapshots {
            true => RetainVolume { name, expected_epoch, bin_ms }.into(),
            false => DeleteVolume { name, expected_epoch, bin_ms }.into(),
        }
    };
    if request.force && request.id != 0 {
        return Err(Refused::invalid("a volume cannot be deleted both by force and by its id"));
    }
    if request.force {
        return cx.propose(command(None), deleted);
    }
    // Without an id, it is never planned again, because the name may belong to another volume by then.
    if let Trigger::Applied(Err(refusal)) = &cx.trigger
        && request.id == 0
    {
        return Err(refusal.clone().into());
    }
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.name)?;
        if ![0, volume.id.0].contains(&request.id) {
            let message = format!("the name `{}` belongs to another volume now", volume.name);
            return Err(Refused::precondition("volume_replaced", message, "check `quoin volume show`"));
        }
        check_unpublished(volume)?;
        let wait = until_unused(volume, "disconnect its clients first, or delete it with --force", cx)?;
        Ok(wait.unwrap_or(Step::Propose(command(Some(volume.epoch)))))
    };
    cx.change(plan, deleted)
}

pub(crate) fn undelete(request: &v1::UndeleteVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.in_bin_called(&request.name)?;
        let name = if request.new_name.is_empty() { volume.former_name() } else { &request.new_name };
        let undelete = Undelete { volume: volume.id, name: name.to_owned() };
        // A request that will be refused anyway must not call a key service.
        undelete.check(cx.state)?;
        if let Some(key) = &volume.settings.wrapped_key
            && first_unwrappable(std::slice::from_ref(key), name, cx)?.is_none()
        {
            return Ok(Step::Wait(Until::Decidable));
        }
        Ok(Step::propose(undelete))
    };
    cx.change(plan, changed_volume)
}
