//! Operators' requests about quotas.

use super::managers::check_upgraded;
use super::request::Refused;
use super::step::{Context, Point, Step};
use crate::view;
use quoin_api::v1;
use quoin_cluster::Command;

pub(super) fn set(asked: &v1::SetQuotaRequest, point: Point, cx: &Context<'_>) -> Result<Step, Refused> {
    change(Command::SetQuota { prefix: asked.prefix.clone(), bytes: asked.bytes }, point, cx)
}

pub(super) fn set_overcommit(
    asked: &v1::SetOvercommitRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    change(Command::SetOvercommit { percent: asked.percent }, point, cx)
}

fn change(command: Command, point: Point, cx: &Context<'_>) -> Result<Step, Refused> {
    if let Point::Applied(result) = point {
        result?;
        return Ok(Step::Answer(view::quotas(cx.state).into()));
    }
    check_upgraded(cx)?;
    Ok(Step::Propose(command))
}
